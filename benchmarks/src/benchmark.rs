//! Defines a benchmark, and summarizes and formats its timings.

use crate::report::Measurement;
use anyhow::Result;
use std::time::Duration;

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Runs fewer rounds and skips Docker Swarm, to show the effect of a change quickly.
    pub quick: bool,
}

#[derive(Clone, Copy)]
pub struct Benchmark {
    /// The name on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub run: fn(Options) -> Result<Vec<Measurement>>,
}

/// Creates the runtime for a benchmark's clients. It has one thread, to leave the CPUs to the servers.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

pub(crate) fn median(times: &[Duration]) -> Duration {
    let mut times = times.to_vec();
    times.sort();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

pub(crate) fn worst(times: &[Duration]) -> Duration {
    times.iter().max().copied().unwrap_or_default()
}

pub(crate) fn millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Formats our time as a multiple of Docker's.
pub(crate) fn ratio_to_docker(ours: Duration, theirs: Option<Duration>) -> String {
    theirs.map_or_else(String::new, |theirs| format!("{:.3} × Docker", ours.as_secs_f64() / theirs.as_secs_f64()))
}

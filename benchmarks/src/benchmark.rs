//! Defines a benchmark, and summarizes and formats its timings.

use crate::report::Measurement;
use anyhow::Result;
use std::time::Duration;

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Options {
    /// Runs fewer rounds, skips Docker Swarm and Nomad, and saves no results.
    #[arg(long)]
    pub quick: bool,
    /// The duration of `soak`.
    #[arg(long, default_value_t = 30)]
    pub soak_minutes: u64,
    /// The number of busy loops beside `soak`; the default is one per core. Use 0 if another
    /// program provides the load.
    #[arg(long)]
    pub busy_loops: Option<usize>,
}

#[derive(Clone, Copy)]
pub struct Benchmark {
    /// The name on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub run: fn(Options) -> Result<Vec<Measurement>>,
}

/// Creates the runtime for a benchmark's clients. It has one thread, to leave the CPUs to the
/// servers.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

pub(crate) fn median<T: Copy + Default + Ord>(samples: &[T]) -> T {
    let mut samples = samples.to_vec();
    samples.sort();
    samples.get(samples.len() / 2).copied().unwrap_or_default()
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
    theirs.map_or_else(String::new, |theirs| {
        format!("{:.3} × Docker", ours.as_secs_f64() / theirs.as_secs_f64())
    })
}

/// Formats our time as a multiple of the median of each named system that has samples.
pub(crate) fn ratios(ours: Duration, others: &[(&str, &[Duration])]) -> String {
    let measured = others.iter().filter(|(_, times)| !times.is_empty());
    Vec::from_iter(
        measured
            .map(|(name, times)| format!("{:.3} × {name}", ours.div_duration_f64(median(times)))),
    )
    .join(", ")
}

pub(crate) fn summarize(times: &[Duration]) -> String {
    format!("median {}, worst {} of {}", seconds(median(times)), seconds(worst(times)), times.len())
}

//! Lists the benchmarks. Each one produces a section of `RESULTS.md`.

mod create;
mod failover;
mod hollow;
mod host_gone;
mod idle;
mod logs;
mod ls;
mod network;
mod place;
mod rules;
mod stack;
mod start;
mod tables;
mod update;
mod writes;

use crate::report::Line;
use anyhow::Result;
use std::time::Duration;

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Runs fewer rounds and skips Docker Swarm, to show the effect of a change quickly.
    pub quick: bool,
}

#[derive(Clone, Copy)]
pub struct Row {
    /// The name on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub run: fn(Options) -> Result<Vec<Line>>,
}

/// The benchmarks that run only when they are named.
pub const LONG_ROWS: &[Row] = &[hollow::CURVE, tables::ROW];

/// All other benchmarks, in the order in which they run.
pub const ROWS: &[Row] = &[
    writes::ROW,
    failover::ROW,
    host_gone::ROW,
    place::ROW,
    create::ROW,
    update::ROW,
    stack::ROW,
    network::ROW,
    start::ROW,
    rules::ROW,
    hollow::ROW,
    idle::ROW,
    ls::ROW,
    logs::ROW,
];

/// Creates the runtime for a benchmark's clients. It has one thread, to leave the CPUs to the servers.
fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

fn median(times: &[Duration]) -> Duration {
    let mut times = times.to_vec();
    times.sort();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

fn worst(times: &[Duration]) -> Duration {
    times.iter().max().copied().unwrap_or_default()
}

fn millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Formats our time as a multiple of Docker's.
fn times(ours: Duration, theirs: Option<Duration>) -> String {
    theirs.map_or_else(String::new, |theirs| format!("{:.3} × Docker", ours.as_secs_f64() / theirs.as_secs_f64()))
}

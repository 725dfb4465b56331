//! Measures how far the control plane scales, with hollow nodes that hold real TLS sessions to three real managers.

use crate::benchmark::{Benchmark, Options, seconds};
use crate::{
    hollow::{self, Cost, RunReport},
    report::Measurement,
    usage::mb,
};
use anyhow::Result;
use std::time::Duration;

pub(super) const BENCHMARK: Benchmark = Benchmark { name: "hollow", title: "Hollow nodes: create → all tasks reported running", run };
/// Takes minutes and gigabytes of memory, so it runs only when it is named.
pub(super) const CURVE: Benchmark = Benchmark { name: "curve", title: "Hollow nodes: the curve up to 5,000", run: run_curve };

/// The numbers of nodes and tasks for which there is a target.
const TARGET: (usize, usize) = (1000, 30_000);
const CURVE_RUNS: [(usize, usize); 3] = [(100, 3000), TARGET, (5000, 150_000)];
const RUNNING_MAX: Duration = Duration::from_secs(30);
const RSS_MAX: u64 = 300_000_000;

fn run(_options: Options) -> Result<Vec<Measurement>> {
    measure(&[TARGET])
}

fn run_curve(_options: Options) -> Result<Vec<Measurement>> {
    measure(&CURVE_RUNS)
}

fn measure(runs: &[(usize, usize)]) -> Result<Vec<Measurement>> {
    // The nodes use all cores, because real nodes would each have their own CPUs.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let mut measurements = Vec::new();
    for (nodes, tasks) in runs {
        measurements.extend(lines(&runtime.block_on(hollow::run(*nodes, *tasks, |_| {}))?));
    }
    Ok(measurements)
}

/// Returns one line for each step of a run.
#[must_use]
pub fn lines(report: &RunReport) -> Vec<Measurement> {
    let RunReport { nodes, tasks, start, .. } = report;
    let line = |step: &str, ours| Measurement { label: format!("{nodes} nodes, {tasks} tasks: {step}"), ours, ..Measurement::default() };
    let cost = |cost: &Cost| format!("{}, managers' CPU {}", seconds(cost.time), seconds(cost.cpu));
    let has_target = (*nodes, *tasks) == TARGET;
    let running = format!("{}, nodes' CPU {}; largest manager {}", cost(start), seconds(report.cpu_nodes), mb(report.rss_running));
    vec![
        line("nodes join", cost(&report.join)),
        Measurement {
            ratio: format!("{:.3} ms CPU per task", start.cpu.as_secs_f64() * 1000.0 / *tasks as f64),
            target: if has_target { format!("≤ {} s, ≤ {}", RUNNING_MAX.as_secs(), mb(RSS_MAX)) } else { String::new() },
            reached: has_target.then_some(start.time <= RUNNING_MAX && report.rss_listed <= RSS_MAX),
            ..line("create → all running", running)
        },
        line("idle", format!("{:.2} cores", report.cpu_idle)),
        line("a node is paused or activated", format!("managers' CPU {} µs", report.cpu_node_change.as_micros())),
        line("a client lists all tasks", format!("largest manager {}", mb(report.rss_listed))),
        line("a follower restarts", format!("{}, its CPU {}", seconds(report.restart.time), seconds(report.restart.cpu))),
        line("remove → all tasks gone", cost(&report.removal)),
    ]
}

//! Measures how far the control plane scales, with hollow nodes that hold real TLS sessions to three real managers.

use crate::benchmark::{Benchmark, Options, seconds};
use crate::{
    hollow::{self, RunReport},
    report::Measurement,
    usage::mb,
};
use anyhow::Result;
use std::time::Duration;

pub(super) const BENCHMARK: Benchmark = Benchmark { name: "hollow", title: "Hollow nodes: create → all tasks reported running", run };
/// Takes ten minutes and most of the memory, so it runs only when it is named.
pub(super) const CURVE: Benchmark = Benchmark { name: "curve", title: "Hollow nodes: the curve up to 5,000", run: run_curve };

/// The numbers of nodes and tasks for which there is a target.
const TARGET: (usize, usize) = (1000, 30_000);
const LARGER: [(usize, usize); 3] = [(2000, 60_000), (3000, 90_000), (5000, 150_000)];
const RUNNING_MAX: Duration = Duration::from_secs(30);
const RSS_MAX: u64 = 300_000_000;

fn run(_options: Options) -> Result<Vec<Measurement>> {
    measure(&[TARGET])
}

fn run_curve(_options: Options) -> Result<Vec<Measurement>> {
    measure(&LARGER)
}

fn measure(runs: &[(usize, usize)]) -> Result<Vec<Measurement>> {
    // The nodes use all cores, because real nodes would each have their own CPUs.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let run = |(nodes, tasks): &(usize, usize)| runtime.block_on(hollow::run(*nodes, *tasks, |_| {})).map(|o| line(&o));
    runs.iter().map(run).collect()
}

fn line(report: &RunReport) -> Measurement {
    let has_target = report.nodes == TARGET.0;
    Measurement {
        label: format!(
            "{} nodes, {} tasks (nodes joined in {}; all tasks gone again in {})",
            report.nodes,
            report.tasks,
            seconds(report.join_time),
            seconds(report.removal_time)
        ),
        ours: format!(
            "{}; largest manager {}; CPU of all managers {}, of the nodes {}; idle {:.2} cores",
            seconds(report.running),
            mb(report.rss_max),
            seconds(report.cpu),
            seconds(report.cpu_nodes),
            report.cpu_idle
        ),
        ratio: format!("{:.0} tasks/s", report.tasks as f64 / report.running.as_secs_f64()),
        target: if has_target { format!("≤ {} s, ≤ {}", RUNNING_MAX.as_secs(), mb(RSS_MAX)) } else { String::new() },
        reached: has_target.then_some(report.running <= RUNNING_MAX && report.rss_max <= RSS_MAX),
        ..Measurement::default()
    }
}

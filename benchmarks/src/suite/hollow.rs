//! Measures how far the control plane scales, with hollow nodes that hold real TLS sessions to
//! three real managers.

use crate::benchmark::{Benchmark, Options, seconds};
use crate::{
    baseline,
    hollow::{self, Cost, NodeKind, RunReport, Scenario},
    report::Measurement,
    usage::mb,
};
use anyhow::Result;
use std::{path::Path, time::Duration};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "hollow", title: "Hollow nodes: create → all tasks reported running", run };
/// These two take minutes and gigabytes of memory, so they run only when they are named.
pub(super) const CURVE: Benchmark =
    Benchmark { name: "curve", title: "Hollow nodes: the curve up to 5,000", run: run_curve };
pub(super) const LARGEST: Benchmark = Benchmark {
    name: "largest",
    title: "Hollow nodes: 10,000 with 500,000 tasks",
    run: run_largest,
};

/// The scenario for which there is an absolute target.
const TARGET: Scenario = Scenario { nodes: 1000, tasks: 30_000, kind: NodeKind::Full };
const TASKS_PER_NODE: usize = 30;
/// The time of one build varies by a third between runs, so the curve compares the medians of this
/// many.
const ROUNDS: usize = 3;
/// A figure may exceed that of a baseline by this variation.
const BASELINE_RATIO_MAX: f64 = 4.0 / 3.0;
const RUNNING_MAX: Duration = Duration::from_secs(30);
const RSS_MAX: u64 = 300_000_000;

fn run(_options: Options) -> Result<Vec<Measurement>> {
    Ok(lines(&measure(&swarm_testkit::bin_dir()?, TARGET)?))
}

fn run_largest(_options: Options) -> Result<Vec<Measurement>> {
    Ok(lines(&measure(
        &swarm_testkit::bin_dir()?,
        Scenario { nodes: 10_000, tasks: 500_000, kind: NodeKind::SessionOnly },
    )?))
}

fn run_curve(options: Options) -> Result<Vec<Measurement>> {
    let bin_dir = swarm_testkit::bin_dir()?;
    let baseline_dir = baseline::find_programs();
    let scenario =
        |nodes| Scenario { nodes, tasks: nodes * TASKS_PER_NODE, kind: NodeKind::SessionOnly };
    let [mut small, mut medium, mut large, mut old_medium, mut old_large] =
        [const { Vec::new() }; 5];
    let [mut small_down, mut large_down] = [const { Vec::new() }; 2];
    for _ in 0..if options.quick { 1 } else { ROUNDS } {
        small.push(measure(&bin_dir, scenario(100))?);
        for (nodes, ours, old) in
            [(1000, &mut medium, &mut old_medium), (5000, &mut large, &mut old_large)]
        {
            ours.push(measure(&bin_dir, scenario(nodes))?);
            if let Some(baseline_dir) = &baseline_dir {
                old.push(measure(baseline_dir, scenario(nodes))?);
            }
        }
        for (nodes, costs) in [(100, &mut small_down), (5000, &mut large_down)] {
            costs.push(runtime()?.block_on(hollow::measure_node_down(&bin_dir, scenario(nodes)))?);
        }
    }
    let mut all: Vec<_> = [&small, &medium, &large]
        .into_iter()
        .flat_map(|runs| lines(median_run(runs, start_seconds)))
        .collect();
    all.push(compare(
        "CPU per task, 5000 against 1000 nodes",
        &large,
        &medium,
        cpu_per_task,
        "ms",
        1.3,
    ));
    all.push(compare(
        "CPU per node change, 5000 against 100 nodes",
        &large,
        &small,
        |r| r.cpu_node_change.as_secs_f64() * 1e3,
        "ms",
        2.0,
    ));
    all.push(compare(
        "CPU per node that goes down, 5000 against 100 nodes",
        &large_down,
        &small_down,
        |cpu| cpu.as_secs_f64() * 1e3,
        "ms",
        2.0,
    ));
    let against_baseline: [(_, _, _, Figure, _); 5] = [
        ("create → all running", &large, &old_large, start_seconds, "s"),
        (
            "CPU per task until the managers are idle",
            &large,
            &old_large,
            cpu_per_task_until_idle,
            "ms",
        ),
        ("largest manager", &large, &old_large, |r| r.rss_running as f64 / 1e6, "MB"),
        ("a follower restarts", &large, &old_large, |r| r.restart.time.as_secs_f64(), "s"),
        ("remove → all tasks gone", &medium, &old_medium, |r| r.removal.time.as_secs_f64(), "s"),
    ];
    for (step, ours, old, figure, unit) in
        against_baseline.into_iter().filter(|(_, _, old, ..)| !old.is_empty())
    {
        all.push(compare(
            &format!("{} nodes, against the baseline: {step}", ours[0].scenario.nodes),
            ours,
            old,
            figure,
            unit,
            BASELINE_RATIO_MAX,
        ));
    }
    Ok(all)
}

fn measure(bin_dir: &Path, scenario: Scenario) -> Result<RunReport> {
    runtime()?
        .block_on(hollow::run(bin_dir, scenario, |what| eprintln!("{}: {what}", bin_dir.display())))
}

/// The nodes use all cores, because real nodes would each have their own CPUs.
fn runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().enable_all().build()?)
}

type Figure<Run = RunReport> = fn(&Run) -> f64;

fn start_seconds(report: &RunReport) -> f64 {
    report.start.time.as_secs_f64()
}

/// In milliseconds.
fn cpu_per_task(report: &RunReport) -> f64 {
    report.start.cpu.as_secs_f64() * 1000.0 / report.scenario.tasks as f64
}

/// In milliseconds.
fn cpu_per_task_until_idle(report: &RunReport) -> f64 {
    (report.start.cpu + report.cpu_after_start).as_secs_f64() * 1000.0
        / report.scenario.tasks as f64
}

/// Of two runs in the middle, returns the better one.
fn median_run<Run>(runs: &[Run], figure: Figure<Run>) -> &Run {
    let mut sorted = Vec::from_iter(runs);
    sorted.sort_by(|a, b| figure(a).total_cmp(&figure(b)));
    sorted[(sorted.len() - 1) / 2]
}

fn compare<Run>(
    label: &str,
    ours: &[Run],
    other: &[Run],
    figure: Figure<Run>,
    unit: &str,
    ratio_max: f64,
) -> Measurement {
    let text = |runs: &[Run]| {
        runs.iter().map(|run| format!("{:.3}", figure(run))).collect::<Vec<_>>().join(", ")
    };
    let figures = format!("{} against {} {unit}", text(ours), text(other));
    let ours = figure(median_run(ours, figure));
    let other = figure(median_run(other, figure));
    Measurement {
        label: label.to_owned(),
        ours: figures,
        ratio: format!("{:.2}", ours / other),
        target: format!("≤ {ratio_max:.2}"),
        reached: Some(ours <= other * ratio_max),
        ..Measurement::default()
    }
}

/// Returns one line for each step of a run.
#[must_use]
pub fn lines(report: &RunReport) -> Vec<Measurement> {
    let RunReport { scenario: Scenario { nodes, tasks, .. }, start, .. } = report;
    let line = |step: &str, ours| Measurement {
        label: format!("{nodes} nodes, {tasks} tasks: {step}"),
        ours,
        ..Measurement::default()
    };
    let cost = |cost: &Cost| format!("{}, managers' CPU {}", seconds(cost.time), seconds(cost.cpu));
    let has_target = report.scenario == TARGET;
    let running = format!(
        "{}, nodes' CPU {}; largest manager {}",
        cost(start),
        seconds(report.cpu_nodes),
        mb(report.rss_running)
    );
    vec![
        line("nodes join", cost(&report.join)),
        Measurement {
            ratio: format!("{:.3} ms CPU per task", cpu_per_task(report)),
            target: if has_target {
                format!("≤ {} s, ≤ {}", RUNNING_MAX.as_secs(), mb(RSS_MAX))
            } else {
                String::new()
            },
            reached: has_target
                .then_some(start.time <= RUNNING_MAX && report.rss_listed <= RSS_MAX),
            ..line("create → all running", running)
        },
        line(
            "idle",
            format!(
                "{:.2} cores, after {} of further CPU time",
                report.cpu_idle,
                seconds(report.cpu_after_start)
            ),
        ),
        line(
            "a node is paused or activated",
            format!("managers' CPU {} µs", report.cpu_node_change.as_micros()),
        ),
        line("a client lists all tasks", format!("largest manager {}", mb(report.rss_listed))),
        line(
            "a follower restarts",
            format!("{}, its CPU {}", seconds(report.restart.time), seconds(report.restart.cpu)),
        ),
        line("remove → all tasks gone", cost(&report.removal)),
    ]
}

//! Measures the memory of the daemons on an idle manager host and an idle worker.

use crate::benchmark::{Benchmark, Options, median};
use crate::{
    baseline, docker_swarm,
    nomad::Nomad,
    report::Measurement,
    usage::{ResourceUsage, mb},
};
use anyhow::{Context, Result};
use std::{thread, time::Duration};
use swarm_testkit::{Cluster, Process};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "idle", title: "Memory while idle, a manager host and a worker", run };

/// The target for the manager and its agent together.
const RSS_MAX: u64 = 40_000_000;
/// The target for the anonymous memory of each process above that of a baseline.
const GROWTH_MAX: u64 = 3_000_000;
/// The idle time before the measurement.
const IDLE: Duration = Duration::from_secs(10);
const ROUNDS: usize = 3;
const PROCESSES: [&str; 3] = ["the manager", "the manager's agent", "the worker's agent"];

fn run(options: Options) -> Result<Vec<Measurement>> {
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut lines = Vec::new();
    let rounds = if options.quick { 1 } else { ROUNDS };
    for round in 1..=rounds {
        let baseline = baseline::form(1, 1)?;
        let cluster = Cluster::formed(1, 1)?;
        thread::sleep(IDLE);
        theirs.extend(baseline.as_ref().map(measure_processes).transpose()?);
        ours.push(measure_processes(&cluster)?);
        if round == rounds {
            lines.extend(compare_hosts(&cluster, options)?);
        }
    }
    for (index, name) in PROCESSES.iter().enumerate() {
        let median_of = |samples: &[[ResourceUsage; 3]]| {
            median(&Vec::from_iter(samples.iter().map(|sample| sample[index].rss_anon)))
        };
        let format = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
        let ours = median_of(&ours);
        let theirs = (!theirs.is_empty()).then(|| median_of(&theirs));
        lines.push(Measurement {
            label: format!("anonymous memory of {name}, median of {rounds}"),
            baseline: theirs.map(format),
            ours: format(ours),
            ratio: theirs.map_or_else(String::new, |theirs| {
                format!("{:+.1} MB", (ours as f64 - theirs as f64) / 1e6)
            }),
            target: theirs.map_or_else(String::new, |_| format!("≤ baseline + {}", mb(GROWTH_MAX))),
            reached: theirs.map(|theirs| ours <= theirs + GROWTH_MAX),
            ..Measurement::default()
        });
    }
    Ok(lines)
}

/// Returns the usage in the order of [`PROCESSES`].
fn measure_processes(cluster: &Cluster) -> Result<[ResourceUsage; 3]> {
    Ok([
        measure(cluster.agent(1).manager())?,
        measure(cluster.agent(1).process())?,
        measure(cluster.agent(2).process())?,
    ])
}

fn measure(process: Option<Process>) -> Result<ResourceUsage> {
    ResourceUsage::of(process.context("a daemon does not run")?.pid)
}

/// Compares the sum of our processes on each host with dockerd in swarm mode and with Nomad.
fn compare_hosts(cluster: &Cluster, options: Options) -> Result<[Measurement; 2]> {
    let [manager, agent, worker] = measure_processes(cluster)?;
    let mut nomad = None;
    if !options.quick {
        docker_swarm::form(cluster, 1)?;
        nomad = Nomad::form(cluster.testbed(), 1)?;
        thread::sleep(IDLE);
    }
    let format =
        |usage: ResourceUsage| format!("{}, {} anonymous", mb(usage.rss), mb(usage.rss_anon));
    let line = |name: &str, number: u8, ours: ResourceUsage| {
        let nomad = nomad
            .as_ref()
            .map(|nomad| ResourceUsage::of(nomad.find_process(number)?.pid))
            .transpose()?;
        anyhow::Ok(Measurement {
            label: format!(
                "resident on {name} (Docker: all of dockerd, which the others also need)"
            ),
            docker: (!options.quick)
                .then(|| measure(cluster.host(number).dockerd()))
                .transpose()?
                .map(format),
            nomad: nomad.map(format),
            ours: format(ours),
            ratio: nomad.map_or_else(String::new, |nomad| {
                format!("{:.2} × Nomad", ours.rss as f64 / nomad.rss as f64)
            }),
            ..Measurement::default()
        })
    };
    let sum = ResourceUsage {
        rss: manager.rss + agent.rss,
        rss_anon: manager.rss_anon + agent.rss_anon,
        ..ResourceUsage::default()
    };
    Ok([
        Measurement {
            target: format!("≤ {}", mb(RSS_MAX)),
            reached: Some(sum.rss <= RSS_MAX),
            ..line("the manager host", 1, sum)?
        },
        line("the worker", 2, worker)?,
    ])
}

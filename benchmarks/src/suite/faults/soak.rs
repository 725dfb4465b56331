//! Checks that no node avoids a healthy host while all cores are busy. Each host carries requests
//! through the VIP and through the mesh.

use crate::benchmark::{Benchmark, Options};
use crate::report::Measurement;
use crate::suite::traffic::{self, Client, Probe, ProbeResult, RESPONSE_TIMEOUT};
use anyhow::{Context, Result, ensure};
use std::{
    iter, thread,
    time::{Duration, Instant},
};
use swarm_testkit::{AgentOptions, Cluster, METRICS_PORT, Testbed};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "soak", title: "Traffic between four healthy hosts on busy cores", run };

const HOSTS: u8 = 4;
/// The eight clients together open 100 connections per second.
const INTERVAL: Duration = Duration::from_millis(80);
const DURATION_QUICK: Duration = Duration::from_secs(10);
const COUNTER: &str = "swarm_peer_avoidances_total";

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::with_options(Testbed::up(HOSTS)?, |_| AgentOptions::with_metrics())?
        .form(HOSTS - 1, 1)?;
    // The VIP then uses the tunnel, and the mesh uses plain VXLAN.
    traffic::create_service(&cluster, true)?;
    let mut clients = Vec::new();
    for number in 1..=HOSTS {
        clients.push((format!("the mesh on host {number}"), Client::of_mesh(&cluster, number)));
        clients.push((format!("the VIP on host {number}"), Client::of_vip(&cluster, number)?));
    }
    clients.iter().try_for_each(|(_, client)| client.wait_for_replicas())?;
    let avoidances_at_start = sum_avoidances(&cluster)?;
    let duration =
        if options.quick { DURATION_QUICK } else { Duration::from_secs(60 * options.soak_minutes) };
    let busy_loops = options.busy_loops.unwrap_or(thread::available_parallelism()?.get());
    let results = send_beside_busy_loops(&clients, duration, busy_loops)?;
    let failures = results.iter().filter(|result| result.has_failed()).count();
    let avoidances = sum_avoidances(&cluster)?;
    let line = |label, ours, reached| Measurement {
        label,
        ours,
        target: "0".to_owned(),
        reached: Some(reached),
        ..Measurement::default()
    };
    Ok(vec![
        line(
            format!("failed requests in {} s beside {busy_loops} busy loops", duration.as_secs()),
            format!(
                "{failures} of {}, slowest {}",
                results.len(),
                traffic::format_slowest(results.iter())
            ),
            failures == 0,
        ),
        line(
            format!("`{COUNTER}` of all agents"),
            format!("{avoidances} ({avoidances_at_start} at the start)"),
            avoidances == 0.0,
        ),
    ])
}

fn send_beside_busy_loops(
    clients: &[(String, Client)],
    duration: Duration,
    busy_loops: usize,
) -> Result<Vec<ProbeResult>> {
    let started_at = Instant::now();
    let is_running = || started_at.elapsed() < duration;
    let probes =
        || iter::from_fn(|| is_running().then(|| Probe::from_fresh_port(RESPONSE_TIMEOUT)));
    thread::scope(|scope| {
        for _ in 0..busy_loops {
            scope.spawn(|| while is_running() {});
        }
        let senders = Vec::from_iter(
            clients
                .iter()
                .map(|(name, client)| (name, scope.spawn(|| client.send(INTERVAL, probes())))),
        );
        let mut all = Vec::new();
        for (name, sender) in senders {
            let results = sender.join().expect("no client panics")?;
            traffic::print_failures(name, started_at, results.iter());
            all.extend(results);
        }
        Ok(all)
    })
}

fn sum_avoidances(cluster: &Cluster) -> Result<f64> {
    let mut sum = 0.0;
    for host in cluster.testbed().hosts() {
        let metrics = host.http_get((host.ip(), METRICS_PORT), "/metrics")?.ok()?;
        let samples = Vec::from_iter(
            metrics.lines().filter(|line| line.split([' ', '{']).next() == Some(COUNTER)),
        );
        ensure!(!samples.is_empty(), "{} does not report {COUNTER}", host.hostname());
        for sample in samples {
            sum += sample.rsplit_once(' ').context("a sample has no value")?.1.parse::<f64>()?;
        }
    }
    Ok(sum)
}

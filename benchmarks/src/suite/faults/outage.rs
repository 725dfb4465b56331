//! Measures how long requests through a healthy host fail after a fault. Three managers and a
//! worker run two replicas each.
//!
//! A baseline has hosts of its own. Both builds then get each fault in turn, and share the long
//! wait for late failures.

use crate::benchmark::{Benchmark, Options, median, ratios, seconds, summarize};
use crate::suite::traffic::{
    self, Client, DEADLINE, Probe, ProbeResult, REPLICAS, RESPONSE_TIMEOUT, TIMEOUT,
};
use crate::{baseline, queries, report::Measurement};
use anyhow::{Result, ensure};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "outage", title: "Failed requests after a fault, 50 connections/s", run };

const MANAGERS: u8 = 3;
const WORKER_HOST: u8 = MANAGERS + 1;
const REPLICAS_PER_HOST: usize = REPLICAS / WORKER_HOST as usize;
const ROUNDS: usize = 5;
const INTERVAL: Duration = Duration::from_millis(20);
/// The traffic runs this long before a fault, and after the replacement of the tasks.
const MARGIN: Duration = Duration::from_secs(1);
/// The baseline's fault follows ours by this time, so that the two clusters do not react at once.
const BASELINE_DELAY: Duration = Duration::from_secs(2);
/// The shortest fault. A host also stays silent until its tasks are replaced.
const FAULT_DURATION: Duration = Duration::from_secs(5);
/// The last fault of each kind lasts longer, to show late failures.
const LAST_FAULT_DURATION: Duration = Duration::from_secs(30);
/// An outage ends when no request fails for this time. Failures after that are late.
const OUTAGE_GAP: Duration = Duration::from_secs(1);
/// The target for the median outage of each fault.
const OUTAGE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    SilentWorker,
    SilentLeader,
    /// The overlay between the client's host and the worker drops all packets.
    BrokenPath,
}

/// What the client saw of one fault.
struct FaultReport {
    /// From the fault until the start of the last request of the outage.
    outage: Duration,
    late_failures: usize,
    results: Vec<ProbeResult>,
    /// At the end of the fault, one more request from the source port of each failed one.
    reused_ports: Vec<ProbeResult>,
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(MANAGERS, 1)?;
    let baseline = baseline::form(MANAGERS, 1)?;
    baseline
        .iter()
        .chain([&cluster])
        .try_for_each(|cluster| traffic::create_service(cluster, false))?;
    let mut lines = Vec::new();
    for (fault, name) in [
        (Fault::SilentWorker, "silent worker"),
        (Fault::BrokenPath, "broken data path"),
        (Fault::SilentLeader, "silent leader"),
    ] {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for round in 1..=if options.quick { 1 } else { ROUNDS } {
            eprintln!("{name}, round {round}");
            let duration = if round == ROUNDS { LAST_FAULT_DURATION } else { FAULT_DURATION };
            baseline.iter().chain([&cluster]).try_for_each(spread_replicas)?;
            thread::scope(|scope| {
                let other = baseline.as_ref().map(|baseline| {
                    scope.spawn(move || measure(baseline, fault, BASELINE_DELAY, duration))
                });
                ours.push(measure(&cluster, fault, Duration::ZERO, duration)?);
                theirs.extend(
                    other.map(|other| other.join().expect("no measurement panics")).transpose()?,
                );
                anyhow::Ok(())
            })?;
        }
        lines.extend(compare(name, &ours, &theirs));
    }
    Ok(lines)
}

/// Gives a host that was silent its share of the replicas again.
fn spread_replicas(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(MANAGERS, 1)?;
    cluster.wait_running("bench", REPLICAS, TIMEOUT)?;
    let is_spread = || {
        let containers = cluster.containers("bench")?;
        anyhow::Ok((1..=WORKER_HOST).all(|number| {
            containers.iter().filter(|(host, _)| *host == number).count() == REPLICAS_PER_HOST
        }))
    };
    if !is_spread()? {
        for count in [REPLICAS - REPLICAS_PER_HOST, REPLICAS] {
            cluster
                .docker(1, &["service", "scale", "--detach", &format!("bench={count}")])?
                .ok()?;
            cluster.wait_running("bench", count, TIMEOUT)?;
        }
        ensure!(
            is_spread()?,
            "the replicas are not spread evenly: {:?}",
            cluster.containers("bench")?
        );
    }
    (1..=MANAGERS).try_for_each(|number| Client::of_mesh(cluster, number).wait_for_replicas())
}

/// Causes the fault under traffic, and repairs it.
fn measure(
    cluster: &Cluster,
    fault: Fault,
    delay: Duration,
    duration: Duration,
) -> Result<FaultReport> {
    let leader =
        queries::find_leader(MANAGERS, TIMEOUT, |number, request| cluster.api(number, request))?;
    let entry = cluster.host(leader % MANAGERS + 1);
    let peer = cluster.host(if fault == Fault::SilentLeader { leader } else { WORKER_HOST });
    let api = |request: &Request| cluster.api(entry.number(), request);
    let peer_id = queries::node_id(api, peer.hostname())?;
    let client = Client::of_mesh(cluster, entry.number());
    let (fault_at, results) = send_during(&client, || {
        thread::sleep(MARGIN + delay);
        let fault_at = Instant::now();
        if fault == Fault::BrokenPath {
            entry.block_data_path_to(peer)?;
            peer.block_data_path_to(entry)?;
            thread::sleep(duration);
        } else {
            peer.disconnect()?;
            thread::sleep(duration);
            cluster.until("the replacement of the tasks", TIMEOUT, || {
                let nodes = queries::running_task_nodes(api)?;
                ensure!(
                    nodes.len() == REPLICAS && !nodes.contains(&peer_id),
                    "the tasks run on {nodes:?}"
                );
                Ok(())
            })?;
            thread::sleep(MARGIN);
        }
        Ok(fault_at)
    })?;
    let failures = || results.iter().filter(|result| result.has_failed());
    let reused_ports = client.send(
        INTERVAL / 4,
        failures().map(|result| Probe { source_port: result.source_port, timeout: DEADLINE }),
    )?;
    if fault == Fault::BrokenPath {
        entry.unblock_data_path_to(peer)?;
        peer.unblock_data_path_to(entry)?;
    } else {
        peer.reconnect()?;
    }
    let offsets =
        Vec::from_iter(failures().map(|result| result.sent_at.saturating_duration_since(fault_at)));
    let outage = offsets.iter().fold(Duration::ZERO, |end, offset| {
        if *offset <= end + OUTAGE_GAP { *offset } else { end }
    });
    let late = Vec::from_iter(failures().filter(|result| result.sent_at > fault_at + outage));
    traffic::print_failures(
        if delay.is_zero() { "this build" } else { "the baseline" },
        fault_at,
        late.iter().copied(),
    );
    Ok(FaultReport { outage, late_failures: late.len(), results, reused_ports })
}

fn send_during<T>(
    client: &Client,
    action: impl FnOnce() -> Result<T>,
) -> Result<(T, Vec<ProbeResult>)> {
    let is_done = AtomicBool::new(false);
    // Every third request gives up before its SYN is retransmitted, and so leaves an unanswered
    // entry in conntrack.
    let timeouts = [RESPONSE_TIMEOUT, RESPONSE_TIMEOUT, DEADLINE].into_iter().cycle();
    let probes =
        timeouts.take_while(|_| !is_done.load(Ordering::Relaxed)).map(Probe::from_fresh_port);
    thread::scope(|scope| {
        let sender = scope.spawn(|| client.send(INTERVAL, probes));
        let outcome = action();
        is_done.store(true, Ordering::Relaxed);
        Ok((outcome?, sender.join().expect("no client panics")?))
    })
}

fn compare(name: &str, ours: &[FaultReport], theirs: &[FaultReport]) -> [Measurement; 5] {
    let line = |label: &str, format: &dyn Fn(&[FaultReport]) -> String| Measurement {
        label: format!("{name}: {label}"),
        baseline: (!theirs.is_empty()).then(|| format(theirs)),
        ours: format(ours),
        ..Measurement::default()
    };
    let expect_zero = |count: usize, line| Measurement {
        target: "0".to_owned(),
        reached: Some(count == 0),
        ..line
    };
    let count_late =
        |reports: &[FaultReport]| reports.iter().map(|report| report.late_failures).sum::<usize>();
    let count_reused = |reports: &[FaultReport]| {
        reports.iter().map(|report| count_failures(&report.reused_ports)).sum::<usize>()
    };
    let our_outage = median(&list_outages(ours));
    let outage = Measurement {
        ratio: ratios(our_outage, &[("baseline", &list_outages(theirs))]),
        target: format!("≤ {}", seconds(OUTAGE_MAX)),
        reached: Some(our_outage <= OUTAGE_MAX),
        ..line("requests fail for", &format_outage)
    };
    let reused = line("failures from the source ports of failed requests", &|reports| {
        format!(
            "{} of {}",
            count_reused(reports),
            reports.iter().map(|report| report.reused_ports.len()).sum::<usize>()
        )
    });
    [
        outage,
        line("failed requests per fault, median", &|reports| {
            median(&Vec::from_iter(reports.iter().map(|report| count_failures(&report.results))))
                .to_string()
        }),
        line("slowest request", &|reports| {
            traffic::format_slowest(reports.iter().flat_map(|report| &report.results))
        }),
        expect_zero(
            count_late(ours),
            line("late failures from fresh source ports", &|reports| {
                count_late(reports).to_string()
            }),
        ),
        expect_zero(count_reused(ours), reused),
    ]
}

fn format_outage(reports: &[FaultReport]) -> String {
    let fails_to_the_end = |report: &FaultReport| {
        report.results.iter().rev().take(2 * REPLICAS).any(ProbeResult::has_failed)
    };
    if reports.iter().all(fails_to_the_end) {
        "until the repair".to_owned()
    } else {
        summarize(&list_outages(reports))
    }
}

fn list_outages(reports: &[FaultReport]) -> Vec<Duration> {
    reports.iter().map(|report| report.outage).collect()
}

fn count_failures(results: &[ProbeResult]) -> usize {
    results.iter().filter(|result| result.has_failed()).count()
}

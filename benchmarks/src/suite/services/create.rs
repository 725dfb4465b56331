//! Measures the time from creating a service until all its tasks run on three hosts. Compares this
//! project with Docker Swarm, Nomad and the engines alone.
//!
//! Each figure is a median. All are measured in turn, so that other load affects them equally.

use crate::benchmark::{Benchmark, Options, median, millis, ratios};
use crate::nomad::{self, Nomad};
use crate::{baseline, docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Host, Request, SLEEP};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "create", title: "Replicas on three hosts, create → all running", run };

const HOSTS: u8 = 3;
const COUNTS: [usize; 3] = [1, 10, 30];
/// The engines need up to a fifth more time in one round than in the next.
const ROUNDS: usize = 7;
const ROUNDS_QUICK: usize = 1;
/// A round measures both orchestrators this often with ten replicas. The median of seven varies by
/// more than the margin of their target.
const PAIRS_WITH_TEN: usize = 4;
/// The target, as a multiple of the time of the engines alone.
const RATIO_MAX: f64 = 1.15;
/// The target for ten replicas, as a multiple of the time of Docker Swarm.
const DOCKER_RATIO_MAX: f64 = 0.9;
/// The numbers of concurrent requests per host that are tried on the engines alone. The lowest
/// median counts. The fastest try of each round would compare the best of three samples with a
/// single one.
const ALONE_CONCURRENCY: [usize; 3] = [1, 4, 10];
/// Polling takes CPU time from the containers, so the interval grows from this minimum to a
/// fraction of the elapsed time.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const POLL_DIVISOR: u32 = 50;
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, HOSTS - 1)?;
    if !options.quick {
        docker_swarm::form(&cluster, 1)?;
    }
    let nomad = if options.quick { None } else { Nomad::form(cluster.testbed(), 1)? };
    let baseline = baseline::form(1, HOSTS - 1)?;
    let mut lines = Vec::new();
    for count in COUNTS {
        let mut alone = ALONE_CONCURRENCY.map(|_| Vec::new());
        let mut theirs = Vec::new();
        let mut nomad_times = Vec::new();
        let mut baseline_times = Vec::new();
        let mut ours = Vec::new();
        for _ in 0..if options.quick { ROUNDS_QUICK } else { ROUNDS } {
            nomad_times
                .extend(nomad.as_ref().map(|nomad| run_job(count, nomad, &cluster)).transpose()?);
            for (times, concurrency) in alone.iter_mut().zip(ALONE_CONCURRENCY) {
                times.push(engines_alone(&cluster, count, concurrency)?);
            }
            for _ in 0..if count == 10 && !options.quick { PAIRS_WITH_TEN } else { 1 } {
                if let Some(other) = &baseline {
                    baseline_times.push(service(count, |request| other.api(1, request), other)?);
                }

                // The order alternates, because the engines still clean up after the previous
                // measurement.
                let is_docker_first = ours.len() % 2 == 0;
                for is_docker in [is_docker_first, !is_docker_first] {
                    if !is_docker {
                        ours.push(service(count, |request| cluster.api(1, request), &cluster)?);
                    } else if !options.quick {
                        theirs.push(service(
                            count,
                            |request| cluster.host(1).docker_api(request),
                            &cluster,
                        )?);
                    }
                }
            }
        }
        println!(
            "{count} replicas: {ours:.2?}; the engines alone with {ALONE_CONCURRENCY:?} requests at a time: {alone:.2?}"
        );
        let alone =
            alone.iter().map(|times| median(times)).min().context("nothing was measured")?;
        let ours = median(&ours);
        let ratio = ours.as_secs_f64() / alone.as_secs_f64();
        let all_ratios = ratios(
            ours,
            &[
                ("engines alone", &[alone]),
                ("Docker", &theirs),
                ("Nomad", &nomad_times),
                ("baseline", &baseline_times),
            ],
        );
        let theirs = (!options.quick).then(|| median(&theirs));
        let (target, reached) = match count {
            10 => (
                format!("≤ {DOCKER_RATIO_MAX} × Docker"),
                theirs.map(|theirs| ours <= theirs.mul_f64(DOCKER_RATIO_MAX)),
            ),
            30 => (format!("≤ {RATIO_MAX} × engines alone"), Some(ratio <= RATIO_MAX)),
            _ => (String::new(), None),
        };
        lines.push(Measurement {
            label: format!("{count} replicas (engines alone: {})", millis(alone)),
            docker: theirs.map(millis),
            nomad: nomad.is_some().then(|| millis(median(&nomad_times))),
            baseline: baseline.is_some().then(|| millis(median(&baseline_times))),
            ours: millis(ours),
            ratio: all_ratios,
            target,
            reached,
            ..Measurement::default()
        });
    }
    Ok(lines)
}

/// Creates a service, waits until all of its tasks run, removes it and waits until its containers
/// are gone.
fn service(
    count: usize,
    api: impl Fn(&Request) -> Result<swarm_testkit::Response>,
    cluster: &Cluster,
) -> Result<Duration> {
    let spec = json!({
        "Name": "bench",
        "TaskTemplate": {"ContainerSpec": {"Image": SLEEP, "StopGracePeriod": 0}},
        "Mode": {"Replicated": {"Replicas": count}},
    });
    let started_at = Instant::now();
    api(&Request::post("/services/create", &spec))?.ok()?;
    let took = poll_running(started_at, count, || Ok(queries::running_task_nodes(&api)?.len()))?;
    api(&Request::new("DELETE", "/services/bench"))?.ok()?;
    queries::wait_for_no_containers(cluster, TIMEOUT)?;
    Ok(took)
}

/// Like [`service`], with a job of Nomad.
fn run_job(count: usize, nomad: &Nomad<'_>, cluster: &Cluster) -> Result<Duration> {
    let started_at = Instant::now();
    nomad.api(1, &nomad::job_request("bench", count))?.ok()?;
    let took = poll_running(started_at, count, || nomad.count_running("bench"))?;
    nomad.api(1, &Request::new("DELETE", "/v1/job/bench?purge=true"))?.ok()?;
    queries::wait_for_no_containers(cluster, TIMEOUT)?;
    // Otherwise the clients would collect old allocations while they start new ones.
    for number in 1..=HOSTS {
        nomad.api(number, &Request::get("/v1/client/gc"))?.ok()?;
    }
    Ok(took)
}

/// Returns the time from `started_at` until `count` tasks run.
fn poll_running(
    started_at: Instant,
    count: usize,
    count_running: impl Fn() -> Result<usize>,
) -> Result<Duration> {
    loop {
        let running = count_running()?;
        if running == count {
            return Ok(started_at.elapsed());
        }
        ensure!(started_at.elapsed() < TIMEOUT, "only {running} of {count} tasks run");
        thread::sleep(POLL_INTERVAL.max(started_at.elapsed() / POLL_DIVISOR));
    }
}

/// Creates and starts the containers through the engines' API, spread over the hosts.
fn engines_alone(cluster: &Cluster, count: usize, concurrency: usize) -> Result<Duration> {
    let next = AtomicUsize::new(0);
    let started_at = Instant::now();
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for (index, host) in cluster.testbed().hosts().iter().enumerate() {
            let share =
                count / usize::from(HOSTS) + usize::from(index < count % usize::from(HOSTS));
            for _ in 0..concurrency.min(share) {
                let next = &next;
                let quota = share.div_ceil(concurrency.min(share));
                workers.push(
                    scope.spawn(move || (0..quota).try_for_each(|_| run_one(host, next, count))),
                );
            }
        }
        workers.into_iter().try_for_each(|w| w.join().expect("no worker panics"))
    })?;
    let took = started_at.elapsed();
    for host in cluster.testbed().hosts() {
        let all = host.docker_api(&Request::get("/containers/json?all=1"))?.json()?;
        for container in all.as_array().into_iter().flatten() {
            let id = container["Id"].as_str().context("a container without id")?;
            host.docker_api(&Request::new("DELETE", &format!("/containers/{id}?force=1")))?.ok()?;
        }
    }
    Ok(took)
}

fn run_one(host: &Host, next: &AtomicUsize, count: usize) -> Result<()> {
    if next.fetch_add(1, Ordering::Relaxed) >= count {
        return Ok(());
    }
    let created =
        host.docker_api(&Request::post("/containers/create", &json!({"Image": SLEEP})))?.json()?;
    let id = created["Id"].as_str().context("no id")?;
    host.docker_api(&Request::new("POST", &format!("/containers/{id}/start")))?.ok()?;
    Ok(())
}

//! Measures the time from losing a worker's host until all tasks run on other hosts. Both swarms
//! lose the same host. A baseline has hosts of its own, and takes its turn afterwards.

use crate::benchmark::{Benchmark, Options, ratios, seconds};
use crate::{baseline, docker_swarm, queries, report::Measurement};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, Response, SLEEP};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "host-gone", title: "Worker host gone → its tasks run elsewhere", run };

const WORKERS: u8 = 3;
const REPLICAS: usize = 8;
const KILLED_MAX: Duration = Duration::from_secs(6);
const SILENT_MAX: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(180);

type Api<'a> = &'a dyn Fn(&Request) -> Result<Response>;

fn run(options: Options) -> Result<Vec<Measurement>> {
    let [killed, silent] = fail_hosts(&Cluster::formed(1, WORKERS)?, !options.quick)?;
    let [old_killed, old_silent] = match baseline::form(1, WORKERS)? {
        Some(baseline) => fail_hosts(&baseline, false)?,
        None => [Vec::new(), Vec::new()],
    };

    Ok(vec![
        line("all its processes killed, connections closed", &killed, &old_killed, KILLED_MAX),
        line("cut off, silent", &silent, &old_silent, SILENT_MAX),
    ])
}

/// Returns the times for a killed host and for a silent one. Docker's time follows that of the
/// cluster.
fn fail_hosts(cluster: &Cluster, with_docker: bool) -> Result<[Vec<Duration>; 2]> {
    let ours = |request: &Request| cluster.api(1, request);
    let theirs = |request: &Request| cluster.host(1).docker_api(request);
    let mut sides: Vec<Api<'_>> = vec![&ours];
    if with_docker {
        docker_swarm::form(cluster, 1)?;
        sides.push(&theirs);
    }
    for api in &sides {
        let spec = json!({
            "Name": "bench",
            "TaskTemplate": {"ContainerSpec": {"Image": SLEEP, "StopGracePeriod": 0}},
            "Mode": {"Replicated": {"Replicas": REPLICAS}},
        });
        api(&Request::post("/services/create", &spec))?.ok()?;
        queries::wait_for_tasks(*api, REPLICAS, TIMEOUT)?;
    }
    let killed = fail_host(cluster, &sides, WORKERS + 1, |c, n| c.host(n).kill_all())?;
    let silent = fail_host(cluster, &sides, WORKERS, |c, n| c.host(n).disconnect())?;
    Ok([killed, silent])
}

/// Fails a host and returns how long each swarm takes to run all tasks elsewhere.
fn fail_host(
    cluster: &Cluster,
    sides: &[Api<'_>],
    number: u8,
    take_away: impl Fn(&Cluster, u8) -> Result<()>,
) -> Result<Vec<Duration>> {
    let hostname = cluster.host(number).hostname().to_owned();
    let lost =
        sides.iter().map(|api| queries::node_id(*api, &hostname)).collect::<Result<Vec<_>>>()?;
    let started_at = Instant::now();
    take_away(cluster, number)?;
    let mut took: Vec<Option<Duration>> = vec![None; sides.len()];
    while took.iter().any(Option::is_none) {
        for (index, api) in
            sides.iter().enumerate().filter(|(index, _)| took[*index].is_none()).collect::<Vec<_>>()
        {
            let nodes = queries::running_task_nodes(*api)?;
            if nodes.len() == REPLICAS && !nodes.contains(&lost[index]) {
                took[index] = Some(started_at.elapsed());
            }
        }
        ensure!(started_at.elapsed() < TIMEOUT, "the tasks do not come back: {took:?}");
        thread::sleep(POLL_INTERVAL);
    }
    Ok(took.into_iter().flatten().collect())
}

fn line(label: &str, took: &[Duration], old: &[Duration], target: Duration) -> Measurement {
    let theirs = took.get(1).copied();
    Measurement {
        label: label.to_owned(),
        docker: theirs.map(seconds),
        baseline: old.first().copied().map(seconds),
        ours: seconds(took[0]),
        ratio: ratios(took[0], &[("Docker", theirs.as_slice()), ("baseline", old)]),
        target: format!("≤ {} s", target.as_secs()),
        reached: Some(took[0] <= target),
        ..Measurement::default()
    }
}

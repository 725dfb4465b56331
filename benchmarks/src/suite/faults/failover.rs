//! Measures the time from killing the leader's processes until another manager accepts a write.

use crate::benchmark::{Benchmark, Options, median, ratios, seconds, summarize, worst};
use crate::nomad::{self, Nomad};
use crate::{baseline, docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::{
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, Response, until};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "failover",
    title: "Leader killed (kill -9) → next write accepted, three managers",
    run,
};

const HOSTS: u8 = 3;
const ROUNDS: usize = 10;
const ROUNDS_QUICK: usize = 3;
/// Docker's failover is slow, so it gets fewer rounds.
const ROUNDS_DOCKER: usize = 2;
const ROUNDS_NOMAD: usize = 5;
const MEDIAN_MAX: Duration = Duration::from_millis(1000);
const WORST_MAX: Duration = Duration::from_millis(1500);
/// The pause between two write attempts.
const PAUSE: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(HOSTS, 0)?;
    let baseline = baseline::form(HOSTS, 0)?;
    let mut ours = Vec::new();
    let mut baseline_times = Vec::new();
    for round in 0..if options.quick { ROUNDS_QUICK } else { ROUNDS } {
        ours.push(fail_over_ours(&cluster, round)?);
        baseline_times
            .extend(baseline.as_ref().map(|baseline| fail_over_ours(baseline, round)).transpose()?);
    }
    drop(baseline);
    let mut nomad_times = Vec::new();
    let mut docker_times = Vec::new();
    if !options.quick {
        if let Some(nomad) = Nomad::form(cluster.testbed(), HOSTS)? {
            nomad_times = (0..ROUNDS_NOMAD)
                .map(|round| fail_over_nomad(&nomad, round))
                .collect::<Result<_>>()?;
        }
        docker_swarm::form(&cluster, HOSTS)?;
        docker_times = (0..ROUNDS_DOCKER)
            .map(|round| fail_over_docker(&cluster, round))
            .collect::<Result<_>>()?;
    }
    let text = |times: &[Duration]| (!times.is_empty()).then(|| summarize(times));
    Ok(vec![Measurement {
        label: "next write".to_owned(),
        docker: text(&docker_times),
        nomad: text(&nomad_times),
        baseline: text(&baseline_times),
        ours: summarize(&ours),
        ratio: ratios(
            median(&ours),
            &[("Docker", &docker_times), ("Nomad", &nomad_times), ("baseline", &baseline_times)],
        ),
        target: format!("median ≤ {}, worst ≤ {}", seconds(MEDIAN_MAX), seconds(WORST_MAX)),
        reached: Some(median(&ours) <= MEDIAN_MAX && worst(&ours) <= WORST_MAX),
        ..Measurement::default()
    }])
}

fn fail_over_ours(cluster: &Cluster, round: usize) -> Result<Duration> {
    let leader =
        queries::find_leader(HOSTS, TIMEOUT, |number, request| cluster.api(number, request))?;
    let agent = cluster.agent(leader);
    let manager = agent.manager().context("the leader has no manager")?;
    // The agent dies first, so that it cannot restart the manager.
    agent.kill()?;
    manager.kill()?;
    let other = leader % HOSTS + 1;
    let took = next_write(|| cluster.api(other, &service_request(round)))?;
    agent.start_again()?;
    cluster.wait_ready(HOSTS, 0)?;
    Ok(took)
}

fn fail_over_docker(cluster: &Cluster, round: usize) -> Result<Duration> {
    let leader = queries::find_leader(HOSTS, TIMEOUT, |number, request| {
        cluster.host(number).docker_api(request)
    })?;
    let host = cluster.host(leader);
    host.kill_dockerd()?;
    let other = cluster.host(leader % HOSTS + 1);
    let took = next_write(|| other.docker_api(&service_request(round)))?;
    host.start_dockerd()?;
    until("Docker's managers to be reachable", TIMEOUT, || {
        let nodes = other.docker_api(&Request::get("/nodes"))?.json()?;
        let good = |n: &&serde_json::Value| {
            n["ManagerStatus"]["Reachability"] == "reachable" && n["Status"]["State"] == "ready"
        };
        let good = nodes.as_array().map_or(0, |n| n.iter().filter(good).count());
        ensure!(good == usize::from(HOSTS), "{good} are reachable");
        Ok(())
    })?;
    Ok(took)
}

fn fail_over_nomad(nomad: &Nomad<'_>, round: usize) -> Result<Duration> {
    let leader = until("a leader of Nomad's", TIMEOUT, || nomad.find_leader())?;
    nomad.find_process(leader)?.kill()?;
    let took = next_write(|| {
        nomad.api(leader % HOSTS + 1, &nomad::job_request(&format!("round-{round}"), 0))
    })?;
    nomad.start(leader)?;
    nomad.wait_ready()?;
    Ok(took)
}

/// Returns the request that creates a service without tasks.
fn service_request(round: usize) -> Request {
    let spec = json!({
        "Name": format!("round-{round}"),
        "TaskTemplate": {"ContainerSpec": {"Image": "none"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    });
    Request::post("/services/create", &spec)
}

/// Retries a write until its object exists. A failed attempt may still have been committed.
fn next_write(write: impl Fn() -> Result<Response>) -> Result<Duration> {
    let started_at = Instant::now();
    loop {
        match write() {
            Ok(response) if matches!(response.status, 200 | 201 | 409) => {
                return Ok(started_at.elapsed());
            }
            other if started_at.elapsed() > TIMEOUT => bail!("no write was accepted: {other:?}"),
            // There is no leader yet, or the connection broke.
            _ => thread::sleep(PAUSE),
        }
    }
}

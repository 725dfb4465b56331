//! Measures the time from killing the leader's processes until another manager accepts a write.

use crate::benchmark::{Benchmark, Options, median, ratio_to_docker, seconds, worst};
use crate::{docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::{
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, Response, until};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "failover", title: "Leader killed (kill -9) → next write accepted, three managers", run };

const HOSTS: u8 = 3;
const ROUNDS: usize = 10;
const ROUNDS_QUICK: usize = 3;
/// Docker's failover is slow, so it gets fewer rounds.
const ROUNDS_DOCKER: usize = 2;
const MEDIAN_MAX: Duration = Duration::from_millis(1000);
const WORST_MAX: Duration = Duration::from_millis(1500);
/// The pause between two write attempts.
const PAUSE: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(HOSTS, 0)?;
    let ours = (0..if options.quick { ROUNDS_QUICK } else { ROUNDS }).map(|n| fail_over_ours(&cluster, n)).collect::<Result<Vec<_>>>()?;
    let theirs = if options.quick {
        None
    } else {
        docker_swarm::form(&cluster, HOSTS)?;
        Some((0..ROUNDS_DOCKER).map(|n| fail_over_docker(&cluster, n)).collect::<Result<Vec<_>>>()?)
    };
    let text = |all: &[Duration]| format!("median {}, worst {} of {}", seconds(median(all)), seconds(worst(all)), all.len());
    Ok(vec![Measurement {
        label: "next write".to_owned(),
        docker: theirs.as_ref().map(|t| text(t)),
        ours: text(&ours),
        ratio: ratio_to_docker(median(&ours), theirs.as_ref().map(|t| median(t))),
        target: format!("median ≤ {}, worst ≤ {}", seconds(MEDIAN_MAX), seconds(WORST_MAX)),
        reached: Some(median(&ours) <= MEDIAN_MAX && worst(&ours) <= WORST_MAX),
        ..Measurement::default()
    }])
}

fn fail_over_ours(cluster: &Cluster, round: usize) -> Result<Duration> {
    let leader = until("a leader of ours", TIMEOUT, || {
        let number = (1..=HOSTS).find(|n| queries::is_leader(|request| cluster.api(*n, request)).unwrap_or(false));
        number.context("no manager leads")
    })?;
    let agent = cluster.agent(leader);
    let manager = agent.manager().context("the leader has no manager")?;
    // The agent dies first, so that it cannot restart the manager.
    agent.kill()?;
    manager.kill()?;
    let other = leader % HOSTS + 1;
    let took = next_write(&format!("ours-{round}"), |request| cluster.api(other, request))?;
    agent.start_again()?;
    cluster.wait_ready(HOSTS, 0)?;
    Ok(took)
}

fn fail_over_docker(cluster: &Cluster, round: usize) -> Result<Duration> {
    let leader = until("a leader of Docker's", TIMEOUT, || {
        let number = (1..=HOSTS).find(|n| queries::is_leader(|request| cluster.host(*n).docker_api(request)).unwrap_or(false));
        number.context("no engine leads")
    })?;
    let host = cluster.host(leader);
    host.kill_dockerd()?;
    let other = cluster.host(leader % HOSTS + 1);
    let took = next_write(&format!("theirs-{round}"), |request| other.docker_api(request))?;
    host.start_dockerd()?;
    until("Docker's managers to be reachable", TIMEOUT, || {
        let nodes = other.docker_api(&Request::get("/nodes"))?.json()?;
        let good = |n: &&serde_json::Value| n["ManagerStatus"]["Reachability"] == "reachable" && n["Status"]["State"] == "ready";
        let good = nodes.as_array().map_or(0, |n| n.iter().filter(good).count());
        ensure!(good == usize::from(HOSTS), "{good} are reachable");
        Ok(())
    })?;
    Ok(took)
}

/// Retries creating a service without tasks until it exists. A failed attempt may still have been committed.
fn next_write(name: &str, api: impl Fn(&Request) -> Result<Response>) -> Result<Duration> {
    let spec = json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "none"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    });
    let started_at = Instant::now();
    loop {
        match api(&Request::post("/services/create", &spec)) {
            Ok(response) if response.status == 201 || response.status == 409 => return Ok(started_at.elapsed()),
            other if started_at.elapsed() > TIMEOUT => bail!("no write was accepted: {other:?}"),
            // There is no leader yet, or the connection broke.
            _ => thread::sleep(PAUSE),
        }
    }
}

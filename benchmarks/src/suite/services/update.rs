//! Measures a start-first rolling update of 20 replicas on three hosts, two at a time. Compares
//! this project with Docker Swarm and with the same starts and stops on the engines alone.

use crate::benchmark::{Benchmark, Options, millis};
use crate::{docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Host, Request, Response, SLEEP};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "update",
    title: "Rolling update of 20 replicas on three hosts, start-first",
    run,
};

const HOSTS: u8 = 3;
const REPLICAS: usize = 20;
const PARALLEL: usize = 2;
/// The target, as a multiple of the time of the engines alone.
const RATIO_MAX: f64 = 1.15;
/// The shortest monitor period that Docker accepts, so that the wait after each task does not
/// count.
const MONITOR: Duration = Duration::from_millis(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(180);

type Api<'a> = &'a dyn Fn(&Request) -> Result<Response>;

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, HOSTS - 1)?;
    if !options.quick {
        docker_swarm::form(&cluster, 1)?;
    }
    let alone = engines_alone(&cluster)?;
    let ours = update(&cluster, &|request| cluster.api(1, request))?;
    let theirs = if options.quick {
        None
    } else {
        Some(update(&cluster, &|request| cluster.host(1).docker_api(request))?)
    };
    let ratio = ours.as_secs_f64() / alone.as_secs_f64();
    Ok(vec![Measurement {
        label: format!("{PARALLEL} at a time (engines alone: {})", millis(alone)),
        docker: theirs.map(millis),
        ours: millis(ours),
        ratio: format!("{ratio:.2} × engines alone"),
        target: format!("≤ {RATIO_MAX} × engines alone"),
        reached: Some(ratio <= RATIO_MAX),
        ..Measurement::default()
    }])
}

fn spec(version: &str) -> Value {
    json!({
        "Name": "bench",
        "TaskTemplate": {"ContainerSpec": {"Image": SLEEP, "Env": [format!("VERSION={version}")]}},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
        "UpdateConfig": {"Parallelism": PARALLEL, "Order": "start-first", "Monitor": MONITOR.as_nanos() as u64},
    })
}

/// Creates, updates and removes the service. Returns the duration of the update.
fn update(cluster: &Cluster, api: Api<'_>) -> Result<Duration> {
    api(&Request::post("/services/create", &spec("1"))).and_then(|r| r.ok())?;
    queries::wait_for_tasks(api, REPLICAS, TIMEOUT)?;
    let service = api(&Request::get("/services/bench"))?.json()?;
    let version = service["Version"]["Index"].to_string();
    let started_at = Instant::now();
    api(&Request::post("/services/bench/update", &spec("2")).query("version", &version))?.ok()?;
    loop {
        let status = api(&Request::get("/services/bench"))?.json()?["UpdateStatus"].clone();
        if status["State"] == "completed" {
            break;
        }
        ensure!(started_at.elapsed() < TIMEOUT, "the update does not end: {status}");
        thread::sleep(POLL_INTERVAL);
    }
    let took = started_at.elapsed();
    api(&Request::new("DELETE", "/services/bench"))?.ok()?;
    queries::wait_for_no_containers(cluster, TIMEOUT)?;
    Ok(took)
}

/// Replaces the containers through the engines' API. Each of two threads starts a new container and
/// then stops an old one.
fn engines_alone(cluster: &Cluster) -> Result<Duration> {
    let hosts = cluster.testbed().hosts();
    let host = |number: usize| &hosts[number % hosts.len()];
    let old = (0..REPLICAS).map(|n| Ok((n, start(host(n))?))).collect::<Result<Vec<_>>>()?;
    let waiting = Mutex::new(old.clone());
    let started_at = Instant::now();
    let new = thread::scope(|scope| {
        let worker = || -> Result<Vec<(usize, String)>> {
            let mut created = Vec::new();
            loop {
                let next = waiting.lock().expect("the lock is not poisoned").pop();
                let Some((number, replaced)) = next else { return Ok(created) };
                created.push((number, start(host(number))?));
                host(number)
                    .docker_api(&Request::new("POST", &format!("/containers/{replaced}/stop")))?
                    .ok()?;
            }
        };
        let workers: Vec<_> = (0..PARALLEL).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().map(|w| w.join().expect("no worker panics")).collect::<Result<Vec<_>>>()
    })?;
    let took = started_at.elapsed();
    for (number, id) in old.iter().chain(new.iter().flatten()) {
        host(*number)
            .docker_api(&Request::new("DELETE", &format!("/containers/{id}?force=1")))?
            .ok()?;
    }
    Ok(took)
}

fn start(host: &Host) -> Result<String> {
    let created =
        host.docker_api(&Request::post("/containers/create", &json!({"Image": SLEEP})))?.json()?;
    let id = created["Id"].as_str().context("no id")?.to_owned();
    host.docker_api(&Request::new("POST", &format!("/containers/{id}/start")))?.ok()?;
    Ok(id)
}

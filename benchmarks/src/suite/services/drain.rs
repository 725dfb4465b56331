//! Measures the drain of a node that runs half of a service's tasks. The tasks ignore SIGTERM, so
//! each uses its whole stop grace period.

use crate::benchmark::{Benchmark, Options, ratio_to_docker, seconds};
use crate::{docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::{Duration, Instant};
use swarm_testkit::{BUSYBOX, Cluster, Request, Response};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "drain", title: "Drain of a node with 10 of 20 tasks", run };

const REPLICAS: usize = 20;
/// The target, as a multiple of Docker's time.
const RATIO_MAX: f64 = 1.1;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(180);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 1)?;
    let (our_time, our_fewest) = measure_drain(&cluster, &|request| cluster.api(1, request))?;
    let (docker_time, docker_fewest) = if options.quick {
        (None, None)
    } else {
        docker_swarm::form(&cluster, 1)?;
        Some(measure_drain(&cluster, &|request| cluster.host(1).docker_api(request))?).unzip()
    };
    let time = Measurement {
        label: "until the node is empty and all replicas run".to_owned(),
        docker: docker_time.map(seconds),
        ours: seconds(our_time),
        ratio: ratio_to_docker(our_time, docker_time),
        target: format!("≤ {RATIO_MAX} × Docker"),
        reached: docker_time.map(|time| our_time <= time.mul_f64(RATIO_MAX)),
        ..Measurement::default()
    };
    let replicas = Measurement {
        label: "fewest replicas that run and are not stopping".to_owned(),
        docker: docker_fewest.map(|count| count.to_string()),
        ours: our_fewest.to_string(),
        target: REPLICAS.to_string(),
        reached: Some(our_fewest == REPLICAS),
        ..Measurement::default()
    };
    Ok(vec![time, replicas])
}

/// Returns the duration of the drain, and the lowest number of running replicas during it.
fn measure_drain(
    cluster: &Cluster,
    api: &dyn Fn(&Request) -> Result<Response>,
) -> Result<(Duration, usize)> {
    let spec = json!({
        "Name": "bench",
        "TaskTemplate": {"ContainerSpec": {"Image": BUSYBOX, "Command": ["sleep", "9999"]}},
        // Only the successors of a server start first. A port of UDP need not open.
        "EndpointSpec": {"Ports": [{"Protocol": "udp", "TargetPort": 53, "PublishedPort": 5353}]},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
    });
    api(&Request::post("/services/create", &spec))?.ok()?;
    queries::wait_for_tasks(api, REPLICAS, TIMEOUT)?;
    let id = queries::node_id(api, cluster.host(2).hostname())?;
    ensure!(
        queries::running_task_nodes(api)?.iter().filter(|node| **node == id).count()
            == REPLICAS / 2,
        "the spread is uneven"
    );
    let path = format!("/nodes/{}", id.as_str().context("the node has no id")?);
    let mut node = api(&Request::get(&path))?.json()?;
    node["Spec"]["Availability"] = "drain".into();

    let started_at = Instant::now();
    let mut fewest = REPLICAS;
    api(&Request::post(&format!("{path}/update"), &node["Spec"])
        .query("version", &node["Version"]["Index"].to_string()))?
    .ok()?;
    let took = loop {
        let tasks = api(&Request::get("/tasks"))?.json()?;
        let mut running = tasks
            .as_array()
            .into_iter()
            .flatten()
            .filter(|task| task["Status"]["State"] == "running");
        let replicas = running.clone().filter(|task| task["DesiredState"] == "running").count();
        fewest = fewest.min(replicas);
        if replicas == REPLICAS && running.all(|task| task["NodeID"] != id) {
            break started_at.elapsed();
        }
        ensure!(started_at.elapsed() < TIMEOUT, "the drain does not end: {tasks}");
        std::thread::sleep(POLL_INTERVAL);
    };
    api(&Request::new("DELETE", "/services/bench"))?.ok()?;
    queries::wait_for_no_containers(cluster, TIMEOUT)?;
    Ok((took, fewest))
}

//! Measures how much two networks add to the time from a task's creation until it runs.
//!
//! The engine spends most of that time, so the benchmark runs on the machine's engine and on a
//! newer one.

use crate::benchmark::{Benchmark, Options, median, millis};
use crate::report::Measurement;
use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use swarm_testkit::{Cluster, DockerRelease, Host, Request, SLEEP};
use swarm_types::Timestamp;

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "start", title: "A task's start without networks and with two", run };

/// The number of starts without networks and with two. The two kinds alternate.
const STARTS: usize = 15;
const STARTS_QUICK: usize = 3;
const NETWORKS: [&str; 2] = ["first", "second"];
const TWO_NETWORKS_MAX: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let starts = if options.quick { STARTS_QUICK } else { STARTS };
    let cluster = Cluster::formed(1, 1)?;
    for name in NETWORKS {
        cluster
            .api(
                1,
                &Request::post("/networks/create", &json!({"Name": name, "Driver": "overlay"})),
            )?
            .ok()?;
    }
    for name in ["own-1", "own-2"] {
        cluster
            .host(2)
            .docker_api(&Request::post(
                "/networks/create",
                &json!({"Name": name, "Driver": "bridge"}),
            ))?
            .ok()?;
    }
    // The first task makes the node create the networks, so that the measured tasks find them.
    start_task(&cluster, "there", 2, &NETWORKS, &json!({}))?;
    let mut lines = vec![two_networks(&cluster, starts)?];

    let programs = DockerRelease::Newest.engine_dir()?;
    cluster.host(2).stop_dockerd()?;
    cluster.host(2).start_dockerd_from(Some(&programs), &[])?;
    cluster.wait_ready(1, 1)?;
    cluster.wait_running("there", 1, TIMEOUT)?;
    lines.push(two_networks(&cluster, starts)?);
    Ok(lines)
}

/// Measures the time that two networks add to a task's start.
fn two_networks(cluster: &Cluster, starts: usize) -> Result<Measurement> {
    let version = cluster.host(2).docker_api(&Request::get("/version"))?.json()?["Version"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let engine = engine_networks(cluster.host(2), starts)?;
    let mut none = Vec::new();
    let mut two = Vec::new();
    for number in 0..starts {
        for (took, networks) in [(&mut none, &[][..]), (&mut two, &NETWORKS[..])] {
            let name = format!("start-{number}-{}", networks.len());
            let task = start_task(cluster, &name, 2, networks, &json!({}))?;
            let at = |text: &Value| {
                Timestamp::parse(text.as_str().unwrap_or_default()).map_err(|e| anyhow!(e))
            };
            took.push(at(&task["Status"]["Timestamp"])?.since(at(&task["CreatedAt"])?));
            cluster.api(1, &Request::new("DELETE", &format!("/services/{name}")))?.ok()?;
            // Removing this container would slow down the start of the next.
            swarm_testkit::until("the removal of the container", TIMEOUT, || {
                let filters =
                    json!({"label": [format!("com.docker.swarm.service.name={name}")]}).to_string();
                let left = cluster.host(2).docker_api(
                    &Request::get("/containers/json").query("all", "1").query("filters", &filters),
                )?;
                ensure!(left.json()?.as_array().is_some_and(Vec::is_empty), "it is still there");
                Ok(())
            })?;
        }
    }
    let none = median(&none);
    let two = median(&two);
    let more = two.saturating_sub(none);
    Ok(Measurement {
        label: format!("engine {version}, median of {starts}"),
        docker: Some(format!("{} more on two networks of the engine's own", millis(engine))),
        ours: format!("{} without, {} with two: {} more", millis(none), millis(two), millis(more)),
        target: format!("≤ {} more", millis(TWO_NETWORKS_MAX)),
        reached: Some(more <= TWO_NETWORKS_MAX),
        ..Measurement::default()
    })
}

/// Measures the time that two bridge networks add to a container's start on the engine alone.
fn engine_networks(host: &Host, starts: usize) -> Result<Duration> {
    let start = |networks: &[&str]| -> Result<Duration> {
        let started_at = Instant::now();
        let mode = networks.first().copied().unwrap_or("default");
        let created = host.docker_api(&Request::post(
            "/containers/create",
            &json!({"Image": SLEEP, "HostConfig": {"NetworkMode": mode}}),
        ))?;
        let id = created.json()?["Id"].as_str().context("no id")?.to_owned();
        for name in networks.iter().skip(1) {
            host.docker_api(&Request::post(
                &format!("/networks/{name}/connect"),
                &json!({"Container": id}),
            ))?
            .ok()?;
        }
        host.docker_api(&Request::new("POST", &format!("/containers/{id}/start")))?.ok()?;
        let took = started_at.elapsed();
        host.docker_api(&Request::new("DELETE", &format!("/containers/{id}?force=1")))?.ok()?;
        Ok(took)
    };
    let mut none = Vec::new();
    let mut two = Vec::new();
    for _ in 0..starts {
        none.push(start(&[])?);
        two.push(start(&["own-1", "own-2"])?);
    }
    Ok(median(&two).saturating_sub(median(&none)))
}

/// Creates a service with one task on `host` and `networks`, and returns the running task.
pub(super) fn start_task(
    cluster: &Cluster,
    name: &str,
    host: u8,
    networks: &[&str],
    endpoint: &Value,
) -> Result<Value> {
    let networks: Vec<_> = networks.iter().map(|network| json!({"Target": network})).collect();
    let spec = json!({
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": SLEEP, "StopGracePeriod": 0},
            "Placement": {"Constraints": [format!("node.hostname=={}", cluster.host(host).hostname())]},
            "Networks": networks,
        },
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": endpoint,
    });
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    cluster.wait_running(name, 1, TIMEOUT)?.pop().context("no task")
}

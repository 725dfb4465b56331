//! Tests a node with Debian's newest engine, whose API and network driver calls differ, next to a node with the machine's engine.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Bed, Cluster, Output, Request, Role, WEB_1, run_within};
use swarm_tests::scenario::{Check, Order, Scenario, Unavailable};
use swarm_tests::{
    LATER, SOON, create_service, remove_service,
    services::{Live, inspect},
    text_at,
};

/// Port of the web image, and the one that the mesh publishes for it.
const PORT: u16 = 8080;
const PUBLISHED: u16 = 18_082;
/// The download is about sixty megabytes.
const FETCH_DEADLINE: Duration = Duration::from_secs(90);

const CHECKS: &[Check<Cluster>] = &[
    ("tasks of both engines reach each other on two networks, by address and name", both_ways),
    ("the mesh leads to tasks of either engine, which see the client", the_mesh),
    ("nothing is left on either engine", nothing_is_left),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("newer engine", Order::Sequence, set_up, CHECKS)]
}

fn set_up() -> Result<Cluster> {
    let programs = engine().map_err(|error| Unavailable(format!("no newer engine can be had here: {error:#}")))?;
    let bed = Bed::up(2)?;
    bed.host(2).stop_dockerd()?;
    bed.host(2).start_dockerd_from(Some(&programs), &[])?;
    let cluster = Cluster::on(bed)?;
    cluster.init(1)?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)?;
    let version = cluster.host(2).docker_api(&Request::get("/version"))?.json()?;
    let api = text_at(&version, "/ApiVersion").unwrap_or_default();
    println!("the newer engine is {} with API {api}", version["Version"]);
    let minor: u32 = api.split('.').nth(1).context("no API version")?.parse()?;
    ensure!(minor >= 44, "API {api} is none of the newer ones");
    for name in ["front", "back"] {
        cluster.api(1, &Request::post("/networks/create", &json!({"Name": name, "Driver": "overlay"})))?.ok()?;
    }
    create_service(&cluster, 1, &spec())?;
    cluster.wait_running("web", 2, LATER)?;
    Ok(cluster)
}

/// Returns the directory with the engine's binaries, which the first call downloads.
fn engine() -> Result<PathBuf> {
    let folder = swarm_tests::cache_dir()?.join("newer-engine");
    let mut command = Command::new("sh");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/newer_engine.sh")).arg(&folder);
    run_within(command, FETCH_DEADLINE, None).and_then(Output::ok)?;
    Ok(folder)
}

/// One task on each host, on two networks and the mesh.
fn spec() -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64},
            "Networks": [{"Target": "front"}, {"Target": "back"}],
        },
        "Mode": {"Global": {}},
        "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED, "PublishMode": "ingress"}]},
    })
}

fn tasks(cluster: &Cluster) -> Result<Vec<Live>> {
    let tasks = cluster.running_tasks("web")?.iter().map(|task| inspect(cluster, task)).collect::<Result<Vec<_>>>()?;
    ensure!(tasks.len() == 2, "{} tasks", tasks.len());
    Ok(tasks)
}

fn both_ways(cluster: &Cluster) -> Result<()> {
    let tasks = tasks(cluster)?;
    let addresses = |task: &Live| -> Vec<String> {
        let attached = task.task["NetworksAttachments"].as_array().cloned().unwrap_or_default();
        attached.iter().filter_map(|a| a["Addresses"][0].as_str()?.split('/').next().map(str::to_owned)).collect()
    };
    for (from, to) in [(&tasks[0], &tasks[1]), (&tasks[1], &tasks[0])] {
        let own = from.exec(cluster, &["ip", "-o", "address"])?;
        ensure!(addresses(from).iter().all(|address| own.contains(address.as_str())), "{:?} are not all in {own}", addresses(from));
        for address in addresses(to) {
            let script = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {address} {PORT}");
            let answer = from.exec(cluster, &["sh", "-c", &script])?;
            ensure!(answer.contains(" 200 "), "host {} got {answer:?} of {address}", from.host);
        }
        let found = from.exec(cluster, &["nslookup", "tasks.web"])?;
        ensure!(addresses(to).iter().any(|address| found.contains(address.as_str())), "{found}");
    }
    Ok(())
}

fn the_mesh(cluster: &Cluster) -> Result<()> {
    let outside = cluster.bed().outside_address().to_string();
    for host in cluster.bed().hosts() {
        for _ in 0..2 {
            let answer = cluster.bed().http_get_from_outside((host.ip(), PUBLISHED), "/cgi-bin/client")?;
            let seen = String::from_utf8_lossy(&answer.body).into_owned();
            ensure!(answer.status == 200 && seen.contains(&outside), "by {} a task saw {seen}", host.name());
        }
    }
    Ok(())
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    remove_service(cluster, 1, "web")?;
    for host in cluster.bed().hosts() {
        cluster.until(&format!("{} is clean", host.name()), SOON, || {
            let namespaces = host.sh("ls /run/netns")?.lines()?;
            ensure!(namespaces.len() == 1, "namespaces besides the mesh's: {namespaces:?}");
            let shadows = host.docker(&["network", "ls", "--quiet", "--filter", "label=com.docker.swarm.network"])?.lines()?;
            ensure!(shadows.is_empty(), "the engine's networks: {shadows:?}");
            Ok(())
        })?;
    }
    Ok(())
}

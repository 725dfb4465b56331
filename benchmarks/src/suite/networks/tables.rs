//! Measures the time until a new task on a large network is in the endpoint table of every node.
//!
//! The nodes are hollow, so only the control plane counts. Sessions, workers and tables are real;
//! the kernel is not configured.

use crate::benchmark::{Benchmark, Options, millis};
use crate::{
    api::Api,
    hollow::{HollowNodes, NodeKind},
    managers::Managers,
    report::Measurement,
    usage::ResourceUsage,
};
use anyhow::{Context, Result, ensure};
use imbl::{OrdMap, ordmap::DiffItem};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_network::NetworkConfig;
use swarm_protocol::NetworkEndpoint;
use swarm_types::TaskId;
use tokio::{sync::watch, task::JoinSet};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "tables", title: "A task's change in the tables of 100 hollow nodes", run };

const NETWORK: &str = "bench";
const NODES: usize = 100;
const ENDPOINTS: usize = 5_000;
const ENDPOINTS_QUICK: usize = 500;
const CHANGES: usize = 30;
const CHANGES_QUICK: usize = 5;
const P99_MAX: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// All nodes share the cores of one machine, and each of them keeps the whole table.
const TIMEOUT: Duration = Duration::from_secs(900);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    // A single manager cannot lose its leadership on a busy machine.
    let (managers, endpoints, changes) =
        if options.quick { (1, ENDPOINTS_QUICK, CHANGES_QUICK) } else { (3, ENDPOINTS, CHANGES) };
    runtime.block_on(measure(managers, endpoints, changes))
}

async fn measure(managers: usize, count: usize, changes: usize) -> Result<Vec<Measurement>> {
    let managers = Managers::start(managers).await?;
    let hollow = HollowNodes::join(&managers, NODES, NodeKind::Full).await?;
    let leader = managers.leader().await?.socket();
    // The usual /24 has too few addresses.
    let network = json!({"Name": NETWORK, "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.64.0.0/16"}]}});
    let mut api = Api::connect(&leader).await?;
    api.post("/networks/create", &network).await?;
    api.post("/services/create", &service("many", count)).await?;
    until_running(&leader, "many", count).await?;
    // On an overloaded machine some nodes may miss heartbeats and lose their tasks. Such nodes
    // receive no tables.
    let with_tasks = nodes_with_tasks(&mut api).await?;
    let has_tasks = |config_rx: &watch::Receiver<NetworkConfig>| {
        config_rx.borrow().member().is_some_and(|member| with_tasks.contains(member.node.as_str()))
    };
    let nodes: Vec<_> = hollow.network_configs().into_iter().filter(has_tasks).collect();
    for config_rx in &nodes {
        wait_for_endpoints(config_rx.clone(), Endpoints::new(), "many", count).await?;
    }
    let cpu_time = || -> Result<Duration> {
        let cpu =
            managers.members().iter().map(|manager| Ok(ResourceUsage::of(manager.pid())?.cpu));
        cpu.chain([ResourceUsage::of(std::process::id()).map(|usage| usage.cpu)]).sum()
    };
    let before = cpu_time()?;
    let mut took = Vec::new();
    for number in 0..changes {
        let name = format!("change-{number}");
        let mut waiting = JoinSet::new();
        let before: Vec<Endpoints> =
            nodes.iter().map(|config_rx| endpoints(&config_rx.borrow())).collect();
        let started_at = Instant::now();
        api.post("/services/create", &service(&name, 1)).await?;
        for (config_rx, before) in nodes.iter().cloned().zip(before) {
            let name = name.clone();
            waiting.spawn(async move {
                wait_for_endpoints(config_rx, before, &name, 1).await?;
                anyhow::Ok(started_at.elapsed())
            });
        }
        while let Some(ended) = waiting.join_next().await {
            took.push(ended??);
        }
    }
    let cpu_time = (cpu_time()? - before).div_f64(changes as f64);
    took.sort();
    let median = took[took.len() / 2];
    let p99 = took[(took.len() * 99 / 100).min(took.len() - 1)];
    Ok(vec![Measurement {
        label: format!(
            "{count} endpoints; from `services/create` of a task until it is in service on {} nodes, {changes} times",
            nodes.len()
        ),
        ours: format!(
            "median {}, p99 {}; CPU time of all managers and nodes {}",
            millis(median),
            millis(p99),
            millis(cpu_time)
        ),
        target: format!("p99 ≤ {}", millis(P99_MAX)),
        reached: Some(p99 <= P99_MAX),
        ..Measurement::default()
    }])
}

fn service(name: &str, replicas: usize) -> Value {
    json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "hollow"}, "Networks": [{"Target": NETWORK}]},
        "Mode": {"Replicated": {"Replicas": replicas}},
    })
}

/// One node's view of the tasks on the network.
type Endpoints = OrdMap<TaskId, Arc<NetworkEndpoint>>;

fn endpoints(config: &NetworkConfig) -> Endpoints {
    let table = config
        .member()
        .and_then(|member| member.view.tables.values().find(|table| table.network.name == NETWORK));
    table.map(|table| table.endpoints.clone()).unwrap_or_default()
}

/// Waits until `count` tasks of a service that are not in `before` are in service. It checks only
/// the differences, because a full scan would cost more than the measured work.
async fn wait_for_endpoints(
    mut config_rx: watch::Receiver<NetworkConfig>,
    mut before: Endpoints,
    service: &str,
    count: usize,
) -> Result<()> {
    let serves =
        |endpoint: &Arc<NetworkEndpoint>| endpoint.in_service && endpoint.service_name == service;
    let mut found = BTreeSet::new();
    let found = config_rx.wait_for(|config| {
        let now = endpoints(config);
        for change in before.diff(&now) {
            match change {
                DiffItem::Add(id, new) | DiffItem::Update { new: (id, new), .. } if serves(new) => {
                    found.insert(*id);
                }
                DiffItem::Add(id, _)
                | DiffItem::Update { new: (id, _), .. }
                | DiffItem::Remove(id, _) => drop(found.remove(id)),
            }
        }
        before = now;
        found.len() == count
    });
    tokio::time::timeout(TIMEOUT, found)
        .await
        .context("the node did not receive the endpoints in time")?
        .context("the node ended")?;
    Ok(())
}

async fn nodes_with_tasks(api: &mut Api) -> Result<BTreeSet<String>> {
    let tasks = api.get("/tasks").await?;
    let running =
        tasks.as_array().into_iter().flatten().filter(|task| task["Status"]["State"] == "running");
    Ok(running.filter_map(|task| task["NodeID"].as_str()).map(str::to_owned).collect())
}

async fn until_running(socket: &Path, name: &str, count: usize) -> Result<()> {
    let mut api = Api::connect(socket).await?;
    let started_at = Instant::now();
    loop {
        // On an overloaded machine the managers may be in an election.
        let services = api.get("/v1.41/services?status=true").await;
        let status = services.map(|services| {
            services.as_array().and_then(|s| {
                s.iter().find(|s| s["Spec"]["Name"] == name)?.get("ServiceStatus").cloned()
            })
        });
        if status.as_ref().is_ok_and(|status| {
            status.as_ref().is_some_and(|status| status["RunningTasks"] == count)
        }) {
            return Ok(());
        }
        ensure!(started_at.elapsed() < TIMEOUT, "not running: {status:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

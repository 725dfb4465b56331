//! Measures one run: the nodes join, a service is created, all its tasks are reported running, and the service is removed.

use super::HollowNodes;
use crate::{api::Api, managers::Managers, usage::ResourceUsage};
use anyhow::{Context, Result, ensure};
use http::Method;
use serde_json::{Value, json};
use std::{
    path::Path,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time limit for starting or removing all tasks.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long the CPU use of the idle cluster is measured.
const IDLE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct RunReport {
    pub nodes: usize,
    pub tasks: usize,
    /// Until every node had joined and opened its session.
    pub join_time: Duration,
    /// From the creation of the service until all tasks were reported running.
    pub running: Duration,
    /// From the removal of the service until no task was left.
    pub removal_time: Duration,
    /// The peak resident memory of the largest manager, in bytes.
    pub rss_max: u64,
    /// The CPU time of all managers while the tasks started.
    pub cpu: Duration,
    /// The CPU time of this process, which runs the nodes, while the tasks started.
    pub cpu_nodes: Duration,
    /// The cores that all managers together use in an idle cluster.
    pub cpu_idle: f64,
}

/// Runs `tasks` tasks on `nodes` hollow nodes with three managers. `progress` receives status lines.
pub async fn run(nodes: usize, tasks: usize, progress: impl Fn(&str)) -> Result<RunReport> {
    let managers = Managers::start(3).await?;
    let started_at = Instant::now();
    let hollow = HollowNodes::join(&managers, nodes).await?;
    let join_time = started_at.elapsed();
    progress(&format!("{nodes} nodes have sessions after {join_time:.1?}"));
    let leader = managers.leader().await?.socket();
    let service = json!({
        "Name": "hollow",
        "TaskTemplate": {"ContainerSpec": {"Image": "hollow"}},
        "Mode": {"Replicated": {"Replicas": tasks}},
    });
    let (cpu_before, own_before) = (cpu(&managers)?, ResourceUsage::of(std::process::id())?.cpu);
    let started_at = Instant::now();
    Api::connect(&leader).await?.post("/services/create", &service).await?;
    until(&leader, &progress, |running, _| running == tasks).await.context("not all tasks run")?;
    let running = started_at.elapsed();
    let (cpu_after, own_after) = (cpu(&managers)?, ResourceUsage::of(std::process::id())?.cpu);
    progress(&format!("{tasks} tasks run after {running:.1?}"));
    tokio::time::sleep(IDLE).await;
    let cpu_idle = (cpu(&managers)? - cpu_after).as_secs_f64() / IDLE.as_secs_f64();
    ensure!(hollow.open() == nodes, "{} of {nodes} nodes have a session", hollow.open());
    let started_at = Instant::now();
    Api::connect(&leader).await?.send(Method::DELETE, "/services/hollow", Vec::new()).await?;
    until_empty(&leader).await?;
    let removal_time = started_at.elapsed();
    progress(&format!("all tasks are removed after {removal_time:.1?}"));
    let rss = managers.members().iter().map(|m| Ok(ResourceUsage::of(m.pid())?.rss_max)).collect::<Result<Vec<_>>>()?;
    Ok(RunReport {
        nodes,
        tasks,
        join_time,
        running,
        removal_time,
        rss_max: rss.into_iter().max().unwrap_or(0),
        cpu: cpu_after - cpu_before,
        cpu_nodes: own_after - own_before,
        cpu_idle,
    })
}

fn cpu(managers: &Managers) -> Result<Duration> {
    managers.members().iter().map(|m| Ok(ResourceUsage::of(m.pid())?.cpu)).sum()
}

/// Waits until `done` accepts the numbers of running and desired tasks.
async fn until(socket: &Path, progress: &impl Fn(&str), done: impl Fn(usize, usize) -> bool) -> Result<()> {
    let mut api = Api::connect(socket).await?;
    let started_at = Instant::now();
    let mut reported_at = Instant::now();
    loop {
        let services = api.get("/v1.41/services?status=true").await?;
        let status = &services[0]["ServiceStatus"];
        let count = |name: &str| status[name].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(0);
        let (running, desired) = (count("RunningTasks"), count("DesiredTasks"));
        if done(running, desired) {
            return Ok(());
        }
        ensure!(started_at.elapsed() < TIMEOUT, "{running} of {desired} tasks run after {TIMEOUT:?}");
        if reported_at.elapsed() > Duration::from_secs(2) {
            progress(&format!("{running} tasks run after {:.1?}", started_at.elapsed()));
            reported_at = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn until_empty(socket: &Path) -> Result<()> {
    let mut api = Api::connect(socket).await?;
    let started_at = Instant::now();
    loop {
        let requested_at = Instant::now();
        let tasks = api.get("/tasks").await?;
        let left = tasks.as_array().map_or(0, Vec::len);
        if left == 0 {
            return Ok(());
        }
        ensure!(started_at.elapsed() < TIMEOUT, "{left} tasks are left, as {}", tasks.get(0).unwrap_or(&Value::Null));
        // Listing so many tasks loads the manager. The pause keeps that load out of the measurement.
        tokio::time::sleep(POLL_INTERVAL.max(requested_at.elapsed() * 10)).await;
    }
}

//! Measures one run: the nodes join, a service starts, its tasks are listed, a node changes, a
//! manager restarts, and the service is removed. A separate run measures nodes that go down.

use super::{HollowNodes, NodeKind};
use crate::{
    api::Api,
    managers::{Manager, Managers},
    usage::ResourceUsage,
};
use anyhow::{Context, Result, ensure};
use http::Method;
use serde::de::IgnoredAny;
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time limit for starting or removing all tasks.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long the CPU use of the idle cluster is measured.
const IDLE: Duration = Duration::from_secs(5);
/// Linux counts CPU time in hundredths of a second, so a single change is too small to measure.
const NODE_CHANGES: u32 = 1000;
/// Fewer than half of the smallest cluster.
const NODES_DOWN: u32 = 40;
/// The removal watches this many nodes. Listing the tasks of one costs the same in a cluster of any
/// size.
const SAMPLED_NODES: usize = 20;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scenario {
    pub nodes: usize,
    pub tasks: usize,
    pub kind: NodeKind,
}

#[derive(Debug, Clone)]
pub struct RunReport {
    pub scenario: Scenario,
    /// Until every node had joined and opened its session.
    pub join: Cost,
    /// From the creation of the service until all tasks were reported running.
    pub start: Cost,
    /// The CPU time of all managers after that, without their idle use. It includes a postponed
    /// snapshot.
    pub cpu_after_start: Duration,
    /// The CPU time of this process, which runs the nodes, while the tasks started.
    pub cpu_nodes: Duration,
    /// The peak resident memory of the largest manager until all tasks ran, in bytes.
    pub rss_running: u64,
    /// The same after one client has listed all tasks.
    pub rss_listed: u64,
    /// The cores that all managers together use in an idle cluster.
    pub cpu_idle: f64,
    /// The CPU time of all managers for one change of a node's availability, without their idle
    /// use.
    pub cpu_node_change: Duration,
    /// From the start of a killed follower until it served a read. The CPU time is that of the
    /// follower alone.
    pub restart: Cost,
    /// From the removal of the service until no task was left.
    pub removal: Cost,
}

/// The duration of a step, and the CPU time that the managers used in it.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    pub time: Duration,
    pub cpu: Duration,
}

/// Runs the tasks on hollow nodes with three managers from `bin_dir`. `progress` receives status
/// lines.
pub async fn run(bin_dir: &Path, scenario: Scenario, progress: impl Fn(&str)) -> Result<RunReport> {
    let Scenario { nodes, tasks, kind } = scenario;
    let mut managers = start_managers(bin_dir, kind).await?;
    let (hollow, join) = measure(&managers, HollowNodes::join(&managers, nodes, kind)).await?;
    progress(&format!("{nodes} nodes have sessions: {join:.1?}"));
    let leader = managers.leader().await?.socket();
    let own_before = ResourceUsage::of(std::process::id())?.cpu;
    let ((), start) = measure(&managers, start_service(&leader, tasks, &progress)).await?;
    let cpu_nodes = ResourceUsage::of(std::process::id())?.cpu - own_before;
    let rss_running = rss_max(&managers)?;
    progress(&format!("{tasks} tasks run: {start:.1?}, {rss_running} bytes"));

    let (cpu_idle, cpu_after_start) = measure_idle(&managers).await?;
    ensure!(hollow.open() == nodes, "{} of {nodes} nodes have a session", hollow.open());
    let ((), changes) = measure(&managers, change_node(&leader)).await?;
    let cpu_node_change = changes.cpu.saturating_sub(changes.time.mul_f64(cpu_idle)) / NODE_CHANGES;
    progress(&format!("a node changed {NODE_CHANGES} times: {changes:.1?}"));
    let (listed, listing) = measure(&managers, count_tasks(&leader, "/tasks")).await?;
    let rss_listed = rss_max(&managers)?;
    progress(&format!("{listed} tasks are listed: {listing:.1?}, {rss_listed} bytes"));

    let restart = restart_follower(&mut managers, &hollow).await?;
    progress(&format!("a follower has restarted: {restart:.1?}"));
    let ((), removal) = measure(&managers, remove_service(&leader, nodes)).await?;
    progress(&format!("all tasks are removed: {removal:.1?}"));
    Ok(RunReport {
        scenario,
        join,
        start,
        cpu_after_start,
        cpu_nodes,
        rss_running,
        rss_listed,
        cpu_idle,
        cpu_node_change,
        restart,
        removal,
    })
}

/// Returns the CPU time of all managers for one node that goes down, until its tasks run elsewhere,
/// without their idle use. The nodes leave the cluster, because a lost node is down only after
/// three seconds.
pub async fn measure_node_down(
    bin_dir: &Path,
    Scenario { nodes, tasks, kind }: Scenario,
) -> Result<Duration> {
    let managers = start_managers(bin_dir, kind).await?;
    let mut hollow = HollowNodes::join(&managers, nodes, kind).await?;
    let leader = managers.leader().await?;
    let socket = leader.socket();
    start_service(&socket, tasks, &|_| {}).await?;
    let (cpu_idle, _) = measure_idle(&managers).await?;
    let mut api = Api::connect(&socket).await?;
    let take_nodes_down = async {
        for _ in 0..NODES_DOWN {
            let hostname = hollow.leave_one(leader.addr()).await?;
            let started_at = Instant::now();
            let desired = format!(
                "/tasks?filters=%7B%22node%22%3A%5B%22{hostname}%22%5D%2C%22desired-state%22%3A%5B%22running%22%5D%7D"
            );
            loop {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                if count_tasks(&socket, &desired).await? == 0
                    && count_running(&mut api).await? == tasks as u64
                {
                    break;
                }
                ensure!(
                    started_at.elapsed() < TIMEOUT,
                    "the tasks of {hostname} do not run elsewhere after {TIMEOUT:?}"
                );
            }
        }
        Ok(())
    };
    let ((), cost) = measure(&managers, take_nodes_down).await?;
    Ok(cost.cpu.saturating_sub(cost.time.mul_f64(cpu_idle)) / NODES_DOWN)
}

/// What the leader uses with the autoscaler or with alerts.
#[derive(Debug, Clone, Copy)]
pub struct ReportCost {
    pub cores: f64,
    /// Before the feature was turned on.
    pub idle_cores: f64,
    pub log_entries: u64,
}

/// Measures for `period`, with a load that is at the target.
pub async fn measure_usage_reports(
    nodes: usize,
    tasks: usize,
    period: Duration,
) -> Result<ReportCost> {
    measure_feature(nodes, tasks, period, async |api| {
        let mut service = api.get("/services/hollow").await?;
        service["Spec"]["Labels"] =
            json!({"swarm.autoscale": format!("max={},cpu=0.06,warmup=0s", 2 * tasks)});
        api.post(
            &format!("/services/hollow/update?version={}", service["Version"]["Index"]),
            &service["Spec"],
        )
        .await?;
        let started_at = Instant::now();
        while api.get("/swarm/services/hollow/autoscale").await?["Metrics"][0]["Usage"].is_null() {
            ensure!(started_at.elapsed() < TIMEOUT, "the leader has no usage after {TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    })
    .await
}

/// Measures for `period`, with one channel. Nothing listens at its URL, so an alert would also
/// cause a log entry.
pub async fn measure_alerts(nodes: usize, tasks: usize, period: Duration) -> Result<ReportCost> {
    measure_feature(nodes, tasks, period, async |api| {
        api.post("/swarm/alerts/bench", &json!({"URL": "http://127.0.0.1:9/"})).await.map(drop)
    })
    .await
}

async fn measure_feature(
    nodes: usize,
    tasks: usize,
    period: Duration,
    turn_on: impl AsyncFnOnce(&mut Api) -> Result<()>,
) -> Result<ReportCost> {
    let managers = start_managers(&swarm_testkit::bin_dir()?, NodeKind::Full).await?;
    let mut hollow =
        HollowNodes::join(&managers, nodes - managers.members().len(), NodeKind::Full).await?;
    hollow.add_manager_nodes(&managers).await?;
    let leader = managers.leader().await?;
    let measure_cores = async |period: Duration| {
        let before = ResourceUsage::of(leader.pid())?.cpu;
        tokio::time::sleep(period).await;
        anyhow::Ok((ResourceUsage::of(leader.pid())?.cpu - before).div_duration_f64(period))
    };
    start_service(&leader.socket(), tasks, &|_| {}).await?;
    let idle_cores = measure_cores(IDLE).await?.min(measure_cores(IDLE).await?);
    let mut api = Api::connect(&leader.socket()).await?;
    turn_on(&mut api).await?;
    let first_index = write_marker(&leader.socket(), "before").await?;
    let cores = measure_cores(period).await?;
    let log_entries = write_marker(&leader.socket(), "after").await? - first_index - 1;
    for path in ["/nodes", "/services", "/tasks"].into_iter().filter(|_| log_entries > 0) {
        let objects = Api::connect(&leader.socket()).await?.get(path).await?;
        let changed = objects
            .as_array()
            .into_iter()
            .flatten()
            .filter(|object| object["Version"]["Index"].as_u64() > Some(first_index));
        changed
            .take(3)
            .for_each(|object| println!("A log entry has changed this one of {path}: {object}"));
    }
    ensure!(hollow.open() == nodes, "{} of {nodes} nodes have a session", hollow.open());
    Ok(ReportCost { cores, idle_cores, log_entries })
}

/// Returns the log index of a new config.
async fn write_marker(socket: &Path, name: &str) -> Result<u64> {
    let mut api = Api::connect(socket).await?;
    api.post("/configs/create", &json!({"Name": name, "Data": "AAAA"})).await?;
    api.get(&format!("/configs/{name}")).await?["Version"]["Index"]
        .as_u64()
        .context("the config has no version")
}

async fn start_managers(bin_dir: &Path, kind: NodeKind) -> Result<Managers> {
    let managers = Managers::start_build(bin_dir, 3).await?;
    // Real nodes have their own CPUs. These would miss their heartbeats while the managers are
    // busy.
    managers.members().iter().try_for_each(Manager::reset_priority)?;
    if kind == NodeKind::SessionOnly {
        // On a network, each node holds the addresses of all nodes. For 5,000 nodes in one process
        // that takes gigabytes.
        let (status, _) = Api::connect(&managers.leader().await?.socket())
            .await?
            .send(Method::DELETE, "/networks/ingress", Vec::new())
            .await?;
        ensure!(status.is_success(), "could not remove the ingress network: {status}");
    }
    Ok(managers)
}

/// Returns the cores that the idle managers use, and the CPU time that they need beyond that to
/// become idle.
async fn measure_idle(managers: &Managers) -> Result<(f64, Duration)> {
    let mut periods = [Duration::ZERO; 2];
    for used in &mut periods {
        let cpu_before = cpu(managers)?;
        tokio::time::sleep(IDLE).await;
        *used = cpu(managers)? - cpu_before;
    }
    let [first, second] = periods;
    Ok((first.min(second).as_secs_f64() / IDLE.as_secs_f64(), first.abs_diff(second)))
}

async fn measure<T>(
    managers: &Managers,
    step: impl Future<Output = Result<T>>,
) -> Result<(T, Cost)> {
    let started_at = Instant::now();
    let cpu_before = cpu(managers)?;
    let output = step.await?;
    Ok((output, Cost { time: started_at.elapsed(), cpu: cpu(managers)? - cpu_before }))
}

fn cpu(managers: &Managers) -> Result<Duration> {
    managers.members().iter().map(|m| Ok(ResourceUsage::of(m.pid())?.cpu)).sum()
}

fn rss_max(managers: &Managers) -> Result<u64> {
    managers
        .members()
        .iter()
        .try_fold(0, |largest, m| Ok(ResourceUsage::of(m.pid())?.rss_max.max(largest)))
}

/// Creates the service and waits until all its tasks are reported running.
async fn start_service(socket: &Path, tasks: usize, progress: &impl Fn(&str)) -> Result<()> {
    let mut api = Api::connect(socket).await?;
    let service = json!({
        "Name": "hollow",
        "TaskTemplate": {"ContainerSpec": {"Image": "hollow"}},
        "Mode": {"Replicated": {"Replicas": tasks}},
    });
    api.post("/services/create", &service).await?;
    let started_at = Instant::now();
    let mut reported_at = Instant::now();
    loop {
        let running = count_running(&mut api).await?;
        if running == tasks as u64 {
            return Ok(());
        }
        ensure!(started_at.elapsed() < TIMEOUT, "{running} of {tasks} tasks run after {TIMEOUT:?}");
        if reported_at.elapsed() > Duration::from_secs(2) {
            progress(&format!("{running} tasks run after {:.1?}", started_at.elapsed()));
            reported_at = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn count_running(api: &mut Api) -> Result<u64> {
    Ok(api.get("/v1.41/services?status=true").await?[0]["ServiceStatus"]["RunningTasks"]
        .as_u64()
        .unwrap_or(0))
}

/// Pauses and activates one node in turn. Its tasks stay where they are.
async fn change_node(socket: &Path) -> Result<()> {
    let mut api = Api::connect(socket).await?;
    let node = api.get("/nodes/hollow-0").await?;
    let path = format!("/nodes/{}", node["ID"].as_str().context("the node has no id")?);
    for availability in ["pause", "active"].into_iter().cycle().take(NODE_CHANGES as usize) {
        let node = api.get(&path).await?;
        let spec = json!({"Role": "worker", "Availability": availability});
        api.post(&format!("{path}/update?version={}", node["Version"]["Index"]), &spec).await?;
    }
    Ok(())
}

/// The nodes move to the other managers first, so that their handshakes stay out of the
/// measurement.
async fn restart_follower(managers: &mut Managers, hollow: &HollowNodes) -> Result<Cost> {
    let follower = managers.follower().await?;
    follower.kill()?;
    hollow.wait_for_sessions(Some(follower.addr())).await?;
    let started_at = Instant::now();
    follower.restart().await?;
    Api::connect(&follower.socket()).await?.get("/services").await?;
    let cost = Cost { time: started_at.elapsed(), cpu: ResourceUsage::of(follower.pid())?.cpu };
    follower.reset_priority()?;
    Ok(cost)
}

/// Removes the service and waits until no task is left.
async fn remove_service(socket: &Path, nodes: usize) -> Result<()> {
    Api::connect(socket).await?.send(Method::DELETE, "/services/hollow", Vec::new()).await?;
    let started_at = Instant::now();
    // Listing all tasks loads the manager, so that starts only when few are left.
    let of_node = |number| {
        (format!("/tasks?filters=%7B%22node%22%3A%5B%22hollow-{number}%22%5D%7D"), SAMPLE_INTERVAL)
    };
    for (path, interval) in
        (0..SAMPLED_NODES.min(nodes)).map(of_node).chain([("/tasks".to_owned(), POLL_INTERVAL)])
    {
        while let left @ 1.. = count_tasks(socket, &path).await? {
            ensure!(started_at.elapsed() < TIMEOUT, "{path} lists {left} tasks after {TIMEOUT:?}");
            tokio::time::sleep(interval).await;
        }
    }
    Ok(())
}

async fn count_tasks(socket: &Path, path: &str) -> Result<usize> {
    let (status, body) = Api::connect(socket).await?.send(Method::GET, path, Vec::new()).await?;
    ensure!(status.is_success(), "GET {path}: {status} {}", String::from_utf8_lossy(&body));
    Ok(serde_json::from_slice::<Vec<IgnoredAny>>(&body)?.len())
}

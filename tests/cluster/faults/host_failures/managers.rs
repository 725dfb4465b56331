//! Tests the failure of one or all of three managers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, Request, SLEEP, WEB_1, WEB_2};
use swarm_tests::services::{
    create, expect_fields, format_tasks, node_id_of, remove, service, update,
    wait_for_no_containers,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, create_service, service_spec, text_at, texts_at};

use super::{
    boot, expect_no_restarts, expect_no_task_on_node, task_containers_on, wait_for_new_tasks,
    wait_for_tasks_off_node,
};

/// Returns the host numbers of the leader and of the other two managers.
fn leader(cluster: &Cluster) -> Result<(u8, [u8; 2])> {
    let nodes = cluster.nodes()?;
    let leader = nodes.iter().find(|node| node["ManagerStatus"]["Leader"] == true);
    let leader = leader.with_context(|| format!("there is no leader: {nodes:?}"))?;
    match leader["Description"]["Hostname"].as_str() {
        Some("h1") => Ok((1, [2, 3])),
        Some("h2") => Ok((2, [1, 3])),
        Some("h3") => Ok((3, [1, 2])),
        other => Err(anyhow!("the leader is {other:?}")),
    }
}

/// Returns the names of all services on one manager.
fn services(cluster: &Cluster, number: u8) -> Result<BTreeSet<String>> {
    let list = cluster.api(number, &Request::get("/services"))?.json()?;
    let list = list.as_array().context("not a list")?;
    Ok(texts_at(list, "/Spec/Name"))
}

/// Creates services without tasks on alternating hosts until `stop` is set. Returns the
/// acknowledged names and the longest gap.
fn write(cluster: &Cluster, hosts: [u8; 2], stop: &AtomicBool) -> (Vec<String>, Duration) {
    let mut acknowledged = Vec::new();
    let mut gap = Duration::ZERO;
    let mut last = Instant::now();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("written-{number}");
        let host = hosts[number % hosts.len()];
        // An unacknowledged service may or may not exist.
        if create_service(cluster, host, &service_spec(&name, SLEEP, 0)).is_ok() {
            acknowledged.push(name);
            gap = gap.max(last.elapsed());
            last = Instant::now();
        }
    }
    (acknowledged, gap)
}

/// Kills the leader under write load. Returns the time until the next write succeeds.
fn kill_under_load(cluster: &Cluster, leader_host: u8, other: u8) -> Result<Duration> {
    let more_than = |count: usize| {
        cluster.until("more writes", LONG_TIMEOUT, || {
            let found = services(cluster, other)?.len();
            ensure!(found > count, "{found} services");
            Ok(found)
        })
    };
    more_than(10)?;
    let start = Instant::now();
    cluster.agent(leader_host).manager().context("no manager")?.kill()?;
    cluster.until("a write under the next leader", LONG_TIMEOUT, || {
        create_service(cluster, other, &service_spec("first-after", SLEEP, 0))
    })?;
    let next = start.elapsed();
    let now = services(cluster, other)?.len();
    more_than(now + 10)?;
    Ok(next)
}

pub(crate) fn leader_is_killed(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name runs --replicas 6 {SLEEP}"))?;
    cluster.wait_running("runs", 6, TIMEOUT)?;
    let before = task_containers_on(cluster, [1, 2, 3])?;
    let (leader_host, others) = leader(cluster)?;
    let stop = AtomicBool::new(false);
    let (written, next) = thread::scope(|scope| {
        let writer = scope.spawn(|| write(cluster, others, &stop));
        let next = kill_under_load(cluster, leader_host, others[0]);
        stop.store(true, Ordering::Relaxed);
        (writer.join(), next)
    });
    let (acknowledged, gap) = written.map_err(|_| anyhow!("the writer panicked"))?;
    let next = next?;
    let writes = acknowledged.len();
    println!(
        "the leader was killed: next write after {next:?}; {writes} writes, longest gap {gap:?}"
    );
    ensure!(next < TIMEOUT, "the next write took {next:?}");
    cluster.wait_ready(3, 0)?;
    for number in 1..=3 {
        let found = services(cluster, number)?;
        let lost: Vec<_> = acknowledged.iter().filter(|name| !found.contains(*name)).collect();
        ensure!(lost.is_empty(), "h{number} lost writes that were acknowledged: {lost:?}");
        ensure!(found.contains("first-after"), "h{number}: {found:?}");
    }
    // No container was restarted on any host, and the manager is back.
    cluster.wait_running("runs", 6, TIMEOUT)?;
    expect_no_restarts(cluster, &[1, 2, 3], &before)?;
    ensure!(cluster.tasks("runs")?.len() == 6, "{}", format_tasks(cluster, "runs")?);
    let managers = cluster.agents().iter().filter(|agent| agent.manager().is_some());
    ensure!(managers.count() == 3, "a manager was not started again");
    let names = services(cluster, leader_host)?;
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    remove(cluster, &names)
}

/// The next leader continues the update, still one slot at a time.
pub(crate) fn leader_is_killed_in_an_update(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name roll --replicas 6 {WEB_1}"))?;
    cluster.wait_running("roll", 6, TIMEOUT)?;
    let (leader_host, _) = leader(cluster)?;
    update(cluster, "roll", &format!("--image {WEB_2}"))?;
    let is_new = |task: &Value| task["Spec"]["ContainerSpec"]["Image"] == WEB_2;
    let has_new_tasks = |least: usize| {
        let containers = cluster.containers("roll")?.len();
        ensure!((5..=6).contains(&containers), "{containers} containers run");
        let tasks = cluster.running_tasks("roll")?;
        Ok::<_, anyhow::Error>(tasks.iter().filter(|task| is_new(task)).count() >= least)
    };
    let wait = |least: usize| {
        let start = Instant::now();
        // A wrong number of containers fails at once. API errors during the election are retried.
        while start.elapsed() < LONG_TIMEOUT {
            match has_new_tasks(least) {
                Ok(true) => return Ok(()),
                Err(error) if error.to_string().ends_with("containers run") => return Err(error),
                Ok(false) | Err(_) => {}
            }
        }
        Err(anyhow!("less than {least} new tasks: {}", format_tasks(cluster, "roll")?))
    };
    wait(2)?;
    cluster.agent(leader_host).manager().context("no manager")?.kill()?;
    wait(6)?;
    wait_for_new_tasks(cluster, "roll", 6, is_new)?;
    cluster.until("the end of the update", LONG_TIMEOUT, || {
        expect_fields(&service(cluster, "roll")?, &json!({"/UpdateStatus/State": "completed"}))
    })?;
    let tasks = cluster.tasks("roll")?.len();
    ensure!(tasks == 12, "some were replaced twice: {}", format_tasks(cluster, "roll")?);
    cluster.wait_ready(3, 0)?;
    remove(cluster, &["roll"])
}

pub(crate) fn host_is_killed(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name three --replicas 6 {SLEEP}"))?;
    cluster.wait_running("three", 6, TIMEOUT)?;
    let (leader_host, others) = leader(cluster)?;
    let node = node_id_of(cluster, leader_host)?;
    let before = task_containers_on(cluster, others)?;
    let start = Instant::now();
    cluster.host(leader_host).kill_all()?;
    let created = cluster.until("a write without the dead manager", LONG_TIMEOUT, || {
        create_service(cluster, others[1], &service_spec("two-of-three", SLEEP, 2))
    })?;
    println!("the leader's host was killed: next write after {:?}", start.elapsed());
    let took = wait_for_tasks_off_node(cluster, "three", 6, &node, start)?;
    println!("its tasks run elsewhere after {took:?}");
    cluster.wait_running("two-of-three", 2, TIMEOUT)?;
    expect_no_restarts(cluster, &others, &before)?;
    for number in others {
        ensure!(services(cluster, number)?.contains("two-of-three"));
    }
    cluster.until("the dead manager reported as unreachable", LONG_TIMEOUT, || {
        let expected = json!({
            "/Status/State": "down",
            "/ManagerStatus/Reachability": "unreachable",
        });
        let node = cluster.node(leader_host)?;
        ensure!(node["ManagerStatus"]["Leader"] != true);
        expect_fields(&node, &expected)
    })?;

    boot(cluster, leader_host)?;
    cluster.wait_ready(3, 0)?;
    let path = format!("/services/{created}");
    let back = cluster.api(leader_host, &Request::get(&path))?.json()?;
    expect_fields(
        &back,
        &json!({"/Spec/Name": "two-of-three", "/Spec/Mode/Replicated/Replicas": 2}),
    )?;
    expect_no_task_on_node(cluster, "three", 6, &node)?;
    let removed =
        cluster.swarm(leader_host, &["service", "rm", "--detach", "three", "two-of-three"])?;
    removed.ok()?;
    wait_for_no_containers(cluster, &["three", "two-of-three"], TIMEOUT)
}

/// Acknowledged writes survive on disk, and the containers are recreated.
pub(crate) fn all_hosts_lose_power(cluster: &Cluster) -> Result<()> {
    let id = create(cluster, &format!("--name dark --replicas 6 --restart-delay 1s {SLEEP}"))?;
    create(cluster, &format!("--name each --mode global --restart-delay 1s {SLEEP}"))?;
    cluster.wait_running("dark", 6, TIMEOUT)?;
    cluster.wait_running("each", 3, TIMEOUT)?;
    let nodes = texts_at(&cluster.nodes()?, "/ID");
    let last = create_service(cluster, 2, &service_spec("last", SLEEP, 1))?;
    for number in 1..=3 {
        cluster.host(number).power_off()?;
    }
    let start = Instant::now();
    for number in 1..=3 {
        boot(cluster, number)?;
    }
    cluster.wait_ready(3, 0)?;
    println!("after power off, all hosts are ready {:?} after the first boot", start.elapsed());
    ensure!(texts_at(&cluster.nodes()?, "/ID") == nodes);
    cluster.wait_running("dark", 6, LONG_TIMEOUT)?;
    cluster.wait_running("each", 3, LONG_TIMEOUT)?;
    cluster.wait_running("last", 1, LONG_TIMEOUT)?;
    println!("and all tasks run {:?} after it", start.elapsed());
    ensure!(text_at(&service(cluster, "dark")?, "/ID") == Some(id));
    ensure!(text_at(&service(cluster, "last")?, "/ID") == Some(last));
    remove(cluster, &["dark", "each", "last"])
}

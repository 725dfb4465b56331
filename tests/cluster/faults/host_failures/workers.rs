//! Tests workers that die, are partitioned and return.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, SLEEP, WEB_1, WEB_2};
use swarm_tests::services::{
    all_containers, create, expect_fields, expect_lines, node_id_of, remove, service, swarm_stdout,
    tasks_per_host, update, wait_for_no_containers,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, task_containers};

use super::{
    boot, expect_no_restarts, expect_no_task_on_node, task_containers_on, wait_for_cleanup,
    wait_for_new_tasks, wait_for_node_state, wait_for_tasks_off_node,
};

/// A partitioned worker keeps its containers, and catches up when it reconnects.
pub(crate) fn partitioned(cluster: &Cluster) -> Result<()> {
    let node = node_id_of(cluster, 3)?;
    create(cluster, &format!("--name work --replicas 6 {SLEEP}"))?;
    create(cluster, &format!("--name ends --mode global {SLEEP}"))?;
    create(cluster, &format!("--name stays --mode global {SLEEP}"))?;
    for (name, count) in [("work", 6), ("ends", 3), ("stays", 3)] {
        cluster.wait_running(name, count, TIMEOUT)?;
    }
    let there = task_containers(cluster.host(3))?;
    ensure!(there.len() == 4, "{there:?}");
    let start = Instant::now();
    cluster.host(3).disconnect()?;
    let took = wait_for_tasks_off_node(cluster, "work", 6, &node, start)?;
    println!("tasks of a partitioned host run elsewhere after {took:?}");
    swarm_stdout(cluster, "service rm --detach ends")?;
    ensure!(task_containers(cluster.host(3))? == there);

    let start = Instant::now();
    cluster.host(3).reconnect()?;
    wait_for_node_state(cluster, 3, "ready")?;
    println!("the reconnected host is ready after {:?}", start.elapsed());
    wait_for_no_containers(cluster, &["ends"], TIMEOUT)?;
    expect_no_task_on_node(cluster, "work", 6, &node)?;
    cluster.wait_running("stays", 3, TIMEOUT)?;
    println!("it runs the desired tasks after {:?}", start.elapsed());
    // Nothing has replaced the container from before the partition.
    let stays = all_containers(cluster, 3, "stays")?;
    ensure!(stays.len() == 1, "{stays:?}");
    remove(cluster, &["work", "stays"])?;
    wait_for_cleanup(cluster, 3, &["work", "stays", "ends"])
}

pub(crate) fn killed(cluster: &Cluster) -> Result<()> {
    let node = node_id_of(cluster, 3)?;
    create(cluster, &format!("--name moves --replicas 6 {SLEEP}"))?;
    create(cluster, &format!("--name each --mode global {SLEEP}"))?;
    cluster.wait_running("moves", 6, TIMEOUT)?;
    cluster.wait_running("each", 3, TIMEOUT)?;
    let others = task_containers_on(cluster, [1, 2])?;
    let start = Instant::now();
    cluster.host(3).kill_all()?;
    let took = wait_for_tasks_off_node(cluster, "moves", 6, &node, start)?;
    println!("tasks of a killed host run elsewhere after {took:?}");
    expect_no_restarts(cluster, &[1, 2], &others)?;
    let ls = "node ls --format {{.Status}} --filter name=h3";
    expect_lines(cluster, ls, &["Down"])?;

    let start = Instant::now();
    boot(cluster, 3)?;
    wait_for_node_state(cluster, 3, "ready")?;
    println!("the rebooted host is ready after {:?}", start.elapsed());
    cluster.wait_running("each", 3, TIMEOUT)?;
    ensure!(tasks_per_host(cluster, "each")?.len() == 3);
    expect_no_task_on_node(cluster, "moves", 6, &node)?;
    remove(cluster, &["moves", "each"])?;
    wait_for_cleanup(cluster, 3, &["moves", "each"])
}

/// A host that boots removes the containers of a service that was removed while it was off.
pub(crate) fn without_power(cluster: &Cluster) -> Result<()> {
    let node = node_id_of(cluster, 2)?;
    let line = format!("--name power --replicas 4 --constraint node.role==worker {SLEEP}");
    create(cluster, &line)?;
    cluster.wait_running("power", 4, TIMEOUT)?;
    ensure!(tasks_per_host(cluster, "power")?.get("h2") == Some(&2));
    let start = Instant::now();
    cluster.host(2).power_off()?;
    let took = wait_for_tasks_off_node(cluster, "power", 4, &node, start)?;
    println!("tasks of a host without power run elsewhere after {took:?}");
    cluster.swarm(1, &["service", "rm", "power"])?.fails_with("their node is down: power.")?;
    boot(cluster, 2)?;
    wait_for_node_state(cluster, 2, "ready")?;
    wait_for_cleanup(cluster, 2, &["power"])
}

/// The update continues without the host.
pub(crate) fn killed_in_an_update(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name roll --replicas 6 {WEB_1}"))?;
    cluster.wait_running("roll", 6, TIMEOUT)?;
    update(cluster, "roll", &format!("--image {WEB_2}"))?;
    let is_new = |task: &Value| task["Spec"]["ContainerSpec"]["Image"] == WEB_2;
    cluster.until("the middle of the update", TIMEOUT, || {
        let new = cluster.running_tasks("roll")?.iter().filter(|task| is_new(task)).count();
        ensure!(new >= 2, "{new} are new");
        Ok(())
    })?;
    cluster.host(3).kill_all()?;
    wait_for_new_tasks(cluster, "roll", 6, is_new)?;
    cluster.until("the end of the update", LONG_TIMEOUT, || {
        expect_fields(&service(cluster, "roll")?, &json!({"/UpdateStatus/State": "completed"}))
    })?;
    boot(cluster, 3)?;
    wait_for_node_state(cluster, 3, "ready")?;
    cluster.wait_running("roll", 6, TIMEOUT)?;
    remove(cluster, &["roll"])?;
    wait_for_cleanup(cluster, 3, &["roll"])
}

//! Tests task placement, the reasons for pending tasks, and the task history limit.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{
    all_containers, create, expect_failure, expect_fields, expect_lines, format_tasks, node_id_of,
    remove, service, swarm_stdout, tasks_per_host, update, wait_for_container,
    wait_for_no_containers, wait_for_pending, wait_for_replacement,
};

use super::expect_tasks_per_host;

pub(crate) fn tasks_are_spread(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name wide --replicas 6 {SLEEP}"))?;
    cluster.wait_running("wide", 6, TIMEOUT)?;
    expect_tasks_per_host(cluster, "wide", &[("h1", 2), ("h2", 2), ("h3", 2)])?;
    remove(cluster, &["wide"])
}

pub(crate) fn constraints(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node update --label-add zone=east h2")?;
    swarm_stdout(cluster, "node update --label-add zone=west h3")?;
    let h3 = node_id_of(cluster, 3)?;
    let address = cluster.host(2).ip();
    let mut services = Vec::new();
    for (constraints, hosts) in [
        (&["node.hostname==h2"][..], &["h2"][..]),
        (&["node.hostname != H2", "node.role==worker"], &["h3"]),
        (&["node.role==manager"], &["h1"]),
        (&["node.labels.zone==west"], &["h3"]),
        (&["node.labels.zone!=west"], &["h1", "h2"]),
        (&["node.labels.zone==east", "node.platform.os==linux"], &["h2"]),
        (&[&format!("node.id=={h3}")], &["h3"]),
        (&[&format!("node.ip=={address}")], &["h2"]),
        (&[&format!("node.ip!={address}/32"), "node.role==worker"], &["h3"]),
    ] {
        let name = format!("placed-{}", services.len());
        let flags: String =
            constraints.iter().map(|text| format!("--constraint '{text}' ")).collect();
        create(cluster, &format!("--name {name} --replicas 2 {flags} {SLEEP}"))?;
        cluster.wait_running(&name, 2, TIMEOUT)?;
        let found = tasks_per_host(cluster, &name)?;
        ensure!(found.keys().eq(hosts), "{constraints:?} gives {found:?}, not {hosts:?}");
        services.push(name);
    }
    let names: Vec<_> = services.iter().map(String::as_str).collect();
    remove(cluster, &names)?;
    swarm_stdout(cluster, "node update --label-rm zone h2")?;
    swarm_stdout(cluster, "node update --label-rm zone h3")?;
    Ok(())
}

/// Removing a label evicts the tasks that need it. Their replacements stay pending, with the
/// reason, until a node matches.
pub(crate) fn labels_that_change(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node update --label-add disk=ssd h3")?;
    create(cluster, &format!("--name follows --constraint node.labels.disk==ssd {SLEEP}"))?;
    let before = wait_for_container(cluster, "follows")?;
    ensure!(before.host == 3);
    swarm_stdout(cluster, "node update --label-rm disk h3")?;
    let reason = "no suitable node (scheduling constraints not satisfied on 3 nodes)";
    wait_for_pending(cluster, "follows", 1, reason)?;
    let table = swarm_stdout(cluster, "service ps --no-trunc follows")?;
    ensure!(table.contains(&format!("\"{reason}\"")), "{table}");
    let table = swarm_stdout(cluster, "service ps follows")?;
    ensure!(table.contains("\"no suitable node (scheduling …\""), "{table}");
    wait_for_no_containers(cluster, &["follows"], TIMEOUT)?;
    let tasks = cluster.tasks("follows")?;
    let old = tasks.iter().find(|task| task["ID"] == before.task["ID"]);
    let expected = serde_json::json!({
        "/Status/State": "rejected",
        "/Status/Message": "task rejected by constraint enforcer",
        "/Status/Err": "assigned node no longer meets constraints",
    });
    expect_fields(old.context("the old task is gone")?, &expected)?;
    swarm_stdout(cluster, "node update --label-add disk=ssd h2")?;
    ensure!(wait_for_container(cluster, "follows")?.host == 2);
    swarm_stdout(cluster, "node update --label-rm disk h2")?;
    remove(cluster, &["follows"])
}

pub(crate) fn refused_constraints(cluster: &Cluster) -> Result<()> {
    for (constraint, reason) in [
        ("node.hostnam==h2", "key 'node.hostnam' is unknown"),
        ("zone==east", "key 'zone' is unknown"),
        ("node.hostname=h2", "constraint expected one operator from ==, !="),
        ("no de==h2", "key 'no de' is invalid"),
        ("node.hostname==", "value '' is invalid"),
        ("node.ip==nowhere", "value 'nowhere' is invalid"),
    ] {
        let line = format!(
            "service create --detach --no-resolve-image --name bad --constraint '{constraint}' {SLEEP}"
        );
        expect_failure(cluster, &line, 1, reason)?;
    }
    create(cluster, &format!("--name good --replicas 0 {SLEEP}"))?;
    let before = service(cluster, "good")?;
    let line = "service update --detach --constraint-add nod.role==worker good";
    expect_failure(cluster, line, 1, "key 'nod.role' is unknown")?;
    ensure!(service(cluster, "good")? == before);
    remove(cluster, &["good"])
}

pub(crate) fn maximum_for_each_node(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name few --replicas 4 --replicas-max-per-node 1 {SLEEP}"))?;
    cluster.wait_running("few", 3, TIMEOUT)?;
    let reason = "no suitable node (max replicas per node limit exceed)";
    wait_for_pending(cluster, "few", 1, reason)?;
    expect_tasks_per_host(cluster, "few", &[("h1", 1), ("h2", 1), ("h3", 1)])?;
    let ls = "service ls --format {{.Replicas}} --filter name=few";
    expect_lines(cluster, ls, &["3/4 (max 1 per node)"])?;
    update(cluster, "few", "--replicas-max-per-node 2")?;
    cluster.wait_running("few", 4, TIMEOUT)?;
    remove(cluster, &["few"])
}

/// Each label value gets the same number of tasks, however many nodes have it.
pub(crate) fn preferences(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node update --label-add zone=a h1")?;
    swarm_stdout(cluster, "node update --label-add zone=a h2")?;
    swarm_stdout(cluster, "node update --label-add zone=b h3")?;
    let pref = "--placement-pref spread=node.labels.zone";
    create(cluster, &format!("--name zones --replicas 4 {pref} {SLEEP}"))?;
    cluster.wait_running("zones", 4, TIMEOUT)?;
    expect_tasks_per_host(cluster, "zones", &[("h1", 1), ("h2", 1), ("h3", 2)])?;
    for node in ["h1", "h2", "h3"] {
        swarm_stdout(cluster, &format!("node update --label-rm zone {node}"))?;
    }
    remove(cluster, &["zones"])
}

pub(crate) fn reservations(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(2)?;
    let resources = &node["Description"]["Resources"];
    let memory = resources["MemoryBytes"].as_u64().context("no memory")?;
    let cpus = resources["NanoCPUs"].as_u64().context("no CPUs")? / 1_000_000_000;
    let most = memory / 10 * 6;
    create(cluster, &format!("--name big --replicas 3 --reserve-memory {most} {SLEEP}"))?;
    cluster.wait_running("big", 3, TIMEOUT)?;
    expect_tasks_per_host(cluster, "big", &[("h1", 1), ("h2", 1), ("h3", 1)])?;
    let reason = "no suitable node (insufficient resources on 3 nodes)";
    create(cluster, &format!("--name next --reserve-memory {most} {SLEEP}"))?;
    wait_for_pending(cluster, "next", 1, reason)?;
    create(cluster, &format!("--name never --reserve-cpu {} {SLEEP}", cpus + 1))?;
    wait_for_pending(cluster, "never", 1, reason)?;
    // Only reservations count, not limits.
    let line = format!("--name light --limit-cpu {cpus} --limit-memory {most} {SLEEP}");
    create(cluster, &line)?;
    cluster.wait_running("light", 1, TIMEOUT)?;
    // The pending task gets the resources that another task releases.
    swarm_stdout(cluster, "service scale --detach big=2")?;
    cluster.wait_running("next", 1, TIMEOUT)?;
    cluster.wait_running("big", 2, TIMEOUT)?;
    let of = |name| {
        Ok::<_, anyhow::Error>(BTreeSet::from_iter(tasks_per_host(cluster, name)?.into_keys()))
    };
    ensure!(of("big")?.is_disjoint(&of("next")?));
    remove(cluster, &["big", "next", "never", "light"])
}

pub(crate) fn history(cluster: &Cluster) -> Result<()> {
    const LIMIT: usize = 2;
    let line = format!("update --task-history-limit {LIMIT}");
    expect_lines(cluster, &line, &["Swarm updated."])?;
    create(cluster, &format!("--name old {SLEEP}"))?;
    let mut now = wait_for_container(cluster, "old")?;
    for _ in 0..4 {
        update(cluster, "old", "--force")?;
        now = wait_for_replacement(cluster, "old", &now)?;
    }
    // The limit includes the running task.
    cluster.until("as many tasks as the limit", TIMEOUT, || {
        let tasks = cluster.tasks("old")?.len();
        ensure!(tasks == LIMIT, "{}", format_tasks(cluster, "old")?);
        // The containers of pruned tasks are removed too.
        let mut containers = 0;
        for host in cluster.testbed().hosts() {
            containers += all_containers(cluster, host.number(), "old")?.len();
        }
        ensure!(containers == LIMIT, "{containers} containers are left");
        Ok(())
    })?;
    let tasks = cluster.tasks("old")?;
    let kept = tasks.iter().any(|task| task["ID"] == now.task["ID"]);
    ensure!(kept, "the newest task was pruned: {}", format_tasks(cluster, "old")?);
    remove(cluster, &["old"])
}

//! A service with one replica keeps its data without a label, whichever client drains its node.

use super::{constrain, deploy_database, expect_rows, idle_service};
use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, Request};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{
    create, format_tasks, remove, service, swarm_stdout, tasks_per_host, wait_for_container,
    wait_for_no_containers,
};

const DATABASE: &str = "plain_db";
/// It never writes its volume.
const IDLE: &str = "plain-idle";
/// Its six replicas fill a volume with one name.
const CACHED: &str = "plain-cached";

pub(super) fn only_data_holds_a_task(cluster: &Cluster) -> Result<()> {
    let on_worker = constrain(idle_service(), "node.role==worker");
    let (stack, db) = deploy_database(cluster, "plain", &on_worker)?;
    // Host 2 is the only active worker, so it gets all tasks.
    while_drained_by_docker(cluster, &stack, 3, || start_services_without_data(cluster))?;

    expect_refused_drain(cluster, &stack, 2)?;
    expect_refused_scaling(cluster, &stack, DATABASE)?;
    ensure!(wait_for_container(cluster, DATABASE)?.id()? == db.id()?, "a refusal has stopped it");

    while_drained_by_docker(cluster, &stack, 2, || {
        wait_for_tasks_on(cluster, IDLE, 1, "h3")?;
        wait_for_tasks_on(cluster, CACHED, 6, "h3")?;
        wait_until_held(cluster, DATABASE, "plain_data")?;
        wait_for_no_containers(cluster, &[DATABASE], TIMEOUT)
    })?;

    expect_rows(cluster, &wait_for_container(cluster, DATABASE)?, 2, "first")?;
    remove(cluster, &[IDLE, CACHED])
}

fn start_services_without_data(cluster: &Cluster) -> Result<()> {
    let flags = "--constraint node.role==worker --stop-signal KILL --restart-delay 100ms \
                 --update-parallelism 0 --update-monitor 100ms";
    let idle = format!("--name {IDLE} --mount src=plain-unused,dst=/data");
    let cached = format!("--name {CACHED} --replicas 6 --mount src=plain-cache,dst=/cache");
    let fill_cache = "sh -c 'touch /cache/page; exec sleep infinity'";

    create(cluster, &format!("{idle} {flags} {BUSYBOX} sleep infinity"))?;
    create(cluster, &format!("{cached} {flags} {BUSYBOX} {fill_cache}"))?;

    wait_for_tasks_on(cluster, IDLE, 1, "h2")?;
    wait_for_tasks_on(cluster, CACHED, 6, "h2")
}

fn wait_for_tasks_on(cluster: &Cluster, name: &str, count: usize, host: &str) -> Result<()> {
    cluster.until(&format!("{count} tasks of {name} on {host}"), TIMEOUT, || {
        let counts = tasks_per_host(cluster, name)?;
        ensure!(counts.get(host) == Some(&count), "{}", format_tasks(cluster, name)?);
        Ok(())
    })
}

/// Activates the node also after a failure.
pub(super) fn while_drained_by_docker(
    cluster: &Cluster,
    stack: &TestStack<'_>,
    host: u8,
    action: impl FnOnce() -> Result<()>,
) -> Result<()> {
    stack.docker(&format!("node update --availability drain h{host}"))?.ok()?;

    let result = action();

    activate(cluster, host)?;
    result
}

pub(super) fn activate(cluster: &Cluster, host: u8) -> Result<()> {
    swarm_stdout(cluster, &format!("node update --availability active h{host}")).map(drop)
}

pub(super) fn expect_refused_drain(
    cluster: &Cluster,
    stack: &TestStack<'_>,
    host: u8,
) -> Result<()> {
    wait_for_reported_data(cluster, host)?;

    let drain = stack.swarm(&format!("node drain h{host}"))?;
    let node = cluster.node(host)?;

    // The other checks need the node, also if this one fails.
    activate(cluster, host)?;

    ensure!(node["Spec"]["Availability"] == "active", "the node is drained: {drain}");
    expect_exit(&drain, 1, &["--move-volumes", "--leave-data"])
}

/// Until the node has reported files, the refusal of a drain advises no move.
fn wait_for_reported_data(cluster: &Cluster, host: u8) -> Result<()> {
    let request = Request::get("/swarm/volume-uses").query("node", &format!("h{host}"));

    cluster.until(&format!("a report of the data on h{host}"), TIMEOUT, || {
        let uses = cluster.query(&request)?;
        let mut listed = uses.as_array().into_iter().flatten();

        let is_reported = listed.any(|used| used["Sticky"] == true && used["Unchecked"] != true);
        ensure!(is_reported, "{uses}");
        Ok(())
    })
}

pub(super) fn expect_refused_scaling(
    cluster: &Cluster,
    stack: &TestStack<'_>,
    name: &str,
) -> Result<()> {
    let scaling = stack.docker(&format!("service scale --detach {name}=4"))?;

    expect_exit(&scaling, 1, &["swarm.volume."])?;
    let mode = &service(cluster, name)?["Spec"]["Mode"];
    ensure!(mode["Replicated"]["Replicas"] == 1, "the refusal has stored {mode}");
    Ok(())
}

/// Waits until a task has no node, and names the volume as the reason.
pub(super) fn wait_until_held(cluster: &Cluster, name: &str, volume: &str) -> Result<()> {
    cluster.until(&format!("a task of {name} that waits for {volume}"), TIMEOUT, || {
        let tasks = cluster.tasks(name)?;
        let pending = tasks.iter().filter(|task| task["Status"]["State"] == "pending");
        let mut reasons = pending.filter_map(|task| task["Status"]["Err"].as_str());

        let is_held = reasons.any(|reason| reason.contains(volume));
        ensure!(is_held, "{}", format_tasks(cluster, name)?);
        Ok(())
    })
}

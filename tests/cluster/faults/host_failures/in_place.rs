//! Tests that the worker starts the same container again.

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, Request, WEB_1};
use swarm_tests::services::{
    TaskContainer, create, remove, swarm_stdout, update, wait_for_container,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::while_frozen;

const ON_WORKER: &str = "--constraint node.hostname==h2";

pub(crate) fn container_returns(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "secret create kept /etc/passwd")?;
    let flags = "--network back --secret kept --publish 8091:8080";
    create(cluster, &format!("--name kept {flags} {ON_WORKER} {WEB_1}"))?;
    let before = wait_for_container(cluster, "kept")?;
    update(cluster, "kept", "--label-add swarm.restart=in-place")?;
    before.exec(cluster, &["touch", "/dashboard"])?;

    crash(cluster, &before)?;
    wait_for_restarts(cluster, "kept", 1)?;
    wait_for_response(cluster, 8091)?;
    cluster.host(2).power_off()?;
    cluster.host(2).power_on_without_dockerd()?;
    cluster.agent(2).start_again()?;
    cluster.host(2).start_dockerd()?;

    wait_for_restarts(cluster, "kept", 2)?;
    wait_for_response(cluster, 8091)?;
    before.exec(cluster, &["cat", "/dashboard", "/run/secrets/kept"])?;
    before.exec(cluster, &["wget", "-qO-", "http://kept:8080/"])?;

    let container = before.container["Id"].as_str().context("the container has no id")?;
    cluster.host(2).docker(&["rm", "--force", container])?.ok()?;
    cluster.until("the report of the lost files", TIMEOUT, || {
        let findings = cluster.swarm(1, &["doctor"])?;
        ensure!(findings.stdout.contains("kept has lost the files"), "{findings}");
        Ok(())
    })?;
    remove(cluster, &["kept"])
}

/// The frozen manager leaves the session open, like a partition that the node has not noticed.
pub(crate) fn crash_without_manager(cluster: &Cluster) -> Result<()> {
    let flags = "--publish 8092:8080 --mount source=healed,target=/data";
    create(cluster, &format!("--name healed {flags} --constraint node.role==worker {WEB_1}"))?;
    let flags = "--publish 8093:8080 --label swarm.restart=in-place --restart-delay 10s";
    create(cluster, &format!("--name late {flags} {ON_WORKER} {WEB_1}"))?;
    let before = wait_for_container(cluster, "healed")?;
    before.exec(cluster, &["touch", "/data/row"])?;
    wait_for_checked_volume(cluster, "healed")?;
    wait_for_response(cluster, 8092)?;
    wait_for_response(cluster, 8093)?;

    // The manager still takes this task out of service.
    crash(cluster, &wait_for_container(cluster, "late")?)?;
    wait_for_status(cluster, "late", "starting", 1)?;
    while_frozen(cluster, 1, "swarm-manager", || {
        crash(cluster, &before)?;
        wait_for_response(cluster, 8092)?;
        wait_for_response(cluster, 8093)
    })?;

    wait_for_restarts(cluster, "healed", 1)?;
    remove(cluster, &["healed", "late"])
}

/// Until the node has reported the volume, it may be a share, whose writer restarts only with a manager.
fn wait_for_checked_volume(cluster: &Cluster, volume: &str) -> Result<()> {
    let request = Request::get("/swarm/volume-uses").query("node", "h2");

    cluster.until("the report of the volume", TIMEOUT, || {
        let uses = cluster.query(&request)?;
        let mut listed = uses.as_array().into_iter().flatten();

        ensure!(listed.any(|used| used["Volume"] == volume && used["Unchecked"] != true), "{uses}");
        Ok(())
    })
}

fn crash(cluster: &Cluster, task: &TaskContainer) -> Result<()> {
    let pid = &task.container["State"]["Pid"];
    let host = cluster.host(task.host);
    host.sh(&format!("kill -KILL {pid}"))?.ok()?;
    cluster.until("the exit", TIMEOUT, || host.sh(&format!("! kill -0 {pid}"))?.ok().map(drop))
}

fn wait_for_restarts(cluster: &Cluster, service: &str, count: u64) -> Result<()> {
    wait_for_status(cluster, service, "running", count)
}

fn wait_for_status(cluster: &Cluster, service: &str, state: &str, count: u64) -> Result<()> {
    cluster.until(&format!("{count} restarts of {service}"), LONG_TIMEOUT, || {
        let tasks = cluster.tasks(service)?;
        ensure!(tasks.len() == 1, "{tasks:?}");
        let status = &tasks[0]["Status"];
        ensure!(status["State"] == state && status["Restarts"]["Count"] == count, "{status}");
        Ok(())
    })
}

/// The request enters at the other host.
fn wait_for_response(cluster: &Cluster, port: u16) -> Result<()> {
    cluster.until("a response", TIMEOUT, || {
        cluster.testbed().http_get_from_outside((cluster.host(1).ip(), port), "/")?.ok().map(drop)
    })
}

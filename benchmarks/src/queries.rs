//! Queries that work on both our swarm and Docker Swarm.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_testkit::{Cluster, Request, Response, until};

/// Whether the node behind `api` reports itself as the leader.
pub(crate) fn is_leader(api: impl Fn(&Request) -> Result<Response>) -> Result<bool> {
    let id = api(&Request::get("/info"))?.json()?["Swarm"]["NodeID"].clone();
    let nodes = api(&Request::get("/nodes"))?.json()?;
    Ok(nodes.as_array().is_some_and(|nodes| {
        nodes.iter().any(|node| node["ID"] == id && node["ManagerStatus"]["Leader"] == true)
    }))
}

/// Waits until one of the first `managers` hosts leads, and returns its number.
pub(crate) fn find_leader(
    managers: u8,
    timeout: Duration,
    api: impl Fn(u8, &Request) -> Result<Response>,
) -> Result<u8> {
    until("a leader", timeout, || {
        (1..=managers)
            .find(|number| is_leader(|request| api(*number, request)).unwrap_or(false))
            .context("no manager leads")
    })
}

/// Returns the node id of each task of the service `bench` whose observed and desired states are
/// running.
pub(crate) fn running_task_nodes(api: impl Fn(&Request) -> Result<Response>) -> Result<Vec<Value>> {
    let filters = json!({"service": ["bench"], "desired-state": ["running"]}).to_string();
    let tasks = api(&Request::get("/tasks").query("filters", &filters))?.json()?;
    let tasks = tasks.as_array().context("the response is not a list")?;
    Ok(tasks
        .iter()
        .filter(|task| task["Status"]["State"] == "running")
        .map(|task| task["NodeID"].clone())
        .collect())
}

/// Waits until exactly `count` tasks of the service `bench` run.
pub(crate) fn wait_for_tasks(
    api: impl Fn(&Request) -> Result<Response>,
    count: usize,
    timeout: Duration,
) -> Result<()> {
    until("all tasks running", timeout, || {
        let running = running_task_nodes(&api)?.len();
        ensure!(running == count, "{running} of {count} tasks run");
        Ok(())
    })
}

pub(crate) fn wait_for_no_containers(cluster: &Cluster, timeout: Duration) -> Result<()> {
    until("the containers to be gone", timeout, || {
        for host in cluster.testbed().hosts() {
            let left = host.docker_api(&Request::get("/containers/json?all=1"))?.json()?;
            ensure!(left.as_array().is_some_and(Vec::is_empty), "{} has {left}", host.hostname());
        }
        Ok(())
    })
}

pub(crate) fn node_id(api: impl Fn(&Request) -> Result<Response>, hostname: &str) -> Result<Value> {
    let nodes = api(&Request::get("/nodes"))?.json()?;
    let found =
        nodes.as_array().and_then(|n| n.iter().find(|n| n["Description"]["Hostname"] == hostname));
    Ok(found.context("the host is not a node")?["ID"].clone())
}

//! Kills the leader during an update and during a rollback.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{Cluster, WEB_1, WEB_2};
use swarm_tests::services::{create, remove};
use swarm_tests::{LATER, SOON, text_at};

use super::{ends, images, on};

const REPLICAS: usize = 6;

pub(crate) fn killed(cluster: &Cluster) -> Result<()> {
    let flags = "--update-monitor 300ms --rollback-monitor 300ms --stop-grace-period 1s";
    create(cluster, &format!("--name steady --replicas {REPLICAS} {flags} {WEB_1}"))?;
    cluster.wait_running("steady", REPLICAS, SOON)?;
    without_the_leader(cluster, &format!("service update --detach --no-resolve-image --image {WEB_2} steady"), WEB_2, "completed")?;
    without_the_leader(cluster, "service rollback --detach steady", WEB_1, "rollback_completed")?;
    remove(cluster, &["steady"])
}

/// Runs a command on a follower, kills the leader once some tasks are replaced, and waits for the update to finish. At most one task may be
/// down at any time.
fn without_the_leader(cluster: &Cluster, line: &str, image: &str, end: &str) -> Result<()> {
    let leader = leader(cluster)?;
    let other = if leader == 1 { 2 } else { 1 };
    on(cluster, other, line)?;
    cluster.until("a few tasks are replaced", SOON, || {
        let tasks = cluster.running_tasks("steady")?;
        let new = tasks.iter().filter(|task| text_at(task, "/Spec/ContainerSpec/Image").as_deref() == Some(image)).count();
        ensure!(new >= 2, "{new} are");
        Ok(())
    })?;
    let manager = cluster.agent(leader).manager().with_context(|| format!("h{leader} has no manager"))?;
    manager.kill()?;
    ends(cluster, "steady", &[end], REPLICAS - 1)?;
    cluster.wait_ready(3, 0)?;
    cluster.wait_running("steady", REPLICAS, LATER)?;
    ensure!(images(cluster, "steady")? == [image.to_owned()].into(), "{:?}", images(cluster, "steady")?);
    Ok(())
}

/// The number of the leader's host.
fn leader(cluster: &Cluster) -> Result<u8> {
    cluster.until("a leader", SOON, || {
        let nodes = cluster.nodes()?;
        let leads = |node: &&Value| node.pointer("/ManagerStatus/Leader") == Some(&Value::Bool(true));
        let name = text_at(nodes.iter().find(leads).context("nobody leads")?, "/Description/Hostname").context("no name")?;
        (1..=3).find(|n| cluster.host(*n).hostname() == name).with_context(|| format!("no host {name}"))
    })
}

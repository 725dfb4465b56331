//! Kills the leader during an update and during a rollback.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::{Cluster, WEB_1, WEB_2};
use swarm_tests::services::{create, remove};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, text_at};

use super::{images, swarm_on, wait_for_update_state};

const REPLICAS: usize = 6;

pub(crate) fn killed(cluster: &Cluster) -> Result<()> {
    let flags = "--update-monitor 300ms --rollback-monitor 300ms --stop-grace-period 1s";
    create(cluster, &format!("--name steady --replicas {REPLICAS} {flags} {WEB_1}"))?;
    cluster.wait_running("steady", REPLICAS, TIMEOUT)?;
    kill_leader_during(
        cluster,
        &format!("service update --detach --no-resolve-image --image {WEB_2} steady"),
        WEB_2,
        "completed",
    )?;
    kill_leader_during(cluster, "service rollback --detach steady", WEB_1, "rollback_completed")?;
    remove(cluster, &["steady"])
}

/// Runs a command on a follower, kills the leader once some tasks are replaced, and waits for the
/// update to finish. At most one task may be down at any time.
fn kill_leader_during(cluster: &Cluster, line: &str, image: &str, end: &str) -> Result<()> {
    let leader = leader(cluster)?;
    let other = if leader == 1 { 2 } else { 1 };
    swarm_on(cluster, other, line)?;
    cluster.until("a few tasks are replaced", TIMEOUT, || {
        let tasks = cluster.running_tasks("steady")?;
        let new = tasks
            .iter()
            .filter(|task| text_at(task, "/Spec/ContainerSpec/Image").as_deref() == Some(image))
            .count();
        ensure!(new >= 2, "{new} are");
        Ok(())
    })?;
    let manager =
        cluster.agent(leader).manager().with_context(|| format!("h{leader} has no manager"))?;
    manager.kill()?;
    wait_for_update_state(cluster, "steady", &[end], REPLICAS - 1)?;
    cluster.wait_ready(3, 0)?;
    cluster.wait_running("steady", REPLICAS, LONG_TIMEOUT)?;
    ensure!(
        images(cluster, "steady")? == [image.to_owned()].into(),
        "{:?}",
        images(cluster, "steady")?
    );
    Ok(())
}

/// The number of the leader's host.
fn leader(cluster: &Cluster) -> Result<u8> {
    cluster.until("a leader", TIMEOUT, || {
        let nodes = cluster.nodes()?;
        let is_leader =
            |node: &&Value| node.pointer("/ManagerStatus/Leader") == Some(&Value::Bool(true));
        let name = text_at(
            nodes.iter().find(is_leader).context("there is no leader")?,
            "/Description/Hostname",
        )
        .context("no name")?;
        (1..=3)
            .find(|n| cluster.host(*n).hostname() == name)
            .with_context(|| format!("no host {name}"))
    })
}

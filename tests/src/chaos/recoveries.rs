//! Runs the operator's recovery commands on a healthy cluster, and brings it back to its size.

use super::{
    RECOVERY_TIMEOUT, SeededRng, WORKERS, host_count, manager_count, writer::WriteRecorder,
};
use crate::{node_id, swarm_info};
use anyhow::{Result, ensure};
use std::{fmt, fs};
use swarm_testkit::{Cluster, Request, Role};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    /// The host loses its state directory and joins again. Its containers keep running meanwhile.
    StateDeleted(u8),
    /// The manager forces a new cluster while it is cut off.
    Forced(u8),
    /// All managers lose their state directories, and this one restores a backup.
    Restored(u8),
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StateDeleted(host) => write!(f, "h{host}: state directory deleted"),
            Self::Forced(host) => write!(f, "h{host}: new cluster forced in a partition"),
            Self::Restored(host) => write!(f, "h{host}: backup restored in place"),
        }
    }
}

impl Recovery {
    /// The kinds take turns, so that a short run has all of them.
    pub(super) fn draw(rng: &mut SeededRng, turn: usize, cluster: &Cluster) -> Self {
        let manager = rng.choose(&Vec::from_iter(1..=manager_count(cluster)));
        [
            Self::StateDeleted(rng.choose(&Vec::from_iter(1..=host_count(cluster)))),
            Self::Forced(manager),
            Self::Restored(manager),
        ][turn % 3]
    }

    /// A forced cluster and a restore drop later writes by design, so the writers pause for them.
    pub(super) fn run(self, cluster: &Cluster, recorder: &WriteRecorder) -> Result<()> {
        wait_until_healthy(cluster)?;
        match self {
            Self::StateDeleted(host) => replace_node(cluster, host)?,
            Self::Forced(host) => recorder.while_paused(|| force_new_cluster(cluster, host))?,
            Self::Restored(host) => recorder.while_paused(|| restore_in_place(cluster, host))?,
        }
        wait_until_healthy(cluster)
    }
}

pub(super) fn wait_until_healthy(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready(manager_count(cluster), WORKERS)?;
    (1..=host_count(cluster))
        .try_for_each(|host| wait_for_role(cluster, host, host <= manager_count(cluster)))
}

fn wait_for_role(cluster: &Cluster, host: u8, is_manager: bool) -> Result<()> {
    cluster.until("the role of the host", RECOVERY_TIMEOUT, || {
        let info = swarm_info(cluster.agent(host))?;
        ensure!(
            info["LocalNodeState"] == "active"
                && info["Error"] == ""
                && info["ControlAvailable"] == is_manager,
            "h{host}: {info}"
        );
        Ok(())
    })
}

/// Returns the id of the node that the host was.
fn delete_state(cluster: &Cluster, host: u8) -> Result<String> {
    let agent = cluster.agent(host);
    let former = node_id(agent)?;
    agent.kill()?;
    let manager = agent.manager();

    agent.delete_state()?;
    cluster.until("the end of the manager", RECOVERY_TIMEOUT, || {
        ensure!(
            !manager.as_ref().is_some_and(|manager| manager.alive()),
            "it runs without its state"
        );
        Ok(())
    })?;

    agent.start_again()?;
    Ok(former)
}

fn remove_node(cluster: &Cluster, through: u8, node: &str) -> Result<()> {
    cluster.until("the demotion", RECOVERY_TIMEOUT, || {
        cluster.swarm(through, &["node", "demote", node])?.ok()
    })?;
    cluster
        .until("the removal", RECOVERY_TIMEOUT, || {
            cluster.swarm(through, &["node", "rm", "--force", node])?.ok()
        })
        .map(drop)
}

fn replace_node(cluster: &Cluster, host: u8) -> Result<()> {
    let former = delete_state(cluster, host)?;
    remove_node(cluster, host % manager_count(cluster) + 1, &former)?;
    cluster.join(host, if host <= manager_count(cluster) { Role::Manager } else { Role::Worker })
}

fn other_managers(cluster: &Cluster, host: u8) -> impl Iterator<Item = u8> {
    (1..=manager_count(cluster)).filter(move |other| *other != host)
}

fn force_new_cluster(cluster: &Cluster, host: u8) -> Result<()> {
    // After a linearizable read this manager has every acknowledged write.
    cluster.until("a read", RECOVERY_TIMEOUT, || {
        cluster.api(host, &Request::get("/services"))?.ok()
    })?;

    cluster.host(host).disconnect()?;
    cluster.swarm(host, &["init", "--force-new-cluster"])?.ok()?;
    cluster.host(host).reconnect()?;

    for other in other_managers(cluster, host) {
        cluster.until("the end of the old cluster", RECOVERY_TIMEOUT, || {
            cluster.swarm(other, &["reconnect", cluster.host(host).hostname()])?.ok()?;
            ensure!(
                swarm_info(cluster.agent(other))?["ControlAvailable"] == false,
                "h{other} is still a manager"
            );
            Ok(())
        })?;
    }

    for other in other_managers(cluster, host) {
        // The disk has no space for the states of many runs.
        let script =
            format!("cd '{}' && rm -r set-aside-1", cluster.agent(other).state_dir().display());
        cluster.until("the state that was set aside", RECOVERY_TIMEOUT, || {
            cluster.host(other).sh(&script)?.ok()
        })?;
        cluster.swarm(host, &["node", "promote", &node_id(cluster.agent(other))?])?.ok()?;
    }
    Ok(())
}

fn restore_in_place(cluster: &Cluster, host: u8) -> Result<()> {
    let [backup, passphrase] = ["backup", "passphrase"]
        .map(|name| cluster.testbed().dir().join(name).display().to_string());
    fs::write(&passphrase, "passphrase")?;
    cluster.until("a backup", RECOVERY_TIMEOUT, || {
        cluster.swarm(host, &["backup", "--passphrase-file", &passphrase, &backup])?.ok()
    })?;

    let former: Vec<_> = (1..=manager_count(cluster))
        .map(|manager| delete_state(cluster, manager))
        .collect::<Result<_>>()?;
    let address = cluster.host(host).ip().to_string();
    cluster
        .swarm(
            host,
            &["restore", "--advertise-addr", &address, "--passphrase-file", &passphrase, &backup],
        )?
        .ok()?;

    former.iter().try_for_each(|node| remove_node(cluster, host, node))?;
    other_managers(cluster, host).try_for_each(|other| cluster.join(other, Role::Manager))
}

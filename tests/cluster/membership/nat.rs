//! Tests a cluster whose first manager advertises an address that no host reaches.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, Role, SLEEP};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{create, swarm_stdout};
use swarm_tests::{TIMEOUT, swarm_info};

use crate::membership::autolock_and_ca::{is_sealed, restart_locked, unlock};

/// The agent responds after this time even if the node is not active.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(20);
const ADVERTISED: &str = "198.51.100.1";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "manager behind a NAT",
        CheckOrder::Sequence,
        set_up,
        &[
            ("a worker keeps the join address", worker_keeps_join_address),
            ("both nodes renew, under a root with an RSA key from openssl", nodes_renew),
            ("unlock returns when the node is active", unlock_returns_when_active),
            ("a promoted worker forwards writes", promoted_worker_forwards_writes),
        ],
    )]
}

fn set_up() -> Result<Cluster> {
    let cluster = Cluster::up(2)?;
    for host in cluster.testbed().hosts() {
        cluster.testbed().change_routes(host, &format!("ip route add unreachable {ADVERTISED}"))?;
    }
    let ip = cluster.host(1).ip();
    swarm_stdout(
        &cluster,
        &format!("init --advertise-addr {ADVERTISED} --listen-addr {ip} --data-path-addr {ip}"),
    )?;
    Ok(cluster)
}

fn worker_keeps_join_address(cluster: &Cluster) -> Result<()> {
    cluster.join(2, Role::Worker)?;
    ensure!(cluster.nodes()?.len() == 2, "{:?}", cluster.nodes()?);
    cluster.agent(2).restart()?;
    create(
        cluster,
        &format!(
            "--name far --constraint node.role==worker --entrypoint sh {SLEEP} -c 'echo hello; exec sleep 999'"
        ),
    )?;
    cluster.wait_running("far", 1, TIMEOUT)?;
    cluster.until("the log of the worker's task", TIMEOUT, || {
        let log = cluster.swarm(1, &["service", "logs", "--raw", "far"])?.ok()?;
        ensure!(log.contains("hello"), "{log}");
        Ok(())
    })
}

fn nodes_renew(cluster: &Cluster) -> Result<()> {
    let script = "cd /run && openssl genrsa -traditional -out ca.key 2048 && openssl req -x509 -key ca.key -days 999 -subj /CN=own | tee ca.pem";
    let root = cluster.host(1).sh(script)?.ok()?;
    swarm_stdout(cluster, "ca --rotate --detach --ca-cert /run/ca.pem --ca-key /run/ca.key")?;
    crate::membership::external_ca::wait_for_root(cluster, &root, 2)
}

fn unlock_returns_when_active(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(1);
    swarm_stdout(cluster, "update --autolock")?;
    let key = swarm_stdout(cluster, "unlock-key --quiet")?;
    cluster.until("a sealed data key", TIMEOUT, || {
        ensure!(is_sealed(cluster, 1)?);
        Ok(())
    })?;
    restart_locked(cluster, 1)?;
    let start = Instant::now();
    unlock(cluster, 1, &key)?.ok()?;
    let info = swarm_info(agent)?;
    ensure!(info["LocalNodeState"] == "active" || start.elapsed() >= UNLOCK_TIMEOUT, "{info}");
    cluster.wait_ready(1, 1)
}

fn promoted_worker_forwards_writes(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node promote h2")?;
    cluster.until("a write through the second manager", TIMEOUT, || {
        let info = swarm_info(cluster.agent(2))?;
        ensure!(info["Managers"] == 2, "{info}");
        cluster.swarm(2, &["node", "update", "--label-add", "a=b", "h2"])?.ok().map(drop)
    })
}

//! Tests that the agent repairs or reports interference by other processes on its host.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, create_service, networks::diagnose_network, remove_service, text_at};

use super::{expect_reachable, spec, task_endpoints};

/// A service publishes this port, and an unrelated container holds it on one host.
const OCCUPIED_PORT: u16 = 18_081;

pub(super) fn external_changes_are_repaired(cluster: &Cluster) -> Result<()> {
    cluster.host(2).sh("for name in $(ls /run/netns); do ip netns exec $name ip link del vx0; done")?.ok()?;
    let hostname = cluster.host(2).hostname().to_owned();
    cluster.until("the devices are there again, and counted", TIMEOUT, || {
        let nodes = diagnose_network(cluster, "front", 3)?;
        let repaired = nodes.iter().find(|node| node["Hostname"] == *hostname).and_then(|node| node["Repaired"].as_u64());
        ensure!(repaired > Some(0), "{nodes:?}");
        Ok(())
    })?;
    let table = cluster.swarm(1, &["network", "diagnose"])?.ok()?;
    ensure!(
        table.contains("NEIGHBOURS") && table.lines().filter(|line| line.contains("front") && line.contains(" ok ")).count() == 3,
        "{table}"
    );
    let web = task_endpoints(cluster, "web")?;
    expect_reachable(cluster, &web, &web)
}

pub(super) fn a_port_conflict_shows_in_the_node_status(cluster: &Cluster) -> Result<()> {
    let publish = format!("{OCCUPIED_PORT}:8080");
    cluster.host(3).docker(&["run", "--detach", "--name", "holder", "--publish", &publish, WEB_1])?.ok()?;
    create_service(cluster, 1, &spec("late", 1, &[], &[OCCUPIED_PORT]))?;
    cluster.wait_running("late", 1, TIMEOUT)?;
    let message = || Ok::<_, anyhow::Error>(text_at(&cluster.node(3)?, "/Status/Message").unwrap_or_default());
    cluster.until("the node says that the port is taken", TIMEOUT, || {
        let message = message()?;
        ensure!(message.contains(&format!("published port {OCCUPIED_PORT}/tcp cannot be opened")), "{message:?}");
        Ok(())
    })?;
    let http_get = |number: u8| cluster.testbed().http_get_from_outside((cluster.host(number).ip(), OCCUPIED_PORT), "/");
    cluster.until("the other nodes publish it, and the holder keeps it", TIMEOUT, || {
        ensure!(http_get(1)?.status == 200 && http_get(3)?.status == 200, "not yet");
        Ok(())
    })?;
    cluster.host(3).docker(&["rm", "--force", "holder"])?.ok()?;
    // The agent retries an occupied port with back-off.
    cluster.until("the port is the mesh's when it is free", LONG_TIMEOUT, || {
        ensure!(message()?.is_empty() && http_get(3)?.status == 200, "not yet");
        Ok(())
    })?;
    remove_service(cluster, 1, "late")
}

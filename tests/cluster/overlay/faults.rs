//! Tests that the agent repairs or reports interference by other processes on its host.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::{LATER, SOON, create_service, networks::diagnosed, remove_service, text_at};

use super::{places, reach, spec};

/// A service publishes this port, and an unrelated container holds it on one host.
const TAKEN: u16 = 18_081;

pub(super) fn what_others_change_is_put_right(cluster: &Cluster) -> Result<()> {
    cluster.host(2).sh("for name in $(ls /run/netns); do ip netns exec $name ip link del vx0; done")?.ok()?;
    let hostname = cluster.host(2).hostname().to_owned();
    cluster.until("the devices are there again, and counted", SOON, || {
        let nodes = diagnosed(cluster, "front", 3)?;
        let repaired = nodes.iter().find(|node| node["Hostname"] == *hostname).and_then(|node| node["Repaired"].as_u64());
        ensure!(repaired > Some(0), "{nodes:?}");
        Ok(())
    })?;
    let table = cluster.swarm(1, &["network", "diagnose"])?.ok()?;
    ensure!(
        table.contains("NEIGHBOURS") && table.lines().filter(|line| line.contains("front") && line.contains(" ok ")).count() == 3,
        "{table}"
    );
    let web = places(cluster, "web")?;
    reach(cluster, &web, &web)
}

pub(super) fn a_port_of_somebody_else_is_shown_on_the_node(cluster: &Cluster) -> Result<()> {
    let publish = format!("{TAKEN}:8080");
    cluster.host(3).docker(&["run", "--detach", "--name", "holder", "--publish", &publish, WEB_1])?.ok()?;
    create_service(cluster, 1, &spec("late", 1, &[], &[TAKEN]))?;
    cluster.wait_running("late", 1, SOON)?;
    let message = || Ok::<_, anyhow::Error>(text_at(&cluster.node(3)?, "/Status/Message").unwrap_or_default());
    cluster.until("the node says that the port is taken", SOON, || {
        let message = message()?;
        ensure!(message.contains(&format!("published port {TAKEN}/tcp cannot be opened")), "{message:?}");
        Ok(())
    })?;
    let ask = |number: u8| cluster.bed().http_get_from_outside((cluster.host(number).ip(), TAKEN), "/");
    cluster.until("the other nodes publish it, and the holder keeps it", SOON, || {
        ensure!(ask(1)?.status == 200 && ask(3)?.status == 200, "not yet");
        Ok(())
    })?;
    cluster.host(3).docker(&["rm", "--force", "holder"])?.ok()?;
    // The agent retries an occupied port with back-off.
    cluster.until("the port is the mesh's when it is free", LATER, || {
        ensure!(message()?.is_empty() && ask(3)?.status == 200, "not yet");
        Ok(())
    })?;
    remove_service(cluster, 1, "late")
}

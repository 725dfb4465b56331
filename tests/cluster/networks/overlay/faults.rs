//! Tests that the agent repairs or reports interference by other processes on its host.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, networks::diagnose_network, remove_service,
    task_containers_on, text_at,
};

use super::{PUBLISHED_PORT, expect_reachable, get_from_outside, spec, task_endpoints};

/// A service publishes this port, and an unrelated container holds it on one host.
const OCCUPIED_PORT: u16 = 18_081;

pub(super) fn external_changes_are_repaired(cluster: &Cluster) -> Result<()> {
    cluster
        .host(2)
        .sh("for name in $(ls /run/netns); do ip netns exec $name ip link del vx0; done")?
        .ok()?;
    let hostname = cluster.host(2).hostname().to_owned();
    cluster.until("the devices are there again, and counted", TIMEOUT, || {
        let nodes = diagnose_network(cluster, "front", 3)?;
        let repaired = nodes
            .iter()
            .find(|node| node["Hostname"] == *hostname)
            .and_then(|node| node["Repaired"].as_u64());
        ensure!(repaired > Some(0), "{nodes:?}");
        Ok(())
    })?;
    let table = cluster.swarm(1, &["network", "diagnose"])?.ok()?;
    ensure!(
        table.contains("NEIGHBOURS")
            && table.lines().filter(|line| line.contains("front") && line.contains(" ok ")).count()
                == 3,
        "{table}"
    );
    let web = task_endpoints(cluster, "web")?;
    expect_reachable(cluster, &web, &web)
}

pub(super) fn tasks_survive_deleted_namespaces(cluster: &Cluster) -> Result<()> {
    let containers = task_containers_on(cluster, 1..=3)?;
    let expect_traffic = |number: u8, repair: &str| {
        cluster.until(&format!("the repair on h{number}"), LONG_TIMEOUT, || {
            ensure!(
                fs::read_to_string(cluster.agent(number).log())?.contains(repair),
                "the log lacks {repair:?}"
            );
            let web = task_endpoints(cluster, "web")?;
            expect_reachable(cluster, &web, &web)?;
            // Two requests reach both tasks.
            for _ in 0..2 {
                cluster
                    .testbed()
                    .http_get_from_outside((cluster.host(number).ip(), PUBLISHED_PORT), "/")?
                    .ok()?;
            }
            Ok(())
        })
    };
    cluster.host(2).sh("ip -all netns delete")?.ok()?;
    expect_traffic(2, "cluster networks: namespace /run/netns/")?;
    // Without the agent, nothing holds the namespaces, and the containers lose their interfaces.
    for number in 1..=3 {
        cluster.agent(number).stop()?;
        cluster.host(number).sh("ip -all netns delete")?.ok()?;
        cluster.agent(number).start_again()?;
    }
    (1..=3).try_for_each(|number| expect_traffic(number, "the link to "))?;
    ensure!(task_containers_on(cluster, 1..=3)? == containers, "containers were replaced");
    Ok(())
}

pub(super) fn a_port_conflict_shows_in_the_node_status(cluster: &Cluster) -> Result<()> {
    let publish = format!("{OCCUPIED_PORT}:8080");
    cluster
        .host(3)
        .docker(&["run", "--detach", "--name", "holder", "--publish", &publish, WEB_1])?
        .ok()?;
    let late = spec("late", 1, &[], &[OCCUPIED_PORT]);
    let refusal = format!("{:?}", create_service(cluster, 1, &late));
    let conflict = format!("answers on port {OCCUPIED_PORT}/tcp");
    ensure!(refusal.contains(&format!("{conflict} of node h3")), "{refusal}");

    // A silent node refuses nothing, and reports the port when it returns.
    cluster.agent(3).kill()?;
    create_service(cluster, 1, &late)?;
    cluster.agent(3).start_again()?;
    cluster.wait_running("late", 1, TIMEOUT)?;
    let message = || {
        Ok::<_, anyhow::Error>(text_at(&cluster.node(3)?, "/Status/Message").unwrap_or_default())
    };
    cluster.until("the node says that the port is taken", TIMEOUT, || {
        let message = message()?;
        ensure!(
            message.contains(&format!("published port {OCCUPIED_PORT}/tcp cannot be opened")),
            "{message:?}"
        );
        Ok(())
    })?;
    let findings = cluster.swarm(3, &["doctor"])?;
    ensure!(findings.stdout.contains(&conflict), "{findings}");
    let http_get = |number: u8| {
        cluster.testbed().http_get_from_outside((cluster.host(number).ip(), OCCUPIED_PORT), "/")
    };
    cluster.until("the other nodes publish it, and the holder keeps it", TIMEOUT, || {
        ensure!(http_get(1)?.status == 200 && http_get(3)?.status == 200, "not yet");
        Ok(())
    })?;
    cluster.host(3).docker(&["rm", "--force", "holder"])?.ok()?;
    cluster.until("the port is the mesh's when it is free", TIMEOUT, || {
        ensure!(message()?.is_empty() && http_get(3)?.status == 200, "not yet");
        Ok(())
    })?;
    remove_service(cluster, 1, "late")
}

pub(super) fn a_published_port_stays_ours(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    cluster.agent(2).kill()?;
    let port = format!("PORT={PUBLISHED_PORT}");
    host.docker(&[
        "run",
        "--detach",
        "--name",
        "intruder",
        "--network",
        "host",
        "--user",
        "65534",
        "--env",
        &port,
        WEB_1,
    ])?
    .ok()?;
    cluster.until("the other program listens", TIMEOUT, || {
        host.sh(&format!("ss -Hltn sport = {PUBLISHED_PORT} | grep ."))?.ok()
    })?;
    cluster.agent(2).start_again()?;
    let message = || {
        Ok::<_, anyhow::Error>(text_at(&cluster.node(2)?, "/Status/Message").unwrap_or_default())
    };
    cluster.until("the node reports the other program", TIMEOUT, || {
        ensure!(message()?.contains(&format!("published port {PUBLISHED_PORT}/tcp")), "no report");
        Ok(())
    })?;
    let page = cluster
        .testbed()
        .http_get_from_outside((host.ip(), PUBLISHED_PORT), "/cgi-bin/env")?
        .ok()?;
    host.docker(&["rm", "--force", "intruder"])?.ok()?;
    ensure!(!page.contains(&format!("\n{port}")), "the other program responded: {page}");
    cluster.until("the report ends", TIMEOUT, || {
        ensure!(message()?.is_empty(), "still reported");
        Ok(())
    })
}

pub(super) fn forwarding_is_restored(cluster: &Cluster) -> Result<()> {
    /// A periodic pass comes every 15 s, so it cannot make all repairs in this time.
    const REPAIRS_TIMEOUT: Duration = Duration::from_secs(14);
    let repair = "echo 0 >$setting; until grep -q 1 $setting; do sleep 0.05; done";
    let script =
        format!("setting=/proc/sys/net/ipv4/ip_forward; for round in 1 2 3; do {repair}; done");
    cluster
        .host(2)
        .exec("timeout", &[&REPAIRS_TIMEOUT.as_secs().to_string(), "sh", "-c", &script])?
        .ok()?;
    get_from_outside(cluster, 2).map(drop)
}

//! Tests that a lost host holds neither an address nor the lock of an idle connection.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, SLEEP, WEB_1};
use swarm_tests::TIMEOUT;
use swarm_tests::networks::{Endpoint, task_endpoints};
use swarm_tests::services::{create, node_id_of, remove, swarm_stdout};

use super::{wait_for_node_state, wait_for_tasks_off_node};

pub(crate) fn lost_client_on_a_full_network(cluster: &Cluster) -> Result<()> {
    // Three tasks and two VIPs fill the network.
    swarm_stdout(cluster, "network create --driver overlay --subnet 10.77.0.0/29 tight")?;
    let server =
        start(cluster, "locks", "manager", &format!("--entrypoint nc {WEB_1} -ll -p 7 -e cat"))?;
    start(cluster, "filler", "manager", &format!("--endpoint-mode dnsrr {SLEEP}"))?;
    let client = start(cluster, "holder", "worker", WEB_1)?;
    connect(cluster, &client)?;
    wait_for_connections(cluster, &server, 1)?;

    let node = node_id_of(cluster, client.host)?;
    cluster.host(client.host).disconnect()?;
    let failover = wait_for_tasks_off_node(cluster, "holder", 1, &node, Instant::now())
        .and_then(|_| wait_for_connections(cluster, &server, 0));
    cluster.host(client.host).reconnect()?;
    failover?;

    let successor = task_endpoints(cluster, "holder")?.pop().context("no successor")?;
    ensure!(successor.addresses == client.addresses, "{successor:?} follows {client:?}");
    connect(cluster, &successor)?;
    wait_for_node_state(cluster, client.host, "ready")?;
    cluster.until("the end of the former owner", TIMEOUT, || {
        ensure!(cluster.containers("holder")?.len() == 1, "it still runs");
        Ok(())
    })?;
    wait_for_connections(cluster, &server, 1)?;

    remove(cluster, &["locks", "filler", "holder"])?;
    swarm_stdout(cluster, "network rm tight").map(drop)
}

fn start(cluster: &Cluster, name: &str, role: &str, arguments: &str) -> Result<Endpoint> {
    let flags = "--network tight --stop-grace-period 1s --restart-delay 1s";
    create(cluster, &format!("--name {name} --constraint node.role=={role} {flags} {arguments}"))?;

    cluster.wait_running(name, 1, TIMEOUT)?;
    task_endpoints(cluster, name)?.pop().context("no task")
}

/// Opens a connection through the VIP of the server, and leaves it idle.
fn connect(cluster: &Cluster, client: &Endpoint) -> Result<()> {
    let script = "sleep 3600 | nc 10.77.0.2 7";
    let arguments = ["exec", "--detach", &client.container, "sh", "-c", script];
    cluster.host(client.host).docker(&arguments)?.ok().map(drop)
}

fn wait_for_connections(cluster: &Cluster, server: &Endpoint, count: usize) -> Result<()> {
    let arguments = ["exec", &server.container, "sh", "-c", "cat /proc/net/tcp*"];

    cluster.until(&format!("{count} connections of the server"), TIMEOUT, || {
        let sockets = cluster.host(server.host).docker(&arguments)?.ok()?;
        // The fourth column is the state.
        let established =
            sockets.lines().filter(|line| line.split_whitespace().nth(3) == Some("01"));
        ensure!(established.count() == count, "{sockets}");
        Ok(())
    })
}

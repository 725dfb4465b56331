//! A route opens a task to the proxies and changes nothing else about its networks.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::networks::{Endpoint, task_endpoints};
use swarm_tests::services::{create, remove, swarm_stdout, update};
use swarm_tests::{TIMEOUT, texts_at};

use super::client::{OK, expect_response, wait_on_all_nodes};

/// The name of a service and of its network, the flags of the network, and the host of the task.
const SERVICES: [(&str, &str, u8); 3] =
    [("plain", "", 2), ("internal", "--internal", 2), ("encrypted", "--opt encrypted", 3)];

pub(super) fn routes_keep_networks_intact(cluster: &Cluster) -> Result<()> {
    for (name, flags, host) in SERVICES {
        swarm_stdout(cluster, &format!("network create --driver overlay {flags} {name}"))?;
        create(
            cluster,
            &format!("--name {name} --network {name} --constraint node.hostname==h{host} {WEB_1}"),
        )?;
    }
    for (name, ..) in SERVICES {
        let before = texts_at(&cluster.wait_running(name, 1, TIMEOUT)?, "/ID");
        update(cluster, name, &format!("--route-add {name}.example.com:8080"))?;
        wait_on_all_nodes(cluster, &format!("https://{name}.example.com"), OK)?;
        ensure!(
            texts_at(&cluster.running_tasks(name)?, "/ID") == before,
            "the route replaced the task of {name}"
        );
    }
    ensure!(
        is_readable_between_hosts(cluster, "plain")?,
        "the capture misses the requests to a task"
    );
    ensure!(
        !is_readable_between_hosts(cluster, "encrypted")?,
        "a request to an encrypted network is readable"
    );
    expect_isolation(cluster)?;
    remove(cluster, &SERVICES.map(|(name, ..)| name))
}

/// The client uses TLS, so only the connection from the proxy to the task can reveal the request.
fn is_readable_between_hosts(cluster: &Cluster, service: &str) -> Result<bool> {
    let marker = format!("confidential-for-{service}");
    let capture = cluster.testbed().capture()?;
    expect_response(
        cluster,
        1,
        &format!("https://{service}.example.com/cgi-bin/env?{marker}"),
        &[OK, &marker],
    )?;
    Ok(capture.frames()?.iter().any(|frame| frame.contains(marker.as_bytes())))
}

/// Each task reaches itself and no other routed task. The tasks of `shop` have only the ingress
/// network.
fn expect_isolation(cluster: &Cluster) -> Result<()> {
    let mut tasks = Vec::new();
    for service in ["plain", "internal", "encrypted", "shop"] {
        tasks.extend(task_endpoints(cluster, service)?.into_iter().map(|task| (service, task)));
    }
    let public_port = (cluster.host(1).ip(), 80);
    let mut targets: Vec<_> = tasks
        .iter()
        .flat_map(|(_, task)| &task.addresses)
        .map(|address| (*address, 8080))
        .collect();
    targets.push(public_port);
    tasks.dedup_by_key(|(service, _)| *service);
    for (service, task) in &tasks {
        let mut allowed =
            vec![(*task.addresses.first().context("a task without an address")?, 8080)];
        allowed.extend((*service != "internal").then_some(public_port));
        let reached = connect_from(cluster, task, &allowed, 60)?;
        ensure!(
            reached.len() == allowed.len(),
            "{service} reaches only {reached:?} of {allowed:?}"
        );
        let forbidden: Vec<_> =
            targets.iter().copied().filter(|target| !allowed.contains(target)).collect();
        let reached = connect_from(cluster, task, &forbidden, 1)?;
        ensure!(reached.is_empty(), "{service} reaches {reached:?}");
    }
    Ok(())
}

/// Tries all targets at the same time, and returns the addresses that accepted a connection.
fn connect_from(
    cluster: &Cluster,
    task: &Endpoint,
    targets: &[(Ipv4Addr, u16)],
    timeout_seconds: u8,
) -> Result<Vec<String>> {
    let probe = |(address, port): &(Ipv4Addr, u16)| {
        format!("/bin/nc -w {timeout_seconds} {address} {port} -e /bin/true && echo {address} &")
    };
    let probes: Vec<_> = targets.iter().map(probe).collect();
    cluster
        .host(task.host)
        .docker(&["exec", &task.container, "/bin/sh", "-c", &format!("{} wait", probes.join(" "))])?
        .lines()
}

//! Tests ports that are published in host mode.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, WEB_1};
use swarm_tests::services::{
    create, expect_fields, format_tasks, remove, swarm_stdout, update, wait_for_pending,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

pub(crate) fn published(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "--name web --replicas 4 --publish mode=host,target=8080,published=18090
         --publish mode=host,target=53,protocol=udp {WEB_1}"
    );
    create(cluster, &line)?;
    let tasks = cluster.wait_running("web", 3, TIMEOUT)?;
    let reason = "no suitable node (host-mode port already in use on 3 nodes)";
    wait_for_pending(cluster, "web", 1, reason)?;
    let outside = cluster.testbed().outside_address();
    for host in cluster.testbed().hosts() {
        let response = cluster.until("a response from outside", TIMEOUT, || {
            let to = (host.ip(), 18090);
            let response = cluster.testbed().http_get_from_outside(to, "/cgi-bin/client");
            response?.ok()
        })?;
        // Host-mode ports preserve the client's address.
        let known = [format!("{outside}"), format!("[::ffff:{outside}]")].contains(&response);
        ensure!(known, "the client is {response}");
    }
    for task in &tasks {
        let port = port(task, "tcp")?;
        let expected =
            json!({"/TargetPort": 8080, "/PublishedPort": 18090, "/PublishMode": "host"});
        expect_fields(port, &expected)?;
        // The engine chooses the port if the spec has none.
        let chosen = port_number(task, "udp")?;
        ensure!(chosen > 0, "the engine's choice is missing");
    }
    let shown = swarm_stdout(cluster, "service ps --format {{.Ports}} web")?;
    ensure!(shown.contains("*:18090->8080/tcp"), "{shown}");
    remove(cluster, &["web"])
}

fn port<'a>(task: &'a Value, protocol: &str) -> Result<&'a Value> {
    let ports = &task["Status"]["PortStatus"]["Ports"];
    let all = ports.as_array().context("no ports in the status")?;
    let port = all.iter().find(|port| port["Protocol"] == protocol);
    port.with_context(|| format!("no {protocol} port: {ports}"))
}

fn port_number(task: &Value, protocol: &str) -> Result<u64> {
    let port = port(task, protocol)?;
    port["PublishedPort"].as_u64().context("no number")
}

/// On every host the new container needs the port that the old one still holds.
pub(crate) fn updated(cluster: &Cluster) -> Result<()> {
    let line =
        format!("--name next --replicas 3 --publish mode=host,target=8080,published=18090 {WEB_1}");
    create(cluster, &line)?;
    cluster.wait_running("next", 3, TIMEOUT)?;
    update(cluster, "next", "--env-add NEW=1")?;
    cluster.until("three tasks of the new version", LONG_TIMEOUT, || {
        let mut new = cluster.running_tasks("next")?;
        new.retain(|task| task["Spec"]["ContainerSpec"]["Env"] == json!(["NEW=1"]));
        ensure!(new.len() == 3, "{}", format_tasks(cluster, "next")?);
        Ok(())
    })?;
    let tasks = cluster.tasks("next")?;
    let failed = |task: &&Value| task["Status"]["State"] == "failed";
    let failed = tasks.iter().filter(failed).count();
    ensure!(failed == 0, "{}", format_tasks(cluster, "next")?);
    remove(cluster, &["next"])
}

/// An ingress port is open on every host, a host-mode port only on the task's host. Both preserve
/// the client's address.
pub(crate) fn both_modes(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "--name both --constraint node.hostname==h2 --publish 18091:8080
         --publish mode=host,target=8080,published=18092 --publish mode=host,target=8080 {WEB_1}"
    );
    create(cluster, &line)?;
    let tasks = cluster.wait_running("both", 1, TIMEOUT)?;
    let ports =
        tasks[0]["Status"]["PortStatus"]["Ports"].as_array().context("no ports in the status")?;
    let chosen = ports
        .iter()
        .filter_map(|port| port["PublishedPort"].as_u64())
        .find(|number| *number != 18092);
    let chosen = u16::try_from(chosen.context("no number was chosen")?)?;
    let outside = cluster.testbed().outside_address().to_string();
    let client_address = |host: u8, port: u16| {
        cluster
            .testbed()
            .http_get_from_outside((cluster.host(host).ip(), port), "/cgi-bin/client")?
            .ok()
    };
    for (host, port) in [(1, 18091), (2, 18091), (2, 18092), (2, chosen)] {
        cluster.until(
            &format!("the client's address at port {port} of host {host}"),
            TIMEOUT,
            || {
                let observed = client_address(host, port)?;
                ensure!(
                    observed.trim_end_matches(']').ends_with(&outside),
                    "the client is {observed}"
                );
                Ok(())
            },
        )?;
    }
    ensure!(client_address(1, 18092).is_err(), "a port of one task is open on another host");
    remove(cluster, &["both"])
}

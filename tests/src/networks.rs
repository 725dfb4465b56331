//! Finds containers on cluster networks and sends requests from them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarm_testkit::Cluster;

use crate::{LONG_TIMEOUT, TIMEOUT, inspect_container, services::swarm_stdout, text_at};

/// A running container and its addresses.
#[derive(Debug)]
pub struct Endpoint {
    /// The number of the host.
    pub host: u8,
    /// The container id.
    pub container: String,
    /// The IPv4 addresses, in the order of the networks.
    pub addresses: Vec<Ipv4Addr>,
    /// The addresses on networks with IPv6.
    pub ipv6: Vec<Ipv6Addr>,
}

/// Returns the endpoints of a service's running tasks.
pub fn task_endpoints(cluster: &Cluster, service: &str) -> Result<Vec<Endpoint>> {
    let mut endpoints = Vec::new();
    for task in cluster.running_tasks(service)? {
        let (host, container) = inspect_container(cluster, &task)?;
        let mut endpoint = Endpoint {
            host,
            container: text_at(&container, "/Id").context("an id")?,
            addresses: vec![],
            ipv6: vec![],
        };
        let attached = task["NetworksAttachments"].as_array().into_iter().flatten();
        for address in
            attached.filter_map(|a| a["Addresses"].as_array()).flatten().filter_map(|a| a.as_str())
        {
            match address.split('/').next().unwrap_or_default().parse()? {
                IpAddr::V4(address) => endpoint.addresses.push(address),
                IpAddr::V6(address) => endpoint.ipv6.push(address),
            }
        }
        endpoints.push(endpoint);
    }
    Ok(endpoints)
}

/// Waits until one task of a web service has reached each of its tasks on each IPv4 network.
pub fn wait_until_tasks_connect(cluster: &Cluster, service: &str) -> Result<()> {
    let endpoints = cluster
        .until("the tasks of the service", crate::TIMEOUT, || task_endpoints(cluster, service))?;
    let (client, servers) = endpoints.split_first().context("no task runs")?;
    for address in servers.iter().flat_map(|server| &server.addresses) {
        cluster.until(&format!("a response from {address}"), crate::TIMEOUT, || {
            get_from(cluster, client, (*address).into(), 8080, "/")
        })?;
    }
    Ok(())
}

/// Sends a GET request from a container and returns the body. Fails unless the status is 200.
pub fn get_from(
    cluster: &Cluster,
    from: &Endpoint,
    address: IpAddr,
    port: u16,
    path: &str,
) -> Result<String> {
    // wget looks ports up by name, which the machine's static busybox cannot do.
    let script = format!("printf 'GET {path} HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {address} {port}");
    let response =
        cluster.host(from.host).docker(&["exec", &from.container, "sh", "-c", &script])?.ok()?;
    let (head, body) = response
        .replace('\r', "")
        .split_once("\n\n")
        .map(|(h, b)| (h.to_owned(), b.to_owned()))
        .context(response.clone())?;
    ensure!(head.contains(" 200 "), "{response}");
    Ok(normalize_address(&body))
}

/// Runs `network diagnose` and returns each node's report. Fails unless `nodes` nodes report no
/// missing or unexpected entry.
pub fn diagnose_network(cluster: &Cluster, network: &str, nodes: usize) -> Result<Vec<Value>> {
    let shown = cluster.swarm(1, &["network", "diagnose", "--format", "json", network])?.ok()?;
    let found: Vec<Value> = shown.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(found.len() == nodes, "{shown}");
    for node in &found {
        let entries = node["Networks"][0]["Entries"].as_object().with_context(|| shown.clone())?;
        let is_right = |kind: &Value| {
            kind["Missing"] == Value::Array(vec![]) && kind["Unexpected"] == Value::Array(vec![])
        };
        ensure!(entries.values().all(is_right), "{node}");
    }
    Ok(found)
}

/// Strips the brackets and the IPv4-mapped prefix from a client address.
#[must_use]
pub fn normalize_address(text: &str) -> String {
    text.trim()
        .trim_start_matches('[')
        .trim_start_matches("::ffff:")
        .trim_end_matches(']')
        .to_owned()
}

/// Returns when each node has opened or closed its VXLAN port.
pub fn set_encryption(cluster: &Cluster, setting: &str) -> Result<()> {
    // The switch refuses while a node is too slow to test its paths.
    cluster.until("the switch", LONG_TIMEOUT, || {
        swarm_stdout(cluster, &format!("update --encrypt={setting}"))
    })?;
    cluster.testbed().hosts().iter().try_for_each(|host| {
        cluster.until("the VXLAN port", TIMEOUT, || {
            ensure!(
                host.sh("ss -Huln sport 4789")?.ok()?.is_empty() == (setting == "on"),
                "on {}",
                host.hostname()
            );
            Ok(())
        })
    })
}

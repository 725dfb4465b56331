//! Runs Docker Swarm on the same engines as our agents.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{process::Stdio, time::Duration};
use swarm_testkit::{Cluster, Host, Request, until};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Our manager already listens on port 2377 of these hosts.
const PORT: u16 = 2477;
/// Our networks have the same VXLAN ids on port 4789.
const DATA_PATH_PORT: &str = "4889";
const REGISTRY_PORT: u16 = 5000;

/// Forms a Docker swarm of the hosts' engines. The first `managers` hosts are managers, and the
/// first host is the leader.
pub fn form(cluster: &Cluster, managers: u8) -> Result<()> {
    let first = cluster.host(1);
    let address = |host: &Host| format!("{}:{PORT}", host.ip());
    first
        .docker(&[
            "swarm",
            "init",
            "--data-path-port",
            DATA_PATH_PORT,
            "--advertise-addr",
            &address(first),
            "--listen-addr",
            &address(first),
        ])?
        .ok()?;
    let count = cluster.testbed().hosts().len();
    for host in &cluster.testbed().hosts()[1..] {
        let role = if host.number() <= managers { "manager" } else { "worker" };
        let token = first.docker(&["swarm", "join-token", "-q", role])?.ok()?;
        let own = address(host);
        let join = [
            "swarm",
            "join",
            "--token",
            token.trim(),
            "--advertise-addr",
            &own,
            "--listen-addr",
            &own,
            &address(first),
        ];
        host.docker(&join)?.ok()?;
    }
    until("Docker Swarm's nodes", TIMEOUT, || {
        let nodes = first.docker_api(&Request::get("/nodes"))?.json()?;
        let ready = nodes
            .as_array()
            .map_or(0, |n| n.iter().filter(|n| n["Status"]["State"] == "ready").count());
        ensure!(ready == count, "{ready} are ready");
        Ok(())
    })
}

pub(crate) fn registry_address(cluster: &Cluster) -> String {
    format!("{}:{REGISTRY_PORT}", cluster.host(1).ip())
}

/// Starts the registry that Docker needs for its images. The process ends with the first host.
pub(crate) fn start_registry(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    let storage = json!({"filesystem": {"rootdirectory": host.dir().join("registry")}});
    let config = host.dir().join("registry.yml");
    std::fs::write(
        &config,
        json!({"version": "0.1", "storage": storage, "http": {"addr": registry_address(cluster)}})
            .to_string(),
    )?;
    host.command("docker-registry")
        .arg("serve")
        .arg(config)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("docker-registry")?;
    cluster.until("the registry", TIMEOUT, || {
        host.connect((host.ip(), REGISTRY_PORT), TIMEOUT).map(drop)
    })
}

//! Holds networks and addresses for the containers that move, with helper containers that only sleep.
//!
//! From release 25 on, dockerd connects and starts a container only if its host has the network on which the container was created. A
//! helper therefore keeps Docker's network on the host. After the leave, a placeholder takes the name of that network.

use super::record::{ContainerRecord, Direction, endpoints_of, inspect};
use crate::adopt::containers::{ensure_deleted, list_containers};
use crate::adopt::hosts::{SwarmHost, SwarmHosts, on_each, read};
use crate::adopt::retry::retry;
use crate::error::CliResult;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use swarm_adopt::HELPER_LABEL;
use swarm_client::Client;

/// Has no files. A helper runs the host's `sleep`, so it needs no registry.
const IMAGE: &str = "swarm-adopt-sleep";
const EMPTY_TAR: &[u8] = &[0; 1024];
const HELPER_KIND: &str = "network";

/// Prepares a switch. It must precede the tasks and virtual addresses of the target, which could take a fixed address.
pub(in crate::adopt) async fn reserve(hosts: &SwarmHosts, records: &[ContainerRecord], direction: Direction) -> CliResult {
    let reserved = on_each(hosts.iter(), async |host| {
        let records = || records.iter().filter(|record| record.node == host.record.docker_node_id);
        for network in records().flat_map(|record| record.endpoints.keys()).collect::<BTreeSet<_>>() {
            ensure_helper(host, &host.docker, &format!("swarm-adopt-network-{network}"), network, &Value::Null).await?;
        }
        // A stopped container holds no address, and several may have the same one.
        for record in records().filter(|record| record.was_running) {
            let Some(inspected) = inspect(host, &record.id).await? else { continue };
            let at_target = endpoints_of(&inspected).filter(|endpoint| endpoint.is_ours() == (direction == Direction::ToSwarm));
            let at_target: Vec<_> = at_target.map(|endpoint| endpoint.network().to_owned()).collect();
            for (network, config) in record.endpoints.iter().filter(|(name, config)| has_fixed_address(config) && !at_target.contains(name))
            {
                let name = address_helper_name(record, network, direction);
                ensure_helper(host, direction.target(host), &name, network, &config["IPAMConfig"]).await?;
            }
        }
        Ok(())
    });
    reserved.await.map(drop)
}

/// Also removes the helper of an interrupted move in the other direction.
pub(super) async fn release_address(host: &SwarmHost, record: &ContainerRecord, network: &str) -> CliResult {
    if record.endpoints.get(network).is_some_and(has_fixed_address) {
        for direction in [Direction::ToSwarm, Direction::ToDocker] {
            remove_container(host, &address_helper_name(record, network, direction)).await?;
        }
    }
    Ok(())
}

pub(in crate::adopt) async fn remove_helpers(host: &SwarmHost) -> CliResult {
    for container in list_containers(host).await? {
        if container.labels.get(HELPER_LABEL).is_some_and(|kind| kind == HELPER_KIND) && container.name().starts_with("swarm-adopt-") {
            retry("remove a helper container", async || remove_container(host, &container.id).await).await?;
        }
    }
    ensure_deleted(host.docker.delete(&format!("/images/{IMAGE}"))).await
}

/// Creates the networks that the containers name as their network mode. `docker_networks` maps ids to names.
///
/// A config-only network has no device and survives a prune. Its option marks it as a copy of a cluster network, which the agent hides.
pub(in crate::adopt) async fn ensure_placeholder_networks(host: &SwarmHost, docker_networks: &BTreeMap<String, String>) -> CliResult {
    let containers = list_containers(host).await?;
    let modes: BTreeSet<_> =
        containers.iter().filter(|container| container.is_standalone()).map(|container| container.network_mode()).collect();
    for mode in modes.into_iter().filter(|mode| !mode.is_empty()) {
        let Some((id, _)) = docker_networks.iter().find(|(id, name)| *name == mode || id.starts_with(mode)) else { continue };
        let body = json!({"Name": mode, "ConfigOnly": true, "CheckDuplicate": true, "Options": {"swarm.network": id}});
        // dockerd may still be removing its own network.
        retry(&format!("replace Docker's network {mode}"), async || {
            let present: Vec<Value> = read(&host.docker, "/networks").await?;
            if !present.iter().any(|network| network["Name"] == mode && network["Scope"] != "swarm") {
                host.docker.post("/networks/create").json(&body).finish().await?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn has_fixed_address(config: &Value) -> bool {
    ["IPv4Address", "IPv6Address"].iter().any(|field| config["IPAMConfig"][field].as_str().is_some_and(|address| !address.is_empty()))
}

fn address_helper_name(record: &ContainerRecord, network: &str, direction: Direction) -> String {
    let side = if direction == Direction::ToSwarm { "new" } else { "old" };
    format!("swarm-adopt-{side}-{:.12}-{network}", record.id)
}

async fn remove_container(host: &SwarmHost, container: &str) -> CliResult {
    ensure_deleted(host.docker.delete(&format!("/containers/{container}")).query("force", "1")).await
}

async fn ensure_helper(host: &SwarmHost, socket: &Client, name: &str, network: &str, addresses: &Value) -> CliResult {
    retry(&format!("start the helper container {name}"), async || {
        match inspect(host, name).await? {
            Some(inspected) if inspected["State"]["Running"] == true => return Ok(()),
            Some(_) => {}
            None => create_helper(host, socket, name, network, addresses).await?,
        }
        Ok(socket.post(&format!("/containers/{name}/start")).finish().await?)
    })
    .await
}

async fn create_helper(host: &SwarmHost, socket: &Client, name: &str, network: &str, addresses: &Value) -> CliResult {
    if host.docker.get(&format!("/images/{IMAGE}/json")).finish().await.is_err() {
        host.docker
            .post("/images/create")
            .queries([("fromSrc", "-"), ("repo", IMAGE)])
            .body("application/x-tar", EMPTY_TAR)
            .finish()
            .await?;
    }
    let directories = host.host.run("for path in /bin /lib /lib64 /usr; do [ ! -d $path ] || echo $path; done").await?;
    let body = json!({
        "Image": IMAGE,
        "Cmd": ["sleep", i32::MAX.to_string()],
        "User": "65534:65534",
        "StopSignal": "SIGKILL",
        "Labels": {HELPER_LABEL: HELPER_KIND, "traefik.enable": "false"},
        "HostConfig": {
            "NetworkMode": network,
            "Binds": directories.lines().map(|path| format!("{path}:{path}:ro")).collect::<Vec<_>>(),
            "CapDrop": ["ALL"],
            "SecurityOpt": ["no-new-privileges", "label=disable"],
            "RestartPolicy": {"Name": "always"},
            "LogConfig": {"Type": "none"},
        },
        "NetworkingConfig": {"EndpointsConfig": {network: {"IPAMConfig": addresses}}},
    });
    Ok(socket.post("/containers/create").query("name", name).json(&body).finish().await?)
}

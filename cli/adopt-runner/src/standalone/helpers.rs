//! Holds networks and addresses for the containers that move, with helper containers that only
//! sleep.
//!
//! From release 25 on, dockerd connects and starts a container only if its host has the network on
//! which the container was created. A helper therefore keeps Docker's network on the host. After
//! the leave, a placeholder takes the name of that network.

use super::record::{ContainerRecord, Direction, endpoints_of, inspect};
use crate::containers::{ensure_deleted, list_containers};
use crate::helpers::{ensure_image, program_directories};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use swarm_adopt::HELPER_LABEL;
use swarm_client::Client;
use swarm_console::error::CliResult;
use swarm_console::wait::{require, retry};
use swarm_types::{Availability, Node};

/// Prepares a switch. It must precede the tasks and virtual addresses of the target, which could
/// take a fixed address.
pub(crate) async fn reserve(
    hosts: &SwarmHosts,
    all: &[ContainerRecord],
    direction: Direction,
) -> CliResult {
    on_each(hosts.iter(), async |host| reserve_on(host, hosts.local(), all, direction).await)
        .await?;
    Ok(())
}

async fn reserve_on(
    host: &SwarmHost,
    manager: &SwarmHost,
    all: &[ContainerRecord],
    direction: Direction,
) -> CliResult {
    let node = host.record.docker_node_id;
    let records = all.iter().filter(|record| record.node == node);
    if records.clone().next().is_some() {
        let docker_node: Node = read(&manager.docker, &format!("/nodes/{node}")).await?;
        let problem = format!(
            "Docker attaches containers only on an active node; run \
             `docker node update --availability active {node}`"
        );
        require(docker_node.spec.availability == Availability::Active, problem)?;
    }

    for network in records.flat_map(|record| record.endpoints.keys()).collect::<BTreeSet<_>>() {
        let name = format!("swarm-adopt-network-{network}");
        ensure_helper(host, &host.docker, &name, network, &Value::Null).await?;
    }

    for (record, network) in
        list_reservations(all, direction).into_iter().filter(|(record, _)| record.node == node)
    {
        let Some(inspected) = inspect(host, &record.id).await? else { continue };
        let has_moved = endpoints_of(&inspected)
            .any(|endpoint| endpoint.network() == network && endpoint.is_at_target(direction));
        if !has_moved {
            let name = address_helper_name(record, network, direction);
            let addresses = &record.endpoints[network]["IPAMConfig"];
            ensure_helper(host, direction.target(host), &name, network, addresses).await?;
        }
    }
    Ok(())
}

/// Returns the endpoints with a fixed address. The address of a stopped container may belong to
/// another container, or to a task of Docker.
fn list_reservations(
    records: &[ContainerRecord],
    direction: Direction,
) -> Vec<(&ContainerRecord, &String)> {
    let stopped =
        records.iter().filter(|record| !record.was_running && direction == Direction::ToSwarm);

    let mut addresses = BTreeSet::new();
    let mut reservations = Vec::new();
    for record in records.iter().filter(|record| record.was_running).chain(stopped) {
        for (network, config) in &record.endpoints {
            if has_fixed_address(config)
                && addresses.insert((network, config["IPAMConfig"].to_string()))
            {
                reservations.push((record, network));
            }
        }
    }
    reservations
}

/// Also removes the helper of an interrupted move in the other direction.
pub(super) async fn release_address(
    host: &SwarmHost,
    record: &ContainerRecord,
    network: &str,
) -> CliResult {
    if record.endpoints.get(network).is_some_and(has_fixed_address) {
        for direction in [Direction::ToSwarm, Direction::ToDocker] {
            remove_container(host, &address_helper_name(record, network, direction)).await?;
        }
    }
    Ok(())
}

/// Creates the networks that the containers name as their network mode. `docker_networks` maps ids
/// to names.
///
/// A config-only network has no device and survives a prune. Its option marks it as a copy of a
/// cluster network, which the agent hides.
pub(crate) async fn ensure_placeholder_networks(
    host: &SwarmHost,
    docker_networks: &BTreeMap<String, String>,
) -> CliResult {
    let containers = list_containers(host).await?;
    let modes: BTreeSet<_> = containers
        .iter()
        .filter(|container| container.is_standalone())
        .map(|container| container.network_mode())
        .collect();

    for mode in modes.into_iter().filter(|mode| !mode.is_empty()) {
        let Some((id, _)) =
            docker_networks.iter().find(|(id, name)| *name == mode || id.starts_with(mode))
        else {
            continue;
        };

        let body = json!({
            "Name": mode,
            "ConfigOnly": true,
            "CheckDuplicate": true,
            "Options": {"swarm.network": id},
        });
        // dockerd may still be removing its own network.
        retry(&format!("replace Docker's network {mode}"), async || {
            let present: Vec<Value> = read(&host.docker, "/networks").await?;
            if !present.iter().any(|network| network["Name"] == mode && network["Scope"] != "swarm")
            {
                host.docker.post("/networks/create").json(&body).finish().await?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn has_fixed_address(config: &Value) -> bool {
    ["IPv4Address", "IPv6Address"].iter().any(|field| {
        config["IPAMConfig"][field].as_str().is_some_and(|address| !address.is_empty())
    })
}

fn address_helper_name(record: &ContainerRecord, network: &str, direction: Direction) -> String {
    let side = if direction == Direction::ToSwarm { "new" } else { "old" };
    format!("swarm-adopt-{side}-{:.12}-{network}", record.id)
}

async fn remove_container(host: &SwarmHost, container: &str) -> CliResult {
    ensure_deleted(host.docker.delete(&format!("/containers/{container}")).query("force", "1"))
        .await
}

async fn ensure_helper(
    host: &SwarmHost,
    socket: &Client,
    name: &str,
    network: &str,
    addresses: &Value,
) -> CliResult {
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

async fn create_helper(
    host: &SwarmHost,
    socket: &Client,
    name: &str,
    network: &str,
    addresses: &Value,
) -> CliResult {
    let directories = program_directories(host).await?;
    let body = json!({
        "Image": ensure_image(host).await?,
        "Cmd": ["sleep", i32::MAX.to_string()],
        "User": "65534:65534",
        "StopSignal": "SIGKILL",
        "Labels": {HELPER_LABEL: "network", "traefik.enable": "false"},
        "HostConfig": {
            "NetworkMode": network,
            "Binds": directories.iter().map(|path| format!("{path}:{path}:ro")).collect::<Vec<_>>(),
            "CapDrop": ["ALL"],
            "SecurityOpt": ["no-new-privileges", "label=disable"],
            "RestartPolicy": {"Name": "always"},
            "LogConfig": {"Type": "none"},
        },
        "NetworkingConfig": {"EndpointsConfig": {network: {"IPAMConfig": addresses}}},
    });

    Ok(socket.post("/containers/create").query("name", name).json(&body).finish().await?)
}

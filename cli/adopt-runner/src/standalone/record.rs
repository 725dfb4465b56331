//! Records the endpoints of standalone containers, because dockerd forgets their settings at a
//! disconnect.

use crate::containers::{ListedContainer, list_containers};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_client::Client;
use swarm_console::error::CliResult;
use swarm_types::{DRIVER_OVERLAY, Network, NodeId, SCOPE_SWARM};

/// The driver option in which the agent stores the aliases and the fixed addresses of an endpoint.
const ATTACHMENT_OPTION: &str = "swarm.container";
/// Marks a container whose DNS server is a gateway of our networks.
const RESOLVER_LABEL: &str = "com.docker.swarm.network.resolver";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Direction {
    ToSwarm,
    ToDocker,
}

impl Direction {
    /// Returns the socket that knows the networks of the target.
    pub(super) fn target(self, host: &SwarmHost) -> &Client {
        if self == Self::ToSwarm { &host.agent } else { &host.docker }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) node: NodeId,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) was_running: bool,
    /// The `EndpointConfig` of a connect, by the name of the network.
    pub(super) endpoints: BTreeMap<String, Value>,
}

/// Returns the containers on the networks of these names, in either swarm. The records of an
/// unfinished move take precedence.
pub(crate) async fn observe(
    hosts: &SwarmHosts,
    networks: &[String],
    direction: Direction,
    earlier: &[ContainerRecord],
) -> CliResult<Vec<ContainerRecord>> {
    let by_host = on_each(hosts.iter(), async |host| {
        let mut records = Vec::new();
        // A worker may have a network of its own with such a name.
        let listed: Vec<Value> = read(&host.docker, "/networks").await?;
        let is_local = |name: &str| {
            listed.iter().any(|network| network["Name"] == name && network["Scope"] == "local")
        };
        let is_moved = |key: &str, is_ours: bool| {
            networks.iter().any(|name| name == key) && (is_ours || !is_local(key))
        };

        for container in
            list_containers(host).await?.iter().filter(|container| container.is_standalone())
        {
            if let Some(record) = earlier.iter().find(|record| {
                record.id == container.id && record.node == host.record.docker_node_id
            }) {
                records.push(record.clone());
                continue;
            }

            let attached = &container.network_settings.networks;
            if attached.keys().any(|key| is_moved(cluster_name(key), true)) {
                records.extend(observe_container(host, container, direction, is_moved).await?);
            }
        }
        Ok(records)
    });
    let records = by_host.await?.concat();

    let listed: Vec<Network> = read(&hosts.local().docker, "/networks").await?;
    // dockerd gives the subnet of a node-local network to one swarm at a time.
    for Network { name, driver, .. } in listed
        .iter()
        .filter(|network| network.scope == SCOPE_SWARM && network.driver != DRIVER_OVERLAY)
    {
        if let Some(record) = records.iter().find(|record| record.endpoints.contains_key(name)) {
            return Err(format!(
                "container {} cannot move with the {driver} network {name}; disconnect it first",
                record.name
            )
            .into());
        }
    }
    Ok(records)
}

async fn observe_container(
    host: &SwarmHost,
    container: &ListedContainer,
    direction: Direction,
    is_moved: impl Fn(&str, bool) -> bool,
) -> CliResult<Option<ContainerRecord>> {
    let name = container.name().to_owned();
    if direction == Direction::ToDocker && container.labels.contains_key(RESOLVER_LABEL) {
        return Err(format!(
            "container {name} was created on a network of Swarm and cannot work on Docker's; \
             remove it first"
        )
        .into());
    }

    let Some(inspected) = inspect(host, &container.id).await? else { return Ok(None) };
    // The API shows an assigned address like a fixed one.
    let stored: Value =
        host.read_engine_file(&format!("containers/{}/config.v2.json", container.id)).await?;

    let moved = endpoints_of(&inspected)
        .filter(|endpoint| is_moved(endpoint.network(), endpoint.is_ours()));
    let is_assigned =
        |key: &str| stored["NetworkSettings"]["Networks"][key]["IPAMOperational"] == true;
    let endpoints: BTreeMap<_, _> = moved
        .map(|endpoint| (endpoint.network().to_owned(), endpoint.config(is_assigned(endpoint.key))))
        .collect();
    if endpoints.is_empty() {
        return Ok(None);
    }

    Ok(Some(ContainerRecord {
        node: host.record.docker_node_id,
        id: container.id.clone(),
        name,
        was_running: container.is_running(),
        endpoints,
    }))
}

/// Returns dockerd's description, or `None` if the container is gone.
pub(super) async fn inspect(host: &SwarmHost, container: &str) -> CliResult<Option<Value>> {
    match host.docker.get(&format!("/containers/{container}/json")).fetch().await {
        Err(error) if error.is_not_found() => Ok(None),
        inspected => Ok(Some(inspected?)),
    }
}

pub(super) struct Endpoint<'a> {
    /// dockerd's name of the network.
    pub(super) key: &'a str,
    pub(super) settings: &'a Value,
}

pub(super) fn endpoints_of(inspected: &Value) -> impl Iterator<Item = Endpoint<'_>> {
    inspected["NetworkSettings"]["Networks"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, settings)| Endpoint { key, settings })
}

impl Endpoint<'_> {
    pub(super) fn is_at_target(&self, direction: Direction) -> bool {
        self.is_ours() == (direction == Direction::ToSwarm)
    }

    fn is_ours(&self) -> bool {
        self.settings["DriverOpts"][ATTACHMENT_OPTION].is_string()
    }

    pub(super) fn network(&self) -> &str {
        if self.is_ours() { cluster_name(self.key) } else { self.key }
    }

    /// Returns what the user has requested, without what the swarm has chosen.
    fn config(&self, is_address_assigned: bool) -> Value {
        let mut config = json!({});
        for field in ["Aliases", "Links", "DriverOpts", "GwPriority", "IPAMConfig"] {
            let value = &self.settings[field];
            let is_requested = match field {
                "IPAMConfig" => !is_address_assigned && value.is_object(),
                _ => !value.is_null(),
            };
            if is_requested {
                config[field] = value.clone();
            }
        }

        let option = config
            .get_mut("DriverOpts")
            .and_then(|options| options.as_object_mut()?.remove(ATTACHMENT_OPTION));
        if let Some(attachment) =
            option.and_then(|option| serde_json::from_str::<Value>(option.as_str()?).ok())
        {
            config["Aliases"] = attachment["aliases"].clone();
            for address in
                attachment["addresses"].as_array().into_iter().flatten().filter_map(Value::as_str)
            {
                let field = if address.contains(':') { "IPv6Address" } else { "IPv4Address" };
                config["IPAMConfig"][field] = address.into();
            }
        }
        config
    }
}

/// dockerd's copy of our network has a suffix. The name of a cluster network has no dot.
fn cluster_name(key: &str) -> &str {
    key.split_once('.').map_or(key, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fixed_address_moves() {
        let settings = json!({"Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.0.1.9"}, "NetworkID": "n", "Links": null});
        let endpoint = Endpoint { key: "back", settings: &settings };
        assert_eq!(endpoint.config(true), json!({"Aliases": ["db"]}));
        assert_eq!(
            endpoint.config(false),
            json!({"Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.0.1.9"}})
        );
    }

    #[test]
    fn our_endpoint_has_its_settings_in_a_driver_option() {
        let settings = json!({"DriverOpts": {ATTACHMENT_OPTION: r#"{"aliases": ["db"], "addresses": ["10.0.1.9"]}"#}});
        let endpoint = Endpoint { key: "back.driver.id", settings: &settings };
        assert_eq!(endpoint.network(), "back");
        assert_eq!(
            endpoint.config(false),
            json!({"Aliases": ["db"], "DriverOpts": {}, "IPAMConfig": {"IPv4Address": "10.0.1.9"}})
        );
        assert_eq!(Endpoint { key: "back.local", settings: &json!({}) }.network(), "back.local");
    }
}

//! Replaces backing networks with cluster networks in the engine's descriptions of containers and
//! in its events. Does no I/O.

use super::backing::{BackingNetworks, cluster_name};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::IpAddr};
use swarm_host::task_labels::LABEL_TASK_ID;
use swarm_network::{
    AttachRequest, LABEL_RESOLVER, OPTION_ADDRESS, OPTION_CONTAINER, is_driver_name,
};
use swarm_types::DRIVER_OVERLAY;

/// All endpoint options of the agent start with this.
const OPTION_PREFIX: &str = "swarm.";

/// Rewrites an inspected or a listed container.
pub(crate) fn show_cluster_networks(container: &mut Value, backing: &BackingNetworks) {
    hide_resolver_label(container, "/Labels");
    hide_resolver_label(container, "/Config/Labels");
    if container["HostConfig"]["Dns"].is_array()
        && let Some(servers) = requested_dns(container, backing)
    {
        container["HostConfig"]["Dns"] = servers;
    }

    let Some(networks) = container["NetworkSettings"]["Networks"].as_object() else { return };
    for engine_name in networks.keys().cloned().collect::<Vec<_>>() {
        let networks = &mut container["NetworkSettings"]["Networks"];
        let endpoint = &mut networks[&engine_name];

        // A container that never ran has no network id.
        let engine_id = endpoint["NetworkID"].as_str().unwrap_or_default();
        match backing.cluster_id(engine_id) {
            Some(id) => endpoint["NetworkID"] = id.into(),
            None if engine_id.is_empty()
                && backing.listed.iter().any(|network| network.engine_name == engine_name) => {}
            None => continue,
        }
        restore_settings(endpoint);

        let name = cluster_name(&engine_name);
        // The suffix stays if the container is also on a local network of this name.
        if networks.get(name).is_none() {
            networks[name] = networks
                .as_object_mut()
                .and_then(|networks| networks.remove(&engine_name))
                .unwrap_or_default();
            if container["HostConfig"]["NetworkMode"] == engine_name {
                container["HostConfig"]["NetworkMode"] = name.into();
            }
        }
    }
}

fn hide_resolver_label(object: &mut Value, pointer: &str) {
    if let Some(labels) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        labels.remove(LABEL_RESOLVER);
    }
}

/// Returns the user's DNS servers if the agent has replaced them with its own.
fn requested_dns(container: &Value, backing: &BackingNetworks) -> Option<Value> {
    let mut endpoints = container["NetworkSettings"]["Networks"].as_object()?.values();
    if !endpoints.any(|endpoint| endpoint["DriverOpts"][OPTION_ADDRESS].is_string()) {
        return attach_request_of(container).map(|request| json!(request.servers));
    }

    let task = container["Config"]["Labels"][LABEL_TASK_ID].as_str()?.parse().ok()?;
    Some(json!(backing.networks.as_ref()?.name_servers_of(task)))
}

/// Returns the request for any one cluster network of a standalone container.
pub(crate) fn attach_request_of(container: &Value) -> Option<AttachRequest> {
    container["NetworkSettings"]["Networks"].as_object()?.values().find_map(attach_request)
}

fn attach_request(endpoint: &Value) -> Option<AttachRequest> {
    serde_json::from_str(endpoint["DriverOpts"][OPTION_CONTAINER].as_str()?).ok()
}

/// Moves aliases and addresses from the driver's options back to their fields.
fn restore_settings(endpoint: &mut Value) {
    let AttachRequest { aliases, addresses, .. } = attach_request(endpoint).unwrap_or_default();
    if let Some(options) = endpoint.get_mut("DriverOpts").and_then(Value::as_object_mut) {
        options.retain(|key, _| !key.starts_with(OPTION_PREFIX));
        if options.is_empty() {
            endpoint["DriverOpts"] = Value::Null;
        }
    }

    if !aliases.is_empty() {
        insert_names(&mut endpoint["Aliases"], 0, &aliases);
        if endpoint["DNSNames"].is_array() {
            // The container's name comes first.
            insert_names(&mut endpoint["DNSNames"], 1, &aliases);
        }
    }

    // Docker also shows the addresses that the managers chose.
    let current = ["IPAddress", "GlobalIPv6Address"]
        .map(|field| endpoint[field].as_str()?.parse::<IpAddr>().ok());
    for address in addresses.into_iter().chain(current.into_iter().flatten()) {
        let field = if address.is_ipv4() { "IPv4Address" } else { "IPv6Address" };
        endpoint["IPAMConfig"][field] = json!(address);
    }
}

fn insert_names(list: &mut Value, index: usize, names: &[String]) {
    let present = || list.as_array().into_iter().flatten().filter_map(Value::as_str);
    let all = present().take(index).chain(names.iter().map(String::as_str)).chain(present());
    let mut unique = BTreeSet::new();
    let all: Value = all.filter(|name| unique.insert(*name)).collect();
    *list = all;
}

/// Returns the engine's network id if this is a network event.
pub(crate) fn network_of_event(event: &Value) -> Option<&str> {
    if event["Type"] == "network" { event["Actor"]["ID"].as_str() } else { None }
}

pub(crate) fn show_cluster_event(event: &mut Value, backing: &BackingNetworks) {
    hide_resolver_label(event, "/Actor/Attributes");
    let Some(cluster_id) = network_of_event(event).and_then(|id| backing.cluster_id(id)) else {
        return;
    };

    event["Actor"]["ID"] = cluster_id.into();
    let attributes = &mut event["Actor"]["Attributes"];
    if let Some(name) = attributes["name"].as_str() {
        attributes["name"] = cluster_name(name).into();
    }
    if attributes["type"].as_str().is_some_and(is_driver_name) {
        attributes["type"] = DRIVER_OVERLAY.into();
    }
}

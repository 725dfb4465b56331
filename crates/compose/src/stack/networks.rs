//! Converts the networks of a stack and the network attachments of its services.

use super::context::{StackContext, external};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use swarm_types::validate::PREDEFINED_NETWORKS;
use swarm_types::{DRIVER_OVERLAY, Ipam, IpamConfig, NetworkAttachmentConfig, NetworkCreate};

/// The network of services that list no networks.
const DEFAULT: &str = "default";
/// Per-container settings, which do not apply to a service with many tasks.
const IGNORED: [&str; 5] =
    ["link_local_ips", "mac_address", "priority", "gw_priority", "interface_name"];
/// They have an effect only with `--compose`, and only on an overlay network.
const ADDRESS_KEYS: [&str; 2] = ["ipv4_address", "ipv6_address"];
/// Starts the options of the driver `bridge`.
pub(super) const BRIDGE_OPTION: &str = "com.docker.network.bridge.";

/// Returns the `network_mode` that keeps the service off all other networks.
pub(super) fn exclusive_network<'a>(
    context: &StackContext<'_>,
    service: &Node<'a>,
) -> Option<&'a str> {
    let mode = service.get("network_mode")?.value.as_str()?;
    let is_exclusive = matches!(mode, "host" | "none") && context.follows_compose("network_mode");
    is_exclusive.then_some(mode)
}

/// Returns the options of a bridge, which an overlay network replaces.
pub(super) fn ignored_options(context: &StackContext<'_>) -> Result<Vec<String>> {
    if !context.is_compose() {
        return Ok(Vec::new());
    }

    let mut ignored = Vec::new();
    for options in context.section("networks").values().filter_map(|node| node.get("driver_opts")) {
        for key in options.labels()?.keys().filter(|key| key.starts_with(BRIDGE_OPTION)) {
            ignored.push(format!("{}.{key}", options.path));
        }
    }
    Ok(ignored)
}

/// Returns the settings under a service's `networks` by network key.
fn network_settings<'a>(service: &Node<'a>) -> Result<BTreeMap<String, Node<'a>>> {
    Ok(service.get("networks").map(|networks| networks.entries()).transpose()?.unwrap_or_default())
}

/// Returns the attachment options that have no effect.
pub(super) fn ignored_keys(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let mut ignored = Vec::new();
    for (key, settings) in network_settings(service)? {
        if !converts_addresses(context, &key) {
            ignored.extend(settings.present_keys("networks", &ADDRESS_KEYS));
        }
        ignored.extend(settings.present_keys("networks", &IGNORED));
    }
    Ok(ignored)
}

/// Returns the addresses that the service asks for, in the order of its networks.
pub(super) fn read_addresses(
    context: &StackContext<'_>,
    service: &Node<'_>,
) -> Result<Vec<String>> {
    let mut addresses = Vec::new();
    for (key, settings) in network_settings(service)? {
        if !converts_addresses(context, &key) {
            continue;
        }

        for node in ADDRESS_KEYS.into_iter().filter_map(|name| settings.get(name)) {
            let text = node.text()?;
            match text.parse::<IpAddr>() {
                Ok(address) => addresses.push(address.to_string()),
                // An unset variable asks for no address.
                Err(_) if text.is_empty() => {}
                Err(_) => return Err(node.invalid("must be an IP address")),
            }
        }
    }
    Ok(addresses)
}

fn converts_addresses(context: &StackContext<'_>, network_key: &str) -> bool {
    let network = context.object("networks", network_key);
    let driver = network.and_then(|network| network.value["driver"].as_str());
    context.is_compose() && matches!(driver, None | Some("bridge" | DRIVER_OVERLAY))
}

/// Returns the service's attachments, sorted by network name.
pub(super) fn for_service(
    context: &StackContext<'_>,
    key: &str,
    service: &Node<'_>,
) -> Result<Vec<NetworkAttachmentConfig>> {
    let used = network_settings(service)?;
    if let Some(network) = exclusive_network(context, service) {
        if !used.is_empty() {
            return Err(service.invalid("must not have both network_mode and networks"));
        }
        return Ok(vec![attachment(network.to_owned(), Vec::new(), key, BTreeMap::new())]);
    }

    // A sidecar runs in the network namespace of its primary, so it gets no default network.
    if used.is_empty() && super::sidecar::primary_key(service).is_none() {
        let network = context.network_name(DEFAULT)?;
        return Ok(vec![attachment(network, Vec::new(), key, BTreeMap::new())]);
    }

    let mut attachments = Vec::new();
    for (name, settings) in used {
        if name != DEFAULT && context.object("networks", &name).is_none() {
            return Err(ComposeError::undefined(key, "network", &name));
        }

        let target = context.network_name(&name)?;
        settings
            .check_keys(&[&IGNORED[..], &ADDRESS_KEYS[..], &["aliases", "driver_opts"]].concat())?;
        let aliases =
            settings.get("aliases").map_or_else(|| Ok(Vec::new()), |node| node.texts())?;
        let options = settings
            .get("driver_opts")
            .map_or_else(|| Ok(BTreeMap::new()), |node| node.labels())?;
        attachments.push(attachment(target, aliases, key, options));
    }

    attachments.sort_by(|one, other| one.target.cmp(&other.target));
    Ok(attachments)
}

/// Adds the service's key as an alias, except on predefined networks.
fn attachment(
    target: String,
    mut aliases: Vec<String>,
    key: &str,
    driver_opts: BTreeMap<String, String>,
) -> NetworkAttachmentConfig {
    if !PREDEFINED_NETWORKS.contains(&target.as_str()) {
        aliases.push(key.to_owned());
    }
    NetworkAttachmentConfig { target, aliases, driver_opts }
}

/// Returns the networks to create. Omits external and unused networks.
pub(super) fn for_stack(context: &StackContext<'_>) -> Result<Vec<NetworkCreate>> {
    let mut names = BTreeSet::new();
    for service in context.section("services").values() {
        let used = network_settings(service)?;
        if used.is_empty()
            && super::sidecar::primary_key(service).is_none()
            && exclusive_network(context, service).is_none()
        {
            names.insert(DEFAULT.to_owned());
        }
        names.extend(used.into_keys());
    }

    let mut to_create = Vec::new();
    for key in names {
        let name = context.network_name(&key)?;
        let Some(network) = context.object("networks", &key) else {
            to_create.push(NetworkCreate { name, ..default_request(context) });
            continue;
        };

        network.check_keys(&[
            "name",
            "driver",
            "driver_opts",
            "internal",
            "attachable",
            "labels",
            "external",
            "ipam",
            "enable_ipv4",
            "enable_ipv6",
        ])?;
        if external(network)?.is_none() {
            to_create.push(NetworkCreate { name, ..create(context, network)? });
        }
    }
    Ok(to_create)
}

fn default_request(context: &StackContext<'_>) -> NetworkCreate {
    NetworkCreate {
        driver: DRIVER_OVERLAY.to_owned(),
        labels: context.labels(BTreeMap::new()),
        ..NetworkCreate::default()
    }
}

fn create(context: &StackContext<'_>, network: &Node<'_>) -> Result<NetworkCreate> {
    let boolean = |key: &str| network.get(key).map(|node| node.boolean()).transpose();
    let mut create = default_request(context);

    // With `--compose`, an overlay network replaces a bridge.
    if let Some(driver) = network.get("driver")
        && (!context.is_compose() || driver.value.as_str() != Some("bridge"))
    {
        create.driver = driver.text()?;
        if create.driver == "bridge" {
            return Err(driver.invalid(
                "\"bridge\" creates a single-host network: omit the driver to create an overlay \
                 network, or pass --compose",
            ));
        }
    }

    create.options =
        network.get("driver_opts").map_or_else(|| Ok(BTreeMap::new()), |node| node.labels())?;
    if context.is_compose() {
        let default_address = create.options.get(&format!("{BRIDGE_OPTION}host_binding_ipv4"));
        if default_address.is_some_and(|address| address != "0.0.0.0") {
            return Err(network.invalid(
                "cannot give its ports a default address; write the address before each port",
            ));
        }
        create.options.retain(|key, _| !key.starts_with(BRIDGE_OPTION));
    }

    create.labels = context
        .labels(network.get("labels").map_or_else(|| Ok(BTreeMap::new()), |node| node.labels())?);
    create.internal = boolean("internal")?.unwrap_or_default();
    create.attachable = boolean("attachable")?.unwrap_or_default();
    create.enable_ipv4 = boolean("enable_ipv4")?;
    create.enable_ipv6 = boolean("enable_ipv6")?;
    create.ipam = network.get("ipam").map(|node| ipam(&node)).transpose()?;
    Ok(create)
}

fn ipam(node: &Node<'_>) -> Result<Ipam> {
    node.check_keys(&["driver", "config", "options"])?;
    let mut config = Vec::new();
    for item in node.get("config").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        item.check_keys(&["subnet", "ip_range", "gateway", "aux_addresses"])?;
        let text = |key: &str| item.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
        let subnet = text("subnet")?;
        if !subnet.is_empty() && subnet.parse::<ipnet::IpNet>().is_err() {
            return Err(item.invalid(format!("invalid CIDR address: {subnet}")));
        }

        config.push(IpamConfig {
            subnet,
            ip_range: text("ip_range")?,
            gateway: text("gateway")?,
            auxiliary_addresses: item
                .get("aux_addresses")
                .map_or_else(|| Ok(BTreeMap::new()), |node| node.labels())?,
        });
    }

    let driver = node.get("driver").map(|driver| driver.text()).transpose()?.unwrap_or_default();
    let options = node.get("options").map(|options| options.labels()).transpose()?;
    Ok(Ipam { driver, options, config })
}

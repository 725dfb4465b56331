//! Converts the published ports of a service. `docker stack` opens a port on all addresses, so only
//! `--compose` accepts a single one.

use super::context::StackContext;
use crate::ComposeError;
use crate::error::{IGNORING_ADDRESS, Result};
use crate::node::Node;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use swarm_types::bound_ports::{BoundPort, PUBLISH_LABEL};
use swarm_types::{Labels, PortConfig, PublishMode, ServiceSpec};

/// The ports of one service for which the file names a host address.
#[derive(Debug, Clone)]
pub(super) struct HostAddressPorts {
    key: String,
    pub(super) service_name: String,
    /// Each entry has its short form and its ports.
    entries: Vec<(String, Vec<PortConfig>)>,
}

impl HostAddressPorts {
    pub(super) fn for_stack(context: &StackContext<'_>) -> Result<Vec<Self>> {
        // With `--compose`, such a port is open only on its address.
        if context.is_compose() {
            return Ok(Vec::new());
        }

        let mut services = Vec::new();
        for (key, service) in context.section("services") {
            let mut entries = Vec::new();
            for item in items(service)? {
                if let Some(text) = short_form_with_address(&item)? {
                    entries.push((text, port(&item)?));
                }
            }

            if !entries.is_empty() {
                let service_name = context.scoped_name(key);
                services.push(Self { key: key.clone(), service_name, entries });
            }
        }
        Ok(services)
    }

    /// Another target or mode also makes a port new, because it exposes something else.
    pub(super) fn reject_new(&self, deployed: Option<&ServiceSpec>) -> Result<()> {
        let identity = |port: &PortConfig| {
            format!(
                "{}:{}/{} {}",
                port.published_port, port.target_port, port.protocol, port.publish_mode
            )
        };
        let endpoint = deployed.and_then(|spec| spec.endpoint_spec.as_ref());
        let published = BTreeSet::from_iter(
            endpoint.into_iter().flat_map(|endpoint| &endpoint.ports).map(identity),
        );

        let is_new = |port: &PortConfig| !published.contains(&identity(port));
        match self.entries.iter().find(|(_, ports)| ports.iter().any(is_new)) {
            Some((port, _)) => {
                Err(ComposeError::HostAddress { service: self.key.clone(), port: port.clone() })
            }
            None => Ok(()),
        }
    }
}

/// Names the ports that are not open where the file says.
pub(super) fn warnings(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let ports = items(service)?;
    let bound: Vec<String> = ports
        .iter()
        .filter_map(|port| short_form_with_address(port).transpose())
        .collect::<Result<_>>()?;

    let path = &service.path;
    Ok(match super::networks::exclusive_network(context, service) {
        Some(network) if !ports.is_empty() => {
            vec![format!("Ignoring {path}.ports: the network {network} has no published ports")]
        }
        _ if bound.is_empty() => Vec::new(),
        // The text is Docker's.
        _ if !context.follows_compose("ports with an address") => bound
            .iter()
            .map(|port| format!("{IGNORING_ADDRESS} ({port}) service will listen on '0.0.0.0'"))
            .collect(),
        _ if bound.len() == ports.len() => Vec::new(),
        _ => vec![format!(
            "{path}.ports: one port has an address, so the others are also open only on the node \
             of each task"
        )],
    })
}

/// Returns `None` for a port that asks for all addresses.
pub(crate) fn short_form_with_address(port: &Node<'_>) -> Result<Option<String>> {
    let text = |key: &str, default: &str| {
        port.get(key).map_or_else(|| Ok(default.to_owned()), |node| node.text())
    };
    let address = text("host_ip", "")?;
    let address = address.trim_matches(['[', ']']);
    if address.is_empty() || address.parse().is_ok_and(|address: IpAddr| address.is_unspecified()) {
        return Ok(None);
    }

    let address = if address.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("[{address}]")
    } else {
        address.to_owned()
    };
    Ok(Some(format!(
        "{address}:{}:{}/{}",
        text("published", "")?,
        text("target", "")?,
        text("protocol", "tcp")?
    )))
}

/// Returns the port options that have no effect.
pub(super) fn ignored_keys(service: &Node<'_>) -> Result<Vec<String>> {
    Ok(items(service)?
        .iter()
        .flat_map(|port| port.present_keys("ports", &["app_protocol"]))
        .collect())
}

fn items<'a>(service: &Node<'a>) -> Result<Vec<Node<'a>>> {
    service.get("ports").map_or_else(|| Ok(Vec::new()), |ports| ports.items())
}

/// Returns the ports on all addresses in file order, and those on one address. The routing mesh
/// cannot serve a task with the latter.
pub(super) fn for_service(
    context: &StackContext<'_>,
    service: &Node<'_>,
) -> Result<(Vec<PortConfig>, BTreeSet<BoundPort>)> {
    let mut open = Vec::new();
    let mut bound = BTreeSet::new();
    let entries = if super::networks::exclusive_network(context, service).is_some() {
        Vec::new()
    } else {
        items(service)?
    };

    for item in entries {
        let is_bound = context.is_compose() && short_form_with_address(&item)?.is_some();
        let host = match item.get("host_ip") {
            Some(host) if is_bound => host,
            _ => {
                open.extend(port(&item)?);
                continue;
            }
        };

        let address: IpAddr = host
            .text()?
            .trim_matches(['[', ']'])
            .parse()
            .map_err(|_| host.invalid("must be an IP address"))?;
        let number = |port: u32| u16::try_from(port).expect("a parsed port has 16 bits");
        bound.extend(port(&item)?.into_iter().map(|port| BoundPort {
            published: SocketAddr::new(address, number(port.published_port)),
            target_port: number(port.target_port),
            protocol: port.protocol,
        }));
    }

    if !bound.is_empty() {
        open.iter_mut().for_each(|port| port.publish_mode = PublishMode::Host);
    }
    Ok((open, bound))
}

pub(super) fn add_bound_ports(
    service: &Node<'_>,
    ports: BTreeSet<BoundPort>,
    labels: &mut Labels,
) -> Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    if labels.contains_key(PUBLISH_LABEL) {
        return Err(service
            .invalid(format!("has both a port with an address and the label {PUBLISH_LABEL}")));
    }

    BoundPort::write_label(ports, labels);
    Ok(())
}

/// Converts a port in long syntax. `published` may be a range.
fn port(node: &Node<'_>) -> Result<Vec<PortConfig>> {
    node.check_keys(&[
        "name",
        "mode",
        "host_ip",
        "target",
        "published",
        "protocol",
        "app_protocol",
    ])?;

    let target = node.get("target").ok_or_else(|| node.invalid("must have a target"))?;
    let target = target.integer::<u16>()?;
    let published = match node.get("published") {
        None => 0..=0,
        Some(published) => {
            let text = published.text()?;
            let range =
                if text.is_empty() { Some(0..=0) } else { crate::short::port::range(&text) };
            range.ok_or_else(|| published.invalid(format!("invalid hostPort: {text}")))?
        }
    };

    let word =
        |key: &str| node.get(key).map(|word| word.text().map(|text| (word, text))).transpose();
    let protocol = word("protocol")?.map(|(node, text)| {
        text.parse().map_err(|_| node.invalid(format!("invalid proto: {text}")))
    });
    let publish_mode = word("mode")?.map(|(node, text)| {
        text.parse().map_err(|_| {
            node.invalid(format!(
                "invalid publish mode value ({text}): must be either 'ingress' or 'host'"
            ))
        })
    });

    let port = PortConfig {
        name: word("name")?.map(|(_, text)| text).unwrap_or_default(),
        protocol: protocol.transpose()?.unwrap_or_default(),
        target_port: target.into(),
        published_port: 0,
        publish_mode: publish_mode.transpose()?.unwrap_or_default(),
    };
    Ok(published.map(|published_port| PortConfig { published_port, ..port.clone() }).collect())
}

//! Parses the short port syntax `[PUBLISHED:]TARGET[/PROTOCOL]`. Both ports may be ranges.

use crate::ComposeError;
use crate::node::Node;
use crate::value::{Mapping, Value};
use std::ops::RangeInclusive;
use swarm_types::{PortConfig, PortProtocol, PublishMode};

/// Parses a port or a range, published on the routing mesh. Rejects a host IP. Error messages match
/// Docker's.
pub fn parse(text: &str) -> Result<Vec<PortConfig>, String> {
    match parse_with_host_ip(text)? {
        ("", ports) => Ok(ports),
        _ => Err("hostip is not supported".into()),
    }
}

/// Also accepts a leading host IP, and returns it or an empty string.
fn parse_with_host_ip(text: &str) -> Result<(&str, Vec<PortConfig>), String> {
    let (host, published, target) = match text.rsplitn(3, ':').collect::<Vec<_>>()[..] {
        [target, published, host] => (host, published, target),
        [target, published] => ("", published, target),
        _ => ("", "", text),
    };
    let (target, protocol) = target.split_once('/').unwrap_or((target, ""));
    check_host(host)?;
    if target.is_empty() {
        return Err(format!("no port specified: {text}<empty>"));
    }

    let targets = range(target).ok_or_else(|| format!("invalid containerPort: {target}"))?;
    let several_targets = targets.start() != targets.end();
    let publishes = match published {
        "" => 0..=0,
        _ => range(published).ok_or_else(|| format!("invalid hostPort: {published}"))?,
    };
    if !published.is_empty()
        && several_targets
        && targets.end() - targets.start() != publishes.end() - publishes.start()
    {
        return Err(format!(
            "invalid ranges specified for container and host Ports: {target} and {published}"
        ));
    }

    let protocol: PortProtocol = match protocol {
        "" => PortProtocol::Tcp,
        word => word.parse().map_err(|_| format!("invalid proto: {word}"))?,
    };

    let port = |target_port, published_port| PortConfig {
        protocol,
        target_port,
        published_port,
        publish_mode: PublishMode::Ingress,
        ..PortConfig::default()
    };
    let ports = if several_targets {
        // Without a published range, each target gets 0, which is a dynamic port.
        let publishes = publishes.chain(std::iter::repeat(0));
        targets.zip(publishes).map(|(target, published)| port(target, published)).collect()
    } else {
        publishes.map(|published| port(*targets.start(), published)).collect()
    };
    Ok((host, ports))
}

fn check_host(host: &str) -> Result<(), String> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if bare.is_empty() || bare.parse::<std::net::IpAddr>().is_ok() {
        Ok(())
    } else {
        Err(format!("invalid IP address: {host}"))
    }
}

/// Parses `PORT` or `FIRST-LAST`.
#[must_use]
pub fn range(text: &str) -> Option<RangeInclusive<u32>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok().map(u32::from);
    let first = number(first)?;
    let last = number(last)?;
    (first <= last).then_some(first..=last)
}

/// Converts a port entry to the long syntax.
pub(crate) fn to_long_syntax(node: &Node<'_>) -> Result<Vec<Value>, ComposeError> {
    if node.value.is_mapping() {
        return Ok(vec![node.value.clone()]);
    }

    let text = node.text()?;
    let (host, ports) = parse_with_host_ip(&text).map_err(|reason| node.invalid(reason))?;
    Ok(ports.iter().map(|port| to_mapping(host, port)).collect())
}

fn to_mapping(host: &str, port: &PortConfig) -> Value {
    let mut map = Mapping::new();
    if !host.is_empty() {
        map.insert("host_ip".into(), host.into());
    }
    map.insert("mode".into(), port.publish_mode.to_string().into());
    map.insert("target".into(), port.target_port.into());
    if port.published_port != 0 {
        map.insert("published".into(), port.published_port.into());
    }
    map.insert("protocol".into(), port.protocol.to_string().into());
    map.into()
}

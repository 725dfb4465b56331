//! Reads the placement constraints that Docker knows.

use std::net::IpAddr;
use swarm_types::Node;

pub(crate) struct DockerConstraint<'a> {
    pub(crate) key: &'a str,
    pub(crate) value: &'a str,
    is_negated: bool,
}

impl<'a> DockerConstraint<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (key, value) = text.split_once("==").or_else(|| text.split_once("!="))?;
        Some(Self { key: key.trim(), value: value.trim(), is_negated: !text.contains("==") })
    }

    /// Returns `None` for a constraint that Docker stores and our manager rejects.
    pub(crate) fn matches(&self, node: &Node) -> Option<bool> {
        let description = &node.description;
        let label = self.key.splitn(3, '.').nth(2).filter(|label| !label.is_empty());

        let actual = match self.key.to_ascii_lowercase().as_str() {
            "node.id" => node.id.as_str(),
            "node.hostname" => &description.hostname,
            "node.role" => node.spec.role.as_str(),
            "node.platform.os" => &description.platform.os,
            "node.platform.arch" => &description.platform.architecture,
            "node.ip" => {
                let subnet = self
                    .value
                    .parse()
                    .ok()
                    .or_else(|| self.value.parse::<IpAddr>().ok().map(ipnet::IpNet::from))?;
                let is_inside =
                    node.status.addr.parse().is_ok_and(|address: IpAddr| subnet.contains(&address));
                return Some(is_inside != self.is_negated);
            }
            key if key.starts_with("node.labels.") => {
                node.spec.labels.get(label?).map_or("", String::as_str)
            }
            key if key.starts_with("engine.labels.") => {
                description.engine.labels.get(label?).map_or("", String::as_str)
            }
            _ => return None,
        };

        Some(actual.eq_ignore_ascii_case(self.value) != self.is_negated)
    }
}

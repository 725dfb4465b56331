//! Parses the *bound ports* of a service. The engine of each task's node publishes them on one
//! address.
//!
//! Invariant: a bound port is only in the label, and never in the endpoint spec. A client or a
//! release that drops or ignores the label therefore closes the port, and does not open it on all
//! addresses.

use crate::{EndpointSpec, Labels, PortConfig, PortProtocol, PublishMode, ServiceSpec, SharedSpec};
use std::{collections::BTreeSet, fmt, net::SocketAddr, num::NonZeroU16};

pub const PUBLISH_LABEL: &str = "swarm.publish";
pub(super) const EXPECTED: &str = "up to 256 ports such as 127.0.0.1:5432:5432 or [::1]:53:53/udp";
/// The engine starts a process for each port.
const PORTS_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BoundPort {
    /// The engine chooses the number for port zero.
    pub published: SocketAddr,
    pub target_port: u16,
    pub protocol: PortProtocol,
}

impl BoundPort {
    /// A malformed label has no ports.
    #[must_use]
    pub fn of(labels: &Labels) -> BTreeSet<Self> {
        labels.get(PUBLISH_LABEL).and_then(|value| Self::parse_list(value)).unwrap_or_default()
    }

    /// Removes the label if there is no port.
    pub fn write_label(ports: impl IntoIterator<Item = Self>, labels: &mut Labels) {
        let value = Vec::from_iter(ports.into_iter().map(|port| port.to_string())).join(",");
        if value.is_empty() {
            labels.remove(PUBLISH_LABEL);
        } else {
            labels.insert(PUBLISH_LABEL.to_owned(), value);
        }
    }

    pub(super) fn parse_list(value: &str) -> Option<BTreeSet<Self>> {
        value
            .split(',')
            .enumerate()
            .map(|(index, text)| if index < PORTS_MAX { Self::parse(text.trim()) } else { None })
            .collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (published, target) = ports.rsplit_once(':')?;
        let published: SocketAddr = published.parse().ok()?;
        // `0.0.0.0` and `::` stand for all addresses.
        if published.ip().to_canonical().is_unspecified() {
            return None;
        }

        Some(Self {
            published,
            target_port: target.parse::<NonZeroU16>().ok()?.get(),
            protocol: protocol.parse().ok()?,
        })
    }

    /// Drops the address.
    #[must_use]
    pub fn to_host_port(self) -> PortConfig {
        PortConfig {
            name: String::new(),
            protocol: self.protocol,
            target_port: self.target_port.into(),
            published_port: self.published.port().into(),
            publish_mode: PublishMode::Host,
        }
    }
}

impl fmt::Display for BoundPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}/{}", self.published, self.target_port, self.protocol)
    }
}

impl ServiceSpec {
    /// Returns the ports that count for conflicts, grants and quotas. A bound port counts as one in
    /// host mode. Never publish the result.
    pub fn claimed_ports(&self) -> impl Iterator<Item = PortConfig> {
        claimed_ports(self.endpoint_spec.as_ref(), &self.labels)
    }
}

impl SharedSpec {
    /// Like [`ServiceSpec::claimed_ports`].
    pub fn claimed_ports(&self) -> impl Iterator<Item = PortConfig> {
        claimed_ports(self.endpoint.as_ref(), &self.service_labels)
    }

    /// Returns the fixed numbers that a task needs for itself on its node.
    #[must_use]
    pub fn claimed_host_ports(&self) -> Vec<(PortProtocol, u32)> {
        let ports = self.claimed_ports();
        let fixed =
            ports.filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
        fixed.map(|port| (port.protocol, port.published_port)).collect()
    }
}

fn claimed_ports(
    endpoint: Option<&EndpointSpec>,
    labels: &Labels,
) -> impl Iterator<Item = PortConfig> {
    let on_all_addresses = endpoint.into_iter().flat_map(|endpoint| &endpoint.ports).cloned();
    let bound = BoundPort::of(labels).into_iter().map(BoundPort::to_host_port);
    on_all_addresses.chain(bound)
}

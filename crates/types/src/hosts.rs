//! Describes the hosts that use the identity of one node. A cloned disk makes two of them.

use crate::Timestamp;
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr};

/// The managers and the copy itself give the same advice.
pub const COPY_ADVICE: &str = "Give the copy an identity of its own: run `swarm leave --force` \
    there, and then `swarm join`. If the copy should replace the other host, switch that host \
    off, and run `swarm reconnect --advertise-addr ADDRESS` on the copy";

/// Tells a host from its copies, which share everything on its disk.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostAddress {
    /// The source of its connections. The hosts behind one NAT share it.
    pub source: String,
    pub data_path: Option<IpAddr>,
}

impl HostAddress {
    /// Prefers the data path address, because the source varies with the manager that the host
    /// dials.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.data_path.or_else(|| self.source.parse().ok())
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.data_path, self.source.parse::<IpAddr>()) {
            (Some(own), Ok(source)) if own != source && !source.is_loopback() => {
                write!(f, "{own} (via {source})")
            }
            (Some(own), _) => write!(f, "{own}"),
            (None, _) => f.write_str(&self.source),
        }
    }
}

/// What a node records about other hosts than its current one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHosts {
    /// Counts the registrations with new addresses. Each one ends the earlier sessions.
    pub moves: u64,
    /// The host that was silent when a newly started agent took the node to another address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousHost>,
    /// The last host from which `previous` took the node back, with the time of that return.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub displaced: Option<OtherHost>,
    /// The refused hosts that still run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<OtherHost>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousHost {
    pub address: HostAddress,
    /// They tell two hosts apart that advertise the address of one NAT.
    pub interface_addresses: Vec<IpAddr>,
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherHost {
    pub address: HostAddress,
    pub since: Timestamp,
}

//! Reads the counters of the published ports. A NAT chain sees only the first packet of a
//! connection, so they count connections.

use std::collections::BTreeMap;

use crate::desired::Protocol;
use crate::error::Error;
use crate::names::Prefix;
use crate::netfilter::load_balancer::Frontend;
use crate::netfilter::nf_tables;

/// A counter survives changes of its port's backends. It restarts when the table is reloaded, and
/// disappears with the last backend.
#[derive(Debug)]
pub struct PortCounters(BTreeMap<String, u64>);

impl PortCounters {
    /// Reads the counters in the calling thread's namespace, and sums both address families.
    pub fn observe(prefix: Prefix) -> Result<Self, Error> {
        nf_tables::read_counters(&prefix.to_string())
            .map(Self)
            .map_err(|source| Error::Run { program: "nftables over netlink", source })
    }

    #[must_use]
    pub fn connections(&self, protocol: Protocol, port: u16) -> Option<u64> {
        self.0.get(&Frontend::Port(protocol, port).chain()).copied()
    }
}

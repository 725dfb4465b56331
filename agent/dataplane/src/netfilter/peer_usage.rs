//! Lets the kernel list the nodes that this node has sent traffic to within the last second.
//!
//! The rule is in the namespaces that have VXLAN sockets: the host's and the tunnel's. On the host
//! it is part of the table of `isolation`.

use std::io;
use std::net::IpAddr;

use netlink_sys::Socket;

use crate::desired::Family;
use crate::names::Prefix;
use crate::netfilter::load_balancer::{Table, block, type_of};
use crate::netfilter::nf_tables;

const SET: &str = "peers_in_use";

/// Returns the set and its chain.
pub(super) fn declarations(family: Family, data_port: u16) -> String {
    let mut text = String::new();
    block(
        &mut text,
        &format!("set {SET}"),
        &[format!("type {}; size 65535; flags dynamic, timeout; timeout 1s;", type_of(family))],
    );

    // The offset is that of the inner Ethernet type. Probes and their replies are no traffic,
    // whether ARP or those of the doctor. Unlike `update`, `add` writes only once per timeout, so
    // the cores do not contend for the element.
    let record = format!(
        "udp dport {data_port} @th,224,16 != 0x0806 @th,224,16 != 0x88b5 \
         add @{SET} {{ {family} daddr }}"
    );
    // The priority precedes that of firewalls, which may be the reason why a node is unreachable.
    block(
        &mut text,
        "chain to_peers",
        &["type filter hook output priority -500; policy accept;".into(), record],
    );
    text
}

pub(crate) fn tunnel_table(prefix: Prefix, data_port: u16) -> Table {
    Table::of_chains(Family::V4, prefix.isolation_table(), declarations(Family::V4, data_port))
}

/// Removes the set from the output of `nft list`, because its elements change with the traffic.
pub(super) fn without_set(listing: String) -> String {
    if let Some((before, set)) = listing.split_once(&format!("\tset {SET} {{"))
        && let Some((_, after)) = set.split_once("\n\t}")
    {
        return [before, after].concat();
    }
    listing
}

#[derive(Debug)]
pub(crate) struct UsageReader {
    socket: Socket,
    family: Family,
    table: String,
}

impl UsageReader {
    /// Reads the set of the calling thread's namespace, and keeps that namespace alive.
    pub(crate) fn open(prefix: Prefix, family: Family) -> io::Result<Self> {
        Ok(Self { socket: nf_tables::open()?, family, table: prefix.isolation_table() })
    }

    /// Returns the destinations of the VXLAN packets. After an error the reader is unusable.
    pub(crate) fn read(&self) -> io::Result<Vec<IpAddr>> {
        nf_tables::read_addresses(&self.socket, self.family, &self.table, SET)
    }
}

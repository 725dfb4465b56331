//! Accepts the VXLAN packets of this node's networks only from other nodes, and only on an
//! interface that leads to them.
//!
//! The rules are part of the table of `isolation`. They name each VNI, because other programs may
//! use the same port. They also cover the probes of `swarm doctor`, which so reports a node whose
//! packets arrive from another address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::desired::{DesiredState, Family};
use crate::devices::vxlan::MESH_VNI;
use crate::names::TUNNELLED_TRANSIT_VNI;
use crate::netfilter::load_balancer::{block, type_of, with_elements};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DataPathFilter {
    nodes: BTreeSet<IpAddr>,
    vnis: BTreeSet<u32>,
}

impl DataPathFilter {
    pub(super) fn of(desired: &DesiredState) -> Self {
        let vnis = desired
            .networks
            .values()
            .map(|network| network.vni)
            .filter(|vni| *vni != TUNNELLED_TRANSIT_VNI)
            .chain([MESH_VNI])
            .collect();
        Self { nodes: desired.nodes.values().map(|peer| peer.vtep).collect(), vnis }
    }

    /// `interface` has the data path address. A routed address may be on `lo`, so the reverse path
    /// counts too.
    pub(super) fn add_chains(
        &self,
        table: &mut String,
        family: Family,
        data_port: u16,
        interface: Option<&str>,
    ) {
        let nodes = Vec::from_iter(
            self.nodes.iter().filter(|node| Family::of(**node) == family).map(IpAddr::to_string),
        );
        block(table, "set nodes", &with_elements(&format!("type {}", type_of(family)), &nodes));

        let mut from_nodes = Vec::new();
        if let Some(name) = interface {
            from_nodes.push(format!("iifname \"{name}\" {family} saddr @nodes accept"));
        }
        from_nodes.push(format!("{family} saddr @nodes fib saddr . iif oif != 0 accept"));
        from_nodes.push("fib daddr type { local, broadcast, multicast, anycast } drop".into());
        block(table, "chain from_nodes", &from_nodes);

        let vnis = Vec::from_iter(self.vnis.iter().map(u32::to_string)).join(", ");
        // Older kernels look up the reverse path only in this hook. The offsets are those of the
        // VNI and of the inner Ethernet type.
        let data_path = [
            "type filter hook prerouting priority -1; policy accept;".into(),
            format!("udp dport {data_port} @th,96,24 {{ {vnis} }} goto from_nodes"),
            format!("udp dport {data_port} @th,96,24 0 @th,224,16 0x88b5 goto from_nodes"),
        ];
        block(table, "chain data_path", &data_path);
    }
}

//! Connects the reverse proxies to the tasks of any network, without a change to those tasks.
//!
//! A *transit network* is a network without containers, on which each node has one address. A proxy
//! opens its sockets in that namespace. The subnets of a cluster never overlap, so the transit
//! network routes by the task's own address: first to the task's node, and there over a veth pair
//! into the namespace of the task's network. That namespace replaces the source with its gateway,
//! so the task needs no route.
//!
//! Invariants:
//! - An encrypted network is linked only to the encrypted transit network, so no failure sends its
//!   packets in plain text.
//! - The task's node admits only the routed ports. A task sends nothing but replies to a transit
//!   network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use crate::desired::{DesiredState, Network, Subnet, TransitRole, TransitTarget};
use crate::devices::kernel::{Kernel, VethEnd};
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{
    Prefix, TRANSIT_GROUP, TRANSIT_LINK, TRANSIT_RANGE, TUNNELLED_TRANSIT_VNI, target_link,
    transit_address,
};
use crate::netfilter::conntrack;
use crate::report::Report;

/// The VNI of both transit networks, whose sockets are in different namespaces. It is never
/// allocated to a network.
pub const TRANSIT_VNI: u32 = (1 << 24) - 2;

/// Returns the key of a transit network in [`DesiredState::networks`].
#[must_use]
pub fn transit_id(is_encrypted: bool) -> &'static str {
    if is_encrypted { "proxy-tunnel" } else { "proxy-plain" }
}

/// Counts the open connections from the proxies to a task of this node. Blocks on the kernel.
pub fn count_transit_connections(
    prefix: Prefix,
    network: &str,
    task: Ipv4Addr,
) -> Result<usize, Error> {
    let Some(namespace) = Netns::of_network(prefix, network)? else { return Ok(0) };
    namespace.enter(|| conntrack::count_open_tcp(TRANSIT_RANGE.into(), task.into()))
}

/// The part of a transit network that one node needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transit {
    pub is_encrypted: bool,
    pub mtu: u32,
    /// The indexes of the other nodes that run a proxy.
    pub proxies: BTreeSet<u16>,
    /// The routed tasks on this node, with the id of their network and their routed TCP ports.
    pub local: BTreeMap<Ipv4Addr, (String, BTreeSet<u16>)>,
    /// The routed tasks on other nodes, with the index of their node.
    pub remote: BTreeMap<IpAddr, u16>,
}

impl DesiredState {
    /// Adds a transit network and its links. Omits the local tasks whose network this node does not
    /// provide.
    pub fn add_transit(
        &mut self,
        Transit { is_encrypted, mtu, proxies, local, mut remote }: Transit,
    ) {
        let mut targets = BTreeMap::new();
        for (address, (id, ports)) in local {
            let Some(network) = self.networks.get_mut(&id) else { continue };
            // An encrypted network is linked only to the encrypted transit network.
            if network.encrypted != is_encrypted {
                continue;
            }
            let Some(subnet) = network.subnet_of(address.into()) else { continue };

            targets.insert(
                address,
                TransitTarget { vni: network.vni, gateway: subnet.gateway, ports },
            );
            network.transit = TransitRole::Target(transit_id(is_encrypted));
        }

        remote.extend(proxies.into_iter().map(|node| (transit_address(node).into(), node)));
        let own = transit_address(self.node);
        let network = Network {
            vni: TRANSIT_VNI,
            subnets: vec![Subnet { range: Ipv4Net::from(own).into(), gateway: own.into() }],
            mtu,
            tcp_mtu: None,
            encrypted: is_encrypted,
            local: BTreeSet::new(),
            remote,
            services: BTreeMap::new(),
            transit: TransitRole::Transit(targets),
            avoided: BTreeSet::new(),
            contested: BTreeSet::new(),
        };
        self.networks.insert(transit_id(is_encrypted).to_owned(), network);
    }

    /// Moves all networks into the tunnel. Call it after [`Self::add_transit`]. Each keeps its
    /// namespace, and so its connections.
    pub fn encrypt_all(&mut self) {
        for network in self.networks.values_mut() {
            network.encrypted = true;
        }

        if let Some(transit) = self.networks.get_mut(transit_id(false)) {
            transit.vni = TUNNELLED_TRANSIT_VNI;
        }
    }
}

/// Creates the veth pair between a target network and its transit network.
pub(crate) fn ensure_link(
    prefix: Prefix,
    transit: &str,
    network: &Network,
    namespace: &Netns,
    report: &mut Report,
) -> Result<(), Error> {
    let (transit, _) = Netns::ensure(&prefix.namespace(transit))?;
    let far = target_link(network.vni);
    let ends = [(namespace, TRANSIT_LINK), (&transit, far.as_str())];
    if ensure_ends(ends, network.mtu, report)? {
        return Ok(());
    }

    // A single end belongs to a pair whose other namespace was replaced.
    for (namespace, name) in ends {
        namespace.enter(|| {
            Kernel::with_connection(async |kernel| kernel.delete_link_named(name).await)
        })?;
    }

    let here = VethEnd { name: TRANSIT_LINK, mac: None };
    let there = VethEnd { name: &far, mac: None };
    namespace.enter(|| {
        Kernel::with_connection(async |kernel| {
            kernel.add_veth_pair(here, there, transit.fd(), network.mtu).await
        })
    })?;
    report.record_addition(format_args!("device {TRANSIT_LINK}"));

    if ensure_ends(ends, network.mtu, &mut Report::default())? {
        Ok(())
    } else {
        Err(Error::NoNetwork(far))
    }
}

/// Configures both ends of a link. Returns `false` if one is missing.
fn ensure_ends(ends: [(&Netns, &str); 2], mtu: u32, report: &mut Report) -> Result<bool, Error> {
    for (namespace, name) in ends {
        let configure = async |kernel: &Kernel| {
            let Some(link) = kernel.links().await?.remove(name) else { return Ok(false) };

            if link.mtu != mtu {
                kernel.set_mtu(link.index, mtu).await?;
                report.record_replacement(format_args!("the MTU of device {name}"));
            }
            kernel.ensure_group(name, &link, TRANSIT_GROUP, report).await?;
            kernel.ensure_up(name, &link, report).await.map(|()| true)
        };

        if !namespace.enter(|| Kernel::with_connection(configure))? {
            return Ok(false);
        }
    }
    Ok(true)
}

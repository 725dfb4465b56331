//! Finds the interface of the data path.

use std::{collections::BTreeSet, net::IpAddr};
use swarm_dataplane::{Error, Underlay};
use swarm_protocol::NetworkView;

/// Returns the interface that carries the data path of `address`. Blocks.
///
/// An address on no interface belongs to a 1:1 NAT, unless it was `once_local`: a VPN that is down
/// must not move the traffic elsewhere.
pub fn observe_underlay(
    address: IpAddr,
    view: &NetworkView,
    once_local: &BTreeSet<IpAddr>,
) -> Result<Option<Underlay>, Error> {
    if once_local.contains(&address) {
        return Underlay::observe(address, std::iter::empty());
    }

    let beyond_nat = std::iter::once(address).chain(view.nodes.values().map(|node| node.vtep));
    Underlay::observe(address, beyond_nat)
}

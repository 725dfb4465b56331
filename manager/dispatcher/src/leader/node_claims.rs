//! Decides which of a node's statements about itself are stored. Does no I/O.
//!
//! Invariant: the claim of one node never displaces that of another. A data path address needs no
//! such rule: agents on one host share it, and the kernel's tables have one entry per data path
//! index, which the planner assigns.

use std::net::IpAddr;
use swarm_state::Node;
use swarm_types::{GenericResource, NodeDescription, NodeDevice};

/// Far above any real count. The scheduler adds the counts of one kind, and the sum must not
/// overflow.
const GENERIC_COUNT_MAX: i64 = 1 << 40;

/// Reverts the parts of `claimed` that the node may not claim, and returns the reasons. `stored` is
/// the same node before its claim.
pub(super) fn restrict_claims<'a, I: Iterator<Item = &'a Node>>(
    stored: &Node,
    claimed: &mut Node,
    others: impl Fn() -> I,
) -> Vec<String> {
    let mut refusals = Vec::new();
    let key_of = |node: &Node| node.tunnel.map(|tunnel| tunnel.public_key);

    // WireGuard identifies a peer by its key, so the second node would take over the traffic of the
    // first.
    if let Some(key) = key_of(claimed)
        && Some(key) != key_of(stored)
        && let Some(holder) = others().find(|other| key_of(other) == Some(key))
    {
        refusals.push(format!("node {} has the same WireGuard key", holder.id()));
        claimed.tunnel = stored.tunnel;
    }

    // The hostname selects a node in constraints. A new node may have any hostname, because the
    // operator has admitted it.
    let old = &stored.api.description.hostname;
    let new = &mut claimed.api.description.hostname;
    if !old.is_empty() && old != new {
        // Constraints ignore case. An empty name would make the next claim look like a new node's.
        let holder = others()
            .find(|other| other.api.description.hostname.to_lowercase() == new.to_lowercase());
        let refusal = match holder {
            Some(holder) => Some(format!("node {} has the hostname {new}", holder.id())),
            None if new.is_empty() => Some("the hostname is empty".to_owned()),
            None => None,
        };
        if let Some(refusal) = refusal {
            refusals.push(refusal);
            new.clone_from(old);
        }
    }

    if let Some(address) = claimed.data_path_addr.take_if(|address| !is_host_address(*address)) {
        refusals.push(format!("the data path address {address} is not that of one host"));
    }

    claimed.host_addresses.truncate(NodeDescription::ADDRESSES_MAX);
    claimed.host_subnets.truncate(NodeDescription::SUBNETS_MAX);
    NodeDevice::enforce_limits(&mut claimed.devices);

    let resources = &mut claimed.api.description.resources;
    resources.nano_cpus = resources.nano_cpus.max(0);
    resources.memory_bytes = resources.memory_bytes.max(0);
    for resource in &mut resources.generic_resources {
        if let GenericResource::Discrete { value, .. } = resource {
            *value = (*value).clamp(0, GENERIC_COUNT_MAX);
        }
    }

    refusals
}

fn is_host_address(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != IpAddr::from([255; 4])
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{NodeId, NodeState, Timestamp, TunnelEndpoint};

    fn node(number: u8, state: NodeState) -> Node {
        let node = swarm_fixtures::node(
            NodeId::from_random([number; 16]),
            &format!("h{number}"),
            state,
            Timestamp::default(),
        );
        Node { tunnel: Some(TunnelEndpoint { public_key: [number; 32], port: 1 }), ..node }
    }

    #[test]
    fn a_claim_never_displaces_that_of_another_node() {
        let stored = node(1, NodeState::Ready);
        let others = [node(2, NodeState::Ready), node(3, NodeState::Down)];
        let check = |what: &str, is_stored: bool, claim: &dyn Fn(&mut Node)| {
            let mut claimed = stored.clone();
            claim(&mut claimed);
            let expected = if is_stored { claimed.clone() } else { stored.clone() };
            let refusals = restrict_claims(&stored, &mut claimed, || others.iter());
            assert_eq!((claimed, refusals.is_empty()), (expected, is_stored), "{what}");
        };
        for (number, is_stored) in [(1, true), (2, false), (3, false), (4, true)] {
            check("key", is_stored, &|node| {
                node.tunnel = Some(TunnelEndpoint { public_key: [number; 32], port: 2 })
            });
        }
        for (hostname, is_stored) in
            [("h2", false), ("H2", false), ("h3", false), ("", false), ("h4", true)]
        {
            check(hostname, is_stored, &|node| node.api.description.hostname = hostname.into());
        }
        for (address, is_stored) in [
            ("10.0.0.2", true),
            ("0.0.0.0", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("ff02::1", false),
        ] {
            check(address, is_stored, &|node| node.data_path_addr = address.parse().ok());
        }
    }

    #[test]
    fn claimed_devices_are_few_printable_and_distinct() {
        let stored = node(1, NodeState::Ready);
        let names = ["a\n".to_owned(), "a".repeat(1000), "0".to_owned()]
            .into_iter()
            .chain((0..1000).map(|number| number.to_string()));
        let devices =
            names.map(|name| NodeDevice { name, aliases: vec!["1".to_owned(); 10] }).collect();
        let mut claimed = Node { devices, ..stored.clone() };
        restrict_claims(&stored, &mut claimed, std::iter::empty);
        assert!(
            claimed
                .devices
                .iter()
                .flat_map(NodeDevice::names)
                .cloned()
                .eq((0..NodeDevice::PER_NODE_MAX - 3).map(|number| number.to_string()))
        );
    }

    #[test]
    fn claimed_resources_cannot_overflow_in_the_scheduler() {
        let count = |value| GenericResource::Discrete { kind: "gpu".into(), value };
        let stored = node(1, NodeState::Ready);
        let mut claimed = stored.clone();
        let resources = &mut claimed.api.description.resources;
        (resources.nano_cpus, resources.memory_bytes, resources.generic_resources) =
            (i64::MIN, -1, vec![count(i64::MAX), count(i64::MIN)]);
        restrict_claims(&stored, &mut claimed, std::iter::empty);
        let resources = claimed.api.description.resources;
        assert_eq!(
            (resources.nano_cpus, resources.memory_bytes, resources.generic_resources),
            (0, 0, vec![count(GENERIC_COUNT_MAX), count(0)])
        );
    }
}

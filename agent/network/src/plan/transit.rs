//! Plans the transit networks, which lead from the reverse proxies to the routed tasks.

use std::collections::BTreeSet;
use swarm_dataplane::Transit;
use swarm_protocol::NetworkView;
use swarm_types::NodeId;

/// Returns `None` if the node neither runs a proxy nor has a routed task on such a network.
pub(super) fn plan_transit(
    node: NodeId,
    view: &NetworkView,
    is_encrypted: bool,
    mtu: u32,
) -> Option<Transit> {
    let mut transit = Transit { is_encrypted, mtu, ..Transit::default() };
    for task in view.proxy.tasks.values().filter(|task| task.is_encrypted == is_encrypted) {
        if task.node == node {
            transit.local.insert(task.address, (task.network.to_string(), task.ports.clone()));
        } else if let Some(index) = view.nodes.get(&task.node).and_then(super::index) {
            transit.remote.insert(task.address.into(), index);
        }
    }

    let has_routed_tasks = !transit.local.is_empty();
    if has_routed_tasks {
        transit.proxies = view
            .nodes
            .values()
            .filter(|peer| peer.runs_proxy && peer.node != node)
            .filter_map(super::index)
            .collect();
    }

    if view.runs_proxy(node) || has_routed_tasks { Some(transit) } else { None }
}

/// Returns the nodes that `node` exchanges packets with on a transit network. The result may
/// include `node`.
pub fn transit_peers(node: NodeId, view: &NetworkView, is_encrypted: bool) -> BTreeSet<NodeId> {
    let mut peers: BTreeSet<_> = view
        .proxy
        .tasks
        .values()
        .filter(|task| task.is_encrypted == is_encrypted)
        .map(|task| task.node)
        .collect();

    // The node has a routed task, which every proxy may call.
    if peers.contains(&node) {
        peers.extend(view.nodes.values().filter(|peer| peer.runs_proxy).map(|peer| peer.node));
    }
    peers
}

//! Finds the routes and the nodes of the proxy.

use std::{collections::BTreeMap, net::IpAddr};
use swarm_planner::Constraint;
use swarm_routing::RouteSet;
use swarm_state::{Node, State};
use swarm_types::{NodeState, ProxySpec};

/// Returns no routes while the proxy is off. The older service wins a conflict.
pub(crate) fn compile_routes(state: &State) -> RouteSet {
    let Some(proxy) = state.proxy() else { return RouteSet::default() };
    let mut services: Vec<_> = state.services().collect();
    services.sort_by_key(|service| (service.created_at, service.id));
    let specs: Vec<_> = services.iter().map(|service| (service.id, &*service.current.spec)).collect();
    swarm_routing::compile(&specs, proxy)
}

/// Whether the node should run a proxy. A drained node does, because DNS still points to it.
pub(crate) fn runs_on(proxy: &ProxySpec, node: &Node) -> bool {
    proxy.enabled && proxy.constraints.iter().all(|text| Constraint::parse(text).is_ok_and(|constraint| constraint.matches(node)))
}

pub(super) fn has_ready_node(state: &State, proxy: &ProxySpec) -> bool {
    state.nodes().any(|node| node.api.status.state == NodeState::Ready && runs_on(proxy, node))
}

/// Returns the addresses that the managers know. A node may have more, for example behind NAT.
pub(super) fn node_addresses(state: &State) -> BTreeMap<IpAddr, &Node> {
    let addresses = |node: &Node| node.api.status.addr.parse::<IpAddr>().ok().into_iter().chain(node.data_path_addr);
    state.nodes().flat_map(|node| addresses(node).map(move |address| (address, &**node))).collect()
}

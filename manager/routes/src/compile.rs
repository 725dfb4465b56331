//! Finds the routes and the nodes of the proxy.

use std::collections::BTreeSet;
use swarm_planner::allocator::moved_entry_points::{EntryPointMove, list_route_moves};
use swarm_routing::{ManagerPorts, RouteSet, StackBoundaries};
use swarm_specs::Constraint;
use swarm_state::{Event, Node, Object, State};
use swarm_types::{Labels, NodeState, ProxySpec, ServiceId, ServiceSpec, access::Grants};

/// Tells by its labels whether messages may name an object.
pub(crate) type Visibility<'a> = &'a dyn Fn(&Labels) -> bool;

/// Returns no routes while the proxy is off. The older service wins a conflict, unless a deployment
/// has yet to move the route to it.
pub fn compile_routes(state: &State) -> RouteSet {
    compile_routes_for(state, &|_| true)
}

/// Returns the routes as they will be once the deployments have pruned their services and moved
/// their routes, or `None` if that changes none. A service gets such a route only then, and must
/// listen for it before.
#[must_use]
pub fn compile_routes_after_prunes(state: &State) -> Option<RouteSet> {
    let baselines = state.stacks().iter().flat_map(|stack| stack.deployment.prune.values());
    let mut yielding: BTreeSet<ServiceId> = baselines
        .filter_map(|baseline| state.service(baseline.id))
        .filter(|service| swarm_routing::has_routing_labels(&service.current.spec.labels))
        .map(|service| service.id)
        .collect();
    yielding.extend(list_moves(state).iter().map(|moved| moved.giver.id));

    if yielding.is_empty() { None } else { Some(compile_without(state, &yielding, &|_| true)) }
}

fn list_moves(state: &State) -> Vec<EntryPointMove<'_>> {
    state.stacks().iter().flat_map(|stack| list_route_moves(state, stack)).collect()
}

pub(crate) fn compile_routes_for(state: &State, shows: Visibility<'_>) -> RouteSet {
    compile_without(state, &BTreeSet::new(), shows)
}

fn compile_without(
    state: &State,
    ignored: &BTreeSet<ServiceId>,
    shows: Visibility<'_>,
) -> RouteSet {
    let Some(proxy) = state.proxy() else { return RouteSet::default() };

    let mut services: Vec<_> =
        state.services().filter(|service| !ignored.contains(&service.id)).collect();
    let receivers: BTreeSet<&str> = list_moves(state).iter().map(|moved| moved.receiver).collect();
    services.sort_by_key(|service| {
        (receivers.contains(service.current.spec.name.as_str()), service.created_at, service.id)
    });

    let specs: Vec<_> =
        services.iter().map(|service| (service.id, &*service.current.spec)).collect();
    compile_specs(state, &specs, proxy, shows)
}

pub fn compile_specs(
    state: &State,
    specs: &[(ServiceId, &ServiceSpec)],
    proxy: &ProxySpec,
    shows: Visibility<'_>,
) -> RouteSet {
    let restriction = &|labels: &Labels| state.access().restriction(labels).map(|policy| &**policy);
    let mut routes =
        swarm_routing::compile_within(specs, proxy, StackBoundaries { restriction, shows });

    if let Some((host, managers)) = web_ui(state) {
        routes.add_web_ui(&host, &managers, proxy);
    }
    routes
}

/// Returns the host of the web UI and its destination, while the proxy serves it.
pub fn web_ui(state: &State) -> Option<(String, ManagerPorts)> {
    let host = state.ui_host()?.to_owned();
    let addresses =
        state.managers().filter_map(|node| node.manager_addr.as_ref()?.rsplit_once(':'));
    let hosts = addresses.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()).collect();

    let port = state.api_port()?.port;
    let ca_certificate = state.cluster()?.user_ca.as_ref()?.chain.clone();
    Some((host, ManagerPorts { hosts, port, ca_certificate }))
}

/// Ignores a policy that a write under a quota has only renewed.
pub fn changes_restriction(event: &Event) -> bool {
    restricted_grants(event.old.as_ref()) != restricted_grants(event.new.as_ref())
}

fn restricted_grants(object: Option<&Object>) -> Option<&Grants> {
    match object {
        Some(Object::StackPolicy(policy)) if policy.restricted => Some(&policy.grants),
        _ => None,
    }
}

/// Whether the node should run a proxy. A drained node does, because DNS still points to it.
pub fn runs_on(proxy: &ProxySpec, node: &Node) -> bool {
    proxy.enabled
        && proxy
            .constraints
            .iter()
            .all(|text| Constraint::parse(text).is_ok_and(|constraint| constraint.matches(node)))
}

/// Whether the proxies split and count the requests of the service.
pub fn has_routed_canary(state: &State, service: &swarm_state::Service) -> bool {
    service.canary.is_some()
        && state.proxy().is_some()
        && swarm_routing::has_routing_labels(&service.current.spec.labels)
}

pub(crate) fn has_ready_node(state: &State, proxy: &ProxySpec) -> bool {
    state.nodes().any(|node| node.api.status.state == NodeState::Ready && runs_on(proxy, node))
}

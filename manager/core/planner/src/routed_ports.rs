//! Says to which ports the routes of a service lead, and which other services lack such a port.

use std::collections::{BTreeMap, BTreeSet};
use swarm_routing::{Backend, Route, RouteSet, StackBoundaries};
use swarm_specs::predicates::is_desired;
use swarm_state::{Service, State, Task};
use swarm_types::{Labels, ProxySpec, ServiceId, ServiceSpec};

/// The ports by the service that serves them.
pub type RoutedPorts = BTreeMap<ServiceId, BTreeSet<u16>>;

/// Returns the ports to which the routes of `service` and their middlewares lead.
#[must_use]
pub fn list_routed_ports(state: &State, service: &Service) -> RoutedPorts {
    group_ports(list_routes(state, service).iter().flat_map(Route::all_backends))
}

/// Returns the other services that lack a port to which `service` routes, each with such a task.
#[must_use]
pub fn list_closed_backends<'s>(
    state: &'s State,
    service: &Service,
) -> Vec<(&'s Service, &'s Task)> {
    select_closed(state, service, list_routed_ports(state, service))
}

/// Like [`list_closed_backends`], for the targets of some routers.
pub(crate) fn list_closed_targets<'s>(
    state: &'s State,
    service: &Service,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<(&'s Service, &'s Task)> {
    let routes = list_routes(state, service).into_iter();
    let selected = routes.filter(|route| is_selected(route.router_name()));
    select_closed(state, service, group_ports(selected.flat_map(|route| route.backends)))
}

fn select_closed<'s>(
    state: &'s State,
    service: &Service,
    routed: RoutedPorts,
) -> Vec<(&'s Service, &'s Task)> {
    let mut closed = Vec::new();
    for (id, ports) in routed {
        let Some(backend) = state.service(id) else { continue };

        // During an update of the backend its old tasks serve the route.
        if id == service.id || state.tasks_of_service(id).any(|task| task.is_available()) {
            continue;
        }

        let mut tasks = state.tasks_of_service(id);
        if let Some(task) = tasks.find(|task| awaits_routed_port(task, &ports)) {
            closed.push((&**backend, &**task));
        }
    }
    closed
}

fn awaits_routed_port(task: &Task, routed: &BTreeSet<u16>) -> bool {
    let Some(listening) = task.status.awaited_ports() else { return false };
    is_desired(task) && !listening.missing.routed.is_disjoint(routed)
}

fn group_ports(backends: impl Iterator<Item = Backend>) -> RoutedPorts {
    let mut ports = RoutedPorts::new();
    for backend in backends {
        ports.entry(backend.service).or_default().insert(backend.port);
    }
    ports
}

fn list_routes(state: &State, service: &Service) -> Vec<Route> {
    let spec = &*service.current.spec;
    let Some(proxy) = state.proxy() else { return Vec::new() };
    if !swarm_routing::has_routing_labels(&spec.labels) {
        return Vec::new();
    }

    // Most routes need no other service, and the labels of the whole cluster take long to read.
    let mut compiled = compile(state, &[(service.id, spec)], proxy);
    if !compiled.problems.is_empty() {
        let mut services = Vec::from_iter(state.services());
        services.sort_by_key(|other| (other.created_at, other.id));
        let specs = Vec::from_iter(services.iter().map(|other| (other.id, &*other.current.spec)));
        compiled = compile(state, &specs, proxy);
    }

    compiled.routes.into_iter().filter(|route| route.service == service.id).collect()
}

/// A restricted stack has its own names, so the `api` of another stack is none of its backends.
fn compile(state: &State, specs: &[(ServiceId, &ServiceSpec)], proxy: &ProxySpec) -> RouteSet {
    let restriction = &|labels: &Labels| state.access().restriction(labels).map(|policy| &**policy);
    swarm_routing::compile_within(specs, proxy, StackBoundaries { restriction, shows: &|_| true })
}

//! Says to which ports the routes of a service lead, and which other services lack such a port.

use std::collections::{BTreeMap, BTreeSet};
use swarm_routing::Route;
use swarm_specs::predicates::is_desired;
use swarm_state::{Service, State, Task};
use swarm_types::ServiceId;

/// Returns the other services that lack a port to which `service` routes, each with such a task.
#[must_use]
pub fn list_closed_backends<'s>(
    state: &'s State,
    service: &Service,
) -> Vec<(&'s Service, &'s Task)> {
    let mut closed = Vec::new();
    for (id, ports) in list_routed_ports(state, service) {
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

/// Returns the ports to which the routes of `service` lead, by the service that serves them.
#[must_use]
pub fn list_routed_ports(state: &State, service: &Service) -> BTreeMap<ServiceId, BTreeSet<u16>> {
    let spec = &*service.current.spec;
    let Some(proxy) = state.proxy() else { return BTreeMap::new() };
    if !swarm_routing::has_routing_labels(&spec.labels) {
        return BTreeMap::new();
    }

    // Most routes need no other service, and the labels of the whole cluster take long to read.
    let mut compiled = swarm_routing::compile(&[(service.id, spec)], proxy);
    if !compiled.problems.is_empty() {
        let mut services = Vec::from_iter(state.services());
        services.sort_by_key(|other| (other.created_at, other.id));
        let specs = Vec::from_iter(services.iter().map(|other| (other.id, &*other.current.spec)));
        compiled = swarm_routing::compile(&specs, proxy);
    }

    let mut ports = BTreeMap::<ServiceId, BTreeSet<u16>>::new();
    let own_routes = compiled.routes.iter().filter(|route| route.service == service.id);
    for backend in own_routes.flat_map(Route::all_backends) {
        ports.entry(backend.service).or_default().insert(backend.port);
    }
    ports
}

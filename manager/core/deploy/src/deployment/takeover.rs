//! Decides which pruned service must make way for another one, as after a rename.

use crate::history::repository_of;
use swarm_planner::allocator::awaited_ports::is_same_fixed_port;
use swarm_state::State;
use swarm_types::{ROUTE_LABEL, ServiceSpec};

pub(super) use swarm_planner::allocator::awaited_ports::needs_host_port;

/// Whether `spec` needs the data or a host port of a service that the deployment prunes. The other
/// services are pruned last.
#[must_use]
pub fn takes_over(state: &State, spec: &ServiceSpec, holder: &ServiceSpec) -> bool {
    takes_data(state, spec, holder) || needs_host_port(spec, holder)
}

pub(super) fn takes_data(state: &State, spec: &ServiceSpec, holder: &ServiceSpec) -> bool {
    swarm_data::volumes::contested_data(state, spec, holder).is_some()
}

/// Whether `new` gets the data, a port or the route of `old`.
pub(super) fn takes_work(state: &State, new: &ServiceSpec, old: &ServiceSpec) -> bool {
    takes_over(state, new, old) || shares_entry_point(old, new)
}

/// Whether the pruned service `old` would lose its work to `new` even if that has no task.
pub(crate) fn gives_way(state: &State, old: &ServiceSpec, new: &ServiceSpec, is_new: bool) -> bool {
    if takes_work(state, new, old) {
        return true;
    }

    // The deployment waits for a replica, and prunes only after its start.
    if new.mode.global.is_none() || old.mode.is_job() {
        return false;
    }

    // A global service may be ready without a task, and only its likeness tells a rename.
    repository_of(old) == repository_of(new) || is_new && old.mode.global.is_some()
}

/// Whether both specs have the same route, or publish the same port.
pub(super) fn shares_entry_point(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    if shares_route(one, other) {
        return true;
    }

    one.claimed_ports().any(|port| other.claimed_ports().any(|own| is_same_fixed_port(&port, &own)))
}

pub(super) fn shares_route(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let route = one.labels.get(ROUTE_LABEL);
    route.is_some() && route == other.labels.get(ROUTE_LABEL)
}

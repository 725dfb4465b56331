//! Lets a published port pass from one service to another.
//!
//! For example, a stack file renames `web` to `front`. Both specs name port 8080, and only the
//! endpoint of `web` has it. The tasks of `front` run meanwhile, and `front` gets the port when the
//! deployment prunes `web`. If `front` fails, `web` still serves. A port also
//! [moves](super::moved_entry_points) in this way between two services that stay.

use std::sync::Arc;
use swarm_specs::predicates::is_ingress_port;
use swarm_state::{Change, Object, Service, State};
use swarm_types::{
    PortConfig, PublishMode, ServiceId, ServiceSpec, access::stack_of, bound_ports::BoundPort,
    validate::PortInUse,
};

/// Returns the first ingress port of `spec` that a service other than `id` holds.
#[must_use]
pub fn find_awaited_port(state: &State, id: ServiceId, spec: &ServiceSpec) -> Option<PortInUse> {
    list_fixed_ports(spec).find_map(|port| {
        let holder = state.port_holder(port.protocol, port.published_port)?;
        if holder == id { None } else { Some(describe_conflict(state, port, holder)) }
    })
}

/// Gives the service the ports of its spec that have become free. Returns `None` if there is none.
#[must_use]
pub fn claim_free_ports(state: &State, service: &Service) -> Option<Change> {
    let is_free =
        |port: &&PortConfig| state.port_holder(port.protocol, port.published_port).is_none();
    let free = Vec::from_iter(list_lacking_ports(service).filter(is_free).cloned());
    if free.is_empty() {
        return None;
    }

    let mut claimant = service.clone();
    claimant.endpoint.ports.extend(free);
    Some(Change::update(Object::Service(Arc::new(claimant))))
}

/// Returns the spec without the ports that no service may have beside the `claimed` ones. Two
/// services may have one port in host mode, on different nodes.
#[must_use]
pub fn without_claimed_ports(spec: &ServiceSpec, claimed: &[PortConfig]) -> ServiceSpec {
    let is_free = |port: &PortConfig| {
        !claimed.iter().any(|claim| {
            is_same_fixed_port(port, claim) && (is_ingress_port(port) || is_ingress_port(claim))
        })
    };

    let mut rest = spec.clone();
    rest.endpoint_spec.get_or_insert_default().ports.retain(is_free);
    let bound = BoundPort::of(&spec.labels).into_iter();
    BoundPort::write_label(bound.filter(|port| is_free(&port.to_host_port())), &mut rest.labels);
    rest
}

/// Whether both name the same number and protocol, in any mode.
#[must_use]
pub fn is_same_fixed_port(one: &PortConfig, other: &PortConfig) -> bool {
    one.published_port != 0
        && (one.protocol, one.published_port) == (other.protocol, other.published_port)
}

/// Whether both specs publish one port, and one of them in host mode. An ingress port needs no
/// early removal, because it moves between running services.
#[must_use]
pub fn needs_host_port(spec: &ServiceSpec, holder: &ServiceSpec) -> bool {
    spec.claimed_ports().any(|port| {
        holder.claimed_ports().any(|held| {
            let modes = [port.publish_mode, held.publish_mode];
            is_same_fixed_port(&port, &held) && modes.contains(&PublishMode::Host)
        })
    })
}

pub(super) fn names_port(spec: &ServiceSpec, port: &PortConfig) -> bool {
    spec.claimed_ports().any(|own| is_same_fixed_port(&own, port))
}

pub(crate) fn lacks_port(service: &Service) -> bool {
    list_lacking_ports(service).next().is_some()
}

/// Returns the ingress ports that the spec names, and that the endpoint lacks.
pub(super) fn list_lacking_ports(service: &Service) -> impl Iterator<Item = &PortConfig> {
    list_fixed_ports(&service.current.spec).filter(move |port| {
        let mut published = service.endpoint.ports.iter();
        !published.any(|have| is_ingress_port(have) && is_same_fixed_port(have, port))
    })
}

/// Whether the last deployment of the stack of `claimant` prunes `holder`. That also holds after
/// its failure, so that the tasks of `claimant` keep showing the cause.
pub(super) fn is_pruned_for(state: &State, holder: ServiceId, claimant: &ServiceSpec) -> bool {
    let Some(name) = stack_of(&claimant.labels) else { return false };
    let Some(stack) = state.stacks().named(name) else { return false };

    stack.deployment.prune.values().any(|pruned| pruned.id == holder)
}

/// Whether the last deployment of the stack of `claimant` has both services, and gives the port to
/// only one of them. The claimant is then the receiver, or a giver whose update has rolled back.
pub(super) fn is_moved_between(
    state: &State,
    holder: ServiceId,
    claimant: &ServiceSpec,
    port: &PortConfig,
) -> bool {
    let Some(name) = stack_of(&claimant.labels) else { return false };
    let Some(stack) = state.stacks().named(name) else { return false };
    let Some(target) = state.stacks().revision(stack.deployment.target) else { return false };
    let Some(holder) = state.service(holder) else { return false };

    match (target.service(&holder.current.spec.name), target.service(&claimant.name)) {
        (Some(one), Some(other)) => names_port(&one.spec, port) != names_port(&other.spec, port),
        _ => false,
    }
}

/// Returns the same error as the API does.
pub(super) fn describe_conflict(state: &State, port: &PortConfig, holder: ServiceId) -> PortInUse {
    let name = state.service(holder).map(|s| s.current.spec.name.clone()).unwrap_or_default();
    PortInUse { port: port.published_port, mode: PublishMode::Ingress, name, id: holder }
}

pub(super) fn list_fixed_ports(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    let ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| is_ingress_port(port) && port.published_port != 0)
}

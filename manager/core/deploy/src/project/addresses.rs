//! Says where the `ipv4_address` of a service does not hold yet.

use std::net::IpAddr;
use swarm_specs::{postpones_fixed_addresses, predicates::is_on_node};
use swarm_state::{Key, Network, State};
use swarm_types::{ServiceSpec, access::stack_of, fixed_addresses};

/// `spec` names its networks.
pub(super) fn describe_addresses(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let addresses = fixed_addresses(&spec.labels);
    if addresses.is_empty() {
        return Vec::new();
    }

    let mut notes = Vec::new();
    let is_restricted = state.access().restriction(&spec.labels).is_some();
    for attachment in &spec.task_template.networks {
        let Some(network) = state.network_named(&attachment.target) else { continue };
        if is_restricted && stack_of(&network.spec.labels) != stack_of(&spec.labels) {
            continue;
        }

        if network.spec.is_node_local() {
            notes.push(format!("the engine chooses the address on network {}", attachment.target));
        }
        notes
            .extend(addresses.iter().filter_map(|own| describe_holder(state, spec, network, *own)));
    }

    if has_postponing_task(state, spec) {
        notes.push(format!(
            "only its next container gets the fixed address; \
             `swarm service update --force {}` replaces the present one",
            spec.name
        ));
    }

    notes.into_iter().map(|note| format!("service {}: {note}", spec.name)).collect()
}

/// Names a service of the same stack whose task has the address.
fn describe_holder(
    state: &State,
    spec: &ServiceSpec,
    network: &Network,
    address: IpAddr,
) -> Option<String> {
    let Key::Task(id) = state.address_holder(network.id, address)? else { return None };
    let holder = &state.service(state.task(id)?.service_id?)?.current.spec;
    if holder.name == spec.name || stack_of(&holder.labels) != stack_of(&spec.labels) {
        return None;
    }

    Some(format!("a new task waits for {address} until the task of {} is replaced", holder.name))
}

fn has_postponing_task(state: &State, spec: &ServiceSpec) -> bool {
    let Some(service) = state.service_named(&spec.name) else { return false };
    if stack_of(&service.current.spec.labels) != stack_of(&spec.labels) {
        return false;
    }

    let tasks = state.tasks_of_service(service.id).filter(|task| is_on_node(task));
    tasks.filter_map(|task| state.spec(task.spec)).any(|old| postpones_fixed_addresses(old))
}

//! The invariants of each committed state and of each transition between states.

use crate::{host::engine::LISTENING_PORT, intruder, topology::node_id};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{State, Task};
use swarm_types::{NodeId, PublishMode, ServiceId, TaskId, TaskState, claims::DataClaim};

/// Returns the first violated invariant.
pub(crate) fn check(before: &State, now: &State) -> Result<(), String> {
    forward_only(before, now)?;
    addresses(now)?;
    mesh_ports(now)?;
    readiness(now)?;
    crate::canary::check_tasks(now)?;
    forged_reports(now)?;
    deferred_stops(now)?;
    now.nodes().try_for_each(|node| resources(now, node.id()))
}

/// A replaced task with data never serves again.
fn deferred_stops(state: &State) -> Result<(), String> {
    let has_data = |task: &Task| {
        state.spec(task.spec).is_some_and(|spec| {
            DataClaim::of_template(&spec.template, &spec.service_labels).any(DataClaim::has_home)
        })
    };
    match state.tasks().find(|task| task.deferred_stop().is_some() && has_data(task)) {
        Some(task) => Err(format!("task {} keeps writing beside its successor", task.id)),
        None => Ok(()),
    }
}

/// A node may report the status of its own tasks only.
fn forged_reports(state: &State) -> Result<(), String> {
    let is_forged = |task: &&Arc<Task>| {
        task.status.message == intruder::FORGED
            && task.node_id != Some(node_id(intruder::HOST_INDEX))
    };
    match state.tasks().find(is_forged) {
        Some(task) => Err(format!("the state of task {} was reported by another node", task.id)),
        None => Ok(()),
    }
}

/// The log index and task states never go back, and a task never changes its node.
fn forward_only(before: &State, now: &State) -> Result<(), String> {
    if before.applied() > now.applied() {
        return Err(format!("index {} comes after {}", now.applied(), before.applied()));
    }
    for task in now.tasks() {
        let Some(old) = before.task(task.id) else { continue };
        if task.status.state < old.status.state || task.desired_state < old.desired_state {
            return Err(format!(
                "task {} went back from {} to {}",
                task.id,
                moves(old),
                moves(task)
            ));
        }
        if old.node_id.is_some() && old.node_id != task.node_id {
            return Err(format!("task {} moved to another node", task.id));
        }
    }
    Ok(())
}

fn moves(task: &Task) -> String {
    format!("{} (to be {})", task.status.state, task.desired_state)
}

fn is_on_node(task: &Task) -> bool {
    task.node_id.is_some()
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Holder {
    Task(TaskId),
    Service(ServiceId),
}

/// No two live objects share an address, and the address index contains exactly their addresses.
fn addresses(state: &State) -> Result<(), String> {
    let mut taken = BTreeMap::new();
    let of_tasks = state.tasks().filter(|task| !task.status.state.is_terminal()).flat_map(|task| {
        let addresses = task
            .attachments
            .iter()
            .flat_map(|a| a.addresses.iter().map(|address| (a.network, address.addr())));
        addresses.map(|address| (address, Holder::Task(task.id)))
    });
    let of_services = state.services().flat_map(|service| {
        service.virtual_addresses().map(|address| (address, Holder::Service(service.id)))
    });
    for (address, holder) in of_tasks.chain(of_services) {
        if let Some(other) = taken.insert(address, holder)
            && other != holder
        {
            return Err(format!("{other:?} and {holder:?} share the address {}", address.1));
        }
    }
    let mut held =
        state.networks().flat_map(|n| state.addresses_of(n.id).map(|(address, _)| (n.id, address)));
    match held.find(|address| taken.remove(address).is_none()) {
        Some((_, address)) => Err(format!("the address {address} is allocated but unused")),
        None if taken.is_empty() => Ok(()),
        None => Err(format!("addresses are in use but not allocated: {taken:?}")),
    }
}

/// No two services have the same port of the routing mesh.
fn mesh_ports(state: &State) -> Result<(), String> {
    let mut taken = BTreeSet::new();
    for service in state.services() {
        for port in service
            .endpoint
            .ports
            .iter()
            .filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port != 0)
        {
            if !taken.insert((port.protocol, port.published_port)) {
                return Err(format!("two services have port {} of the mesh", port.published_port));
            }
        }
    }
    Ok(())
}

/// A task with a published port and no health check is in service only after it has listened.
fn readiness(state: &State) -> Result<(), String> {
    for task in state.tasks().filter(|task| task.is_in_service()) {
        let rule = swarm_specs::port_rule(state, task, &BTreeSet::new()).unwrap_or_default();
        let is_checked = task.status.container_status.as_ref().is_some_and(|status| status.healthy);
        let listening = task.status.listening.as_ref();
        let listens = listening.is_some_and(|ports| ports.open.contains(&LISTENING_PORT));

        if !rule.published.is_empty() && !is_checked && !listens {
            return Err(format!("task {} is in service, and does not listen", task.id));
        }
    }
    Ok(())
}

/// A node's CPUs are not oversubscribed, and no host port is used twice.
fn resources(state: &State, node_id: NodeId) -> Result<(), String> {
    let Some(node) = state.node(node_id) else { return Ok(()) };
    let mut nano_cpus = 0;
    let mut ports = BTreeSet::new();
    for task in state.tasks_of_node(node_id).filter(|task| is_on_node(task)) {
        let Some(spec) = state.spec(task.spec) else {
            return Err(format!("task {} has no template", task.id));
        };
        let reserved = spec.template.resources.as_ref().and_then(|r| r.reservations.as_ref());
        nano_cpus += reserved.map_or(0, |r| r.nano_cpus);
        for port in spec
            .endpoint
            .iter()
            .flat_map(|e| &e.ports)
            .filter(|p| p.publish_mode == PublishMode::Host && p.published_port != 0)
        {
            if !ports.insert((port.protocol, port.published_port)) {
                return Err(format!(
                    "two tasks on node {node_id} have port {} of the host",
                    port.published_port
                ));
            }
        }
    }
    let has = node.api.description.resources.nano_cpus;
    // A node that never connected reports no resources and gets no tasks.
    if nano_cpus > has {
        Err(format!("node {node_id} has {has} nano CPUs, tasks on it reserve {nano_cpus}"))
    } else {
        Ok(())
    }
}

//! Refuses the write of a deployer if the constraints of the stack would part a slot from its data.
//!
//! Example: an admin's `shop_db` has filled a volume on a manager, and `shop` then gets a deployer.
//! The spec of that deployer may not run on a manager, and its task could start nowhere else.

use crate::{Admission, Denial, View, admission::missing_constraints, stack_defaults::mounts_of};
use swarm_data::volumes::{binding::Binding, records::VolumeRecords};
use swarm_specs::{
    Constraint,
    predicates::{is_desired, is_replica},
    template::Templates,
};
use swarm_state::{Service, State, Task};
use swarm_types::{NodeId, ServiceSpec, access::stack_of};

/// `spec` replaces that of `service`, and has the defaults of its stack. The spec of an admin gets
/// no constraint that would fail this check.
pub fn check_data_stays_reachable(
    view: &View,
    service: &Service,
    spec: &ServiceSpec,
) -> Result<(), Denial> {
    if view.principal.is_cluster_admin() {
        return Ok(());
    }
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };

    let state = &view.state;
    let running = &service.current.spec;
    let policy = Admission::of_stack(view, stack).policy;
    let still_missing = missing_constraints(&policy, &spec.task_template);
    let mut gained = missing_constraints(&policy, &running.task_template);
    gained.retain(|text| !still_missing.contains(text));

    for text in gained {
        let Ok(constraint) = Constraint::parse(text) else { continue };

        for (id, volume) in list_awaited_data(state, service) {
            let is_excluded = state.node(id).is_some_and(|node| !constraint.matches(node));
            let is_dropped = has_mount(running, &volume) && !has_mount(spec, &volume);
            if !is_excluded || is_dropped {
                continue;
            }

            let exemption = if policy.constraints.contains(text) {
                format!("swarm stack quota {stack} --constraint-rm '{text}'")
            } else {
                format!("swarm stack grant {stack} --managers")
            };
            return Err(Denial(format!(
                "this change gives service {} the constraint {text} of its stack, and its task \
                 would wait for {volume} on node {}; an admin first runs \
                 `swarm volume move {volume} NODE` or `{exemption}`",
                spec.name,
                state.hostname(id)
            )));
        }
    }

    Ok(())
}

/// Returns the node and the data for which the successor of each replica would wait.
fn list_awaited_data(state: &State, service: &Service) -> Vec<(NodeId, String)> {
    let mut templates = Templates::default();
    if let Some(template) = state.spec(service.current.template) {
        templates.insert(state, template);
    }
    let records = VolumeRecords::new(state);

    let mut awaited = Vec::new();
    for task in state.tasks_of_service(service.id) {
        if !is_replica(task) || !is_desired(task) {
            continue;
        }

        let mut successor = Task::clone(task);
        successor.node_id = None;
        successor.spec = service.current.template;
        if let Binding::Node { node, volume } = records.binding(&successor, &templates) {
            awaited.push((node, volume));
        }
    }
    awaited
}

fn has_mount(spec: &ServiceSpec, source: &str) -> bool {
    mounts_of(&spec.task_template).any(|mount| mount.source == source)
}

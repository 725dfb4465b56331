//! Checks that a pass stops a task only if a client has asked for that, or the slot gains by it.

use super::members;
use crate::world::World;
use swarm_planner::orchestrator::has_container_files;
use swarm_specs::{
    has_current_spec,
    predicates::{is_on_node, is_stop_final},
    service_status::replicas,
};
use swarm_state::{State, Task};
use swarm_types::{Availability, NodeState, TaskState, placement::Affinity};

pub(super) fn run_checked_pass(world: &mut World) {
    let before = world.state.clone();
    let plan = world.step();
    let after = &world.state;

    for task in before.tasks().filter(|task| may_run(task)) {
        if after.task(task.id).is_some_and(|task| may_run(task)) {
            continue;
        }

        let is_justified = [&before, after]
            .into_iter()
            .any(|state| is_requested(state, task) || has_replacement(state, task));
        assert!(is_justified, "{task:?} stops without a gain:\n{plan}");
    }

    if let Err(violation) = members::check_pass(&before, after) {
        panic!("{violation}:\n{plan}{}", world.tasks(super::database::MEMBERS));
    }
}

pub(super) fn may_run(task: &Task) -> bool {
    is_on_node(task) && !is_stop_final(task)
}

pub(super) fn is_node_down(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    node.is_some_and(|node| node.api.status.state == NodeState::Down)
}

pub(super) fn is_requested(state: &State, task: &Task) -> bool {
    let Some(node) = task.node_id.and_then(|id| state.node(id)) else { return true };
    let Some(stored) = state.task(task.id) else { return true };
    let is_drained = node.api.spec.availability == Availability::Drain
        && !(node.api.spec.is_rebooting() && must_survive_reboot(state, task));
    if is_drained || stored.desired_state == TaskState::Remove {
        return true;
    }

    // The end of a canary, a run or a primary ends its tasks.
    let has_lost_primary =
        task.primary().is_some_and(|id| state.task(id).is_none_or(|primary| !may_run(primary)));
    if task.is_canary() || task.job_iteration.is_some() || has_lost_primary {
        return true;
    }
    if !has_current_spec(state, task) || state.volumes().active_moves().count() > 0 {
        return true;
    }

    let placement = state.spec(task.spec).and_then(|spec| spec.template.placement.as_ref());
    let has_constraints = placement.is_some_and(|placement| !placement.constraints.is_empty());
    !is_node_down(state, task) && (has_constraints || has_placement_rules(state) && task.slot == 0)
}

pub(super) fn has_placement_rules(state: &State) -> bool {
    state.services().any(|service| !Affinity::of(&service.current.spec.labels).is_empty())
}

fn must_survive_reboot(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    let is_irreplaceable = service.current.spec.mode.is_global() || replicas(service) == 1;

    is_irreplaceable && has_container_files(state, task) && !task.is_being_replaced()
}

/// The task of a node that is down yields only to a task on another node.
fn has_replacement(state: &State, task: &Task) -> bool {
    let slot_of = |task: &Task| {
        let node = if task.slot == 0 { task.node_id } else { None };
        (task.service_id, task.primary(), task.slot, node)
    };
    let mut others = state.tasks().filter(|other| {
        other.id != task.id && slot_of(other) == slot_of(task) && !is_stop_final(other)
    });

    if is_node_down(state, task) {
        others.any(|other| other.node_id.is_some() && other.node_id != task.node_id)
    } else {
        others.next().is_some()
    }
}

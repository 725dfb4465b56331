//! Ends tasks without a report from their agent. Orphans the tasks of nodes that are deleted or
//! stay down, and rejects the tasks that no longer fit their node. `replacement/stop.rs` may keep
//! such a task.

use super::{replacement::stop_cause::StopCause, service_pass::ServicePass};
use crate::{accounting::resources::GenericUsage, slots::SlotKey};
use std::{collections::BTreeSet, time::Duration};
use swarm_specs::{
    defaults::ORPHANED_AFTER,
    predicates::{is_desired, is_on_node, is_ready},
    template::{Templates, violates_own_placement},
};
use swarm_state::{Node, State, Task};
use swarm_types::{
    Availability, NodeId, NodeState, Role, TaskId, TaskState, Timestamp, access::GrantKind,
};

/// The status message of the tasks of a deleted node.
pub(crate) const NODE_DELETED: &str = "Task belonged to a node that has been deleted";
const NODE_DOWN: &str = "node has been down for 24 hours";
/// Covers a restart or an upgrade of the agent, and a short partition.
const NODE_RETURN_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) enum OrphanDecision {
    /// Orphan the task with this status message.
    Orphan(&'static str),
    RecheckAt(Timestamp),
    /// The node is not down, so its agent reports the task's state.
    Keep,
}

/// Decides whether to orphan the tasks of a node. `None` stands for a deleted node.
///
/// `leader_since` begins again after a step of the clock. Such a step makes a short absence look
/// like a day, and the addresses of containers that still run would go to other tasks.
pub(crate) fn orphan_decision(
    node: Option<&Node>,
    leader_since: Timestamp,
    now: Timestamp,
) -> OrphanDecision {
    match node {
        None => OrphanDecision::Orphan(NODE_DELETED),
        Some(node) if node.api.status.state == NodeState::Down => {
            // An unset `state_since` must not orphan the tasks at once.
            let since =
                if node.state_since.is_zero() { node.api.updated_at } else { node.state_since };
            let at = since.after(ORPHANED_AFTER).max(leader_since.after(NODE_RETURN_TIMEOUT));
            if now < at { OrphanDecision::RecheckAt(at) } else { OrphanDecision::Orphan(NODE_DOWN) }
        }
        Some(_) => OrphanDecision::Keep,
    }
}

/// Whether a job's task waits for the return of its node, which is down. A task that has started
/// may complete meanwhile, and its successor would do the work twice.
pub(crate) fn awaits_node(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    is_replaceable: bool,
) -> bool {
    if is_replaceable && task.status.state < TaskState::Starting {
        return false;
    }

    let Some(node) = pass.planning.node(task.node_id) else { return false };
    let is_away = node.api.status.state == NodeState::Down
        && node.api.spec.availability != Availability::Drain;
    if !pass.is_job || !is_on_node(task) || !is_away {
        return false;
    }

    let until = node.state_since.after(NODE_RETURN_TIMEOUT);
    if pass.planning.now >= until {
        return false;
    }

    pass.recheck_at(until, key);
    true
}

pub(crate) fn end_lost_tasks(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let now = pass.planning.now;
    for task in pass.tasks(key).iter() {
        if !is_on_node(task) {
            continue;
        }

        let node = pass.planning.node(task.node_id).map(|n| &**n);
        match orphan_decision(node, pass.planning.leader_since, now) {
            OrphanDecision::Orphan(message) => pass.orphan(key, task, message),
            OrphanDecision::RecheckAt(at) => pass.recheck_at(at, key),
            OrphanDecision::Keep => reject_if_unfit(pass, key, task),
        }
    }
}

fn reject_if_unfit(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let Some(node) = pass.planning.node(task.node_id) else { return };
    if is_on_forbidden_manager(pass, task, node) {
        pass.reject(key, task, StopCause::Policy);
        return;
    }
    if violates_constraints(pass, task, node) {
        pass.reject(key, task, StopCause::Placement);
        return;
    }

    let is_evicted = is_desired(task) && pass.planning.evicted.contains(&task.id);
    if is_evicted && pass.reject(key, task, StopCause::NodeShrunk) {
        // The successor may take the last free room, so the next pass decides on the other tasks.
        pass.planning.evicted.clear();
    }
}

/// Whether the task must leave its ready node.
///
/// It must if the node violates the constraints of both the task's template and the service's
/// current template. The updater moves a task that violates only the current template. A global
/// service checks its constraints per node instead.
pub(super) fn violates_constraints(pass: &ServicePass<'_, '_>, task: &Task, node: &Node) -> bool {
    if !is_ready(node) || !is_desired(task) {
        return false;
    }

    let is_checked_per_node = pass.is_global && !pass.is_sidecar;
    !is_checked_per_node
        && violates_own_placement(task, node, pass.planning.templates)
        && !pass.template_for(task).fits(node)
}

/// Whether the node of a restricted task was promoted. Neither a pause of the node nor a newer
/// template excuses that.
fn is_on_forbidden_manager(pass: &ServicePass<'_, '_>, task: &Task, node: &Node) -> bool {
    let is_misplaced_on_manager = node.role == Role::Manager
        && is_desired(task)
        && violates_own_placement(task, node, pass.planning.templates);
    if !is_misplaced_on_manager {
        return false;
    }

    let state = pass.planning.state;
    let policy =
        state.task_owner_labels(task).and_then(|labels| state.access().restriction(labels));
    policy.is_some_and(|policy| !policy.grants.has(GrantKind::Managers, ""))
}

/// Returns the tasks for which an overcommitted node has no room. The oldest tasks stay.
pub(crate) fn evictions(state: &State, id: NodeId, templates: &Templates) -> BTreeSet<TaskId> {
    let Some(node) = state.node(id).filter(|n| is_ready(n)) else { return BTreeSet::new() };
    let mut tasks: Vec<_> =
        state.tasks_of_node(id).filter(|t| is_on_node(t) && is_desired(t)).collect();
    tasks.sort_by_key(|t| (t.created_at, t.id));

    let total = &node.api.description.resources;
    let mut cpus = total.nano_cpus;
    let mut memory = total.memory_bytes;
    let mut generic = GenericUsage::default();
    let mut evicted = BTreeSet::new();
    for task in tasks {
        let Some(template) = templates.get(task.spec) else { continue };
        let fits = (template.nano_cpus <= 0 || template.nano_cpus <= cpus)
            && (template.memory_bytes <= 0 || template.memory_bytes <= memory);

        generic.account(&task.generic_resources, 1);
        if fits && generic.is_within(&total.generic_resources) {
            cpus -= template.nano_cpus;
            memory -= template.memory_bytes;
        } else {
            generic.account(&task.generic_resources, -1);
            evicted.insert(task.id);
        }
    }

    evicted
}

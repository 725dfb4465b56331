//! Ends tasks without a report from their agent. Orphans the tasks of nodes that are deleted or stay down, and rejects the tasks that no
//! longer fit their node.

use crate::{
    commands::{NODE_DELETED, orphaned},
    orchestrate::Work,
    restart::is_on_node,
    scheduler::filters::is_ready,
    slots::{SlotKey, is_wanted, violates_own_placement},
};
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{Node, State, Task};
use swarm_types::{NodeId, NodeState, TaskId, TaskState, TaskStatus, Timestamp};

/// The tasks of a node are orphaned when it has been down this long.
pub(crate) const ORPHANED_AFTER: Duration = Duration::from_secs(24 * 3600);
const ENFORCED: &str = "task rejected by constraint enforcer";
const ENFORCED_REASON: &str = "assigned node no longer meets constraints";
const NODE_DOWN: &str = "node has been down for 24 hours";

pub(crate) enum Fate {
    /// Orphan the task with this status message.
    Over(&'static str),
    Later(Timestamp),
    /// The node is not down, so its agent reports the task's state.
    Open,
}

/// Decides whether to orphan the tasks of a node. `None` stands for a deleted node.
pub(crate) fn fate(node: Option<&Node>, now: Timestamp) -> Fate {
    match node {
        None => Fate::Over(NODE_DELETED),
        Some(node) if node.api.status.state == NodeState::Down => {
            // An unset `state_since` must not orphan the tasks at once.
            let since = if node.state_since.is_zero() { node.api.updated_at } else { node.state_since };
            let at = since.after(ORPHANED_AFTER);
            if now < at { Fate::Later(at) } else { Fate::Over(NODE_DOWN) }
        }
        Some(_) => Fate::Open,
    }
}

/// Whether the planner ended the task without confirmation from its agent. Its container may still be running.
pub(crate) fn is_unheard(task: &Task) -> bool {
    let status = &task.status;
    status.state == TaskState::Orphaned || status.state == TaskState::Rejected && status.message == ENFORCED
}

pub(crate) fn end_of(task: &Task, message: &str, now: Timestamp) -> TaskStatus {
    TaskStatus { message: message.to_owned(), ..orphaned(task, now) }
}

pub(crate) fn end_lost(work: &mut Work<'_, '_>, key: SlotKey) {
    let now = work.pass.now;
    for task in work.tasks(key).iter() {
        if !is_on_node(task) {
            continue;
        }
        let node = work.pass.node(task.node_id).map(|n| &**n);
        match fate(node, now) {
            Fate::Over(message) => {
                let status = end_of(task, message, now);
                work.edit(key, task.id, |task| task.status = status);
            }
            Fate::Later(at) => work.look_again(at, key),
            Fate::Open if is_rejected(work, task, node) => {
                work.edit(key, task.id, |task| {
                    task.status.state = TaskState::Rejected;
                    task.status.timestamp = now;
                    ENFORCED.clone_into(&mut task.status.message);
                    ENFORCED_REASON.clone_into(&mut task.status.err);
                });
            }
            Fate::Open => {}
        }
    }
}

/// Whether the task must leave its ready node.
///
/// It must if it is evicted, or if the node violates the constraints of both the task's template and the service's current template. The
/// updater moves a task that violates only the current template. A global service checks its constraints per node instead.
fn is_rejected(work: &Work<'_, '_>, task: &Task, node: Option<&Node>) -> bool {
    let Some(node) = node.filter(|n| is_ready(n) && is_wanted(task)) else { return false };
    let is_unfit = || violates_own_placement(task, node, work.pass.templates) && !work.template().fits(node);
    work.pass.evicted.contains(&task.id) || !work.is_global && is_unfit()
}

/// Returns the tasks that must leave an overcommitted node. The oldest tasks stay.
pub(crate) fn evictions(state: &State, id: NodeId, templates: &crate::template::Templates) -> BTreeSet<TaskId> {
    let Some(node) = state.node(id).filter(|n| is_ready(n)) else { return BTreeSet::new() };
    let mut tasks: Vec<_> = state.tasks_of_node(id).filter(|t| is_on_node(t) && is_wanted(t)).collect();
    tasks.sort_by_key(|t| (t.created_at, t.id));
    let total = &node.api.description.resources;
    let (mut cpus, mut memory) = (total.nano_cpus, total.memory_bytes);
    let mut generic = crate::scheduler::resources::GenericUse::default();
    let mut leaving = BTreeSet::new();
    for task in tasks {
        let Some(template) = templates.get(task.spec) else { continue };
        let fits =
            (template.nano_cpus <= 0 || template.nano_cpus <= cpus) && (template.memory_bytes <= 0 || template.memory_bytes <= memory);
        generic.weigh(&task.generic_resources, 1);
        if fits && generic.is_within(&total.generic_resources) {
            cpus -= template.nano_cpus;
            memory -= template.memory_bytes;
        } else {
            generic.weigh(&task.generic_resources, -1);
            leaving.insert(task.id);
        }
    }
    leaving
}

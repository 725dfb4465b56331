//! Says whether a copy has files that a slot must not start without.
//!
//! For example, a Redis has written nothing to `data` so far, and its node is drained. It may still
//! save its keys when it stops. So the copy counts as empty only once its node has looked again
//! after that stop. If the node dies instead, its last report counts.

use super::mounts::slot_data;
use swarm_specs::predicates::{is_desired, is_end_unconfirmed, is_node_gone, is_on_node};
use swarm_state::{CopyState, State, Task, VolumeCopy};
use swarm_types::{NodeId, ServiceId, TaskState, claims::CopyCondition};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyContents {
    /// It has files, has lost them, or may have some that its node can no longer report.
    Files,
    /// It has none so far. Its node reports the outcome when the slot's task there has ended.
    Unsettled,
    Empty,
}

/// A slot of a service, and one copy of its data.
pub(crate) struct SlotCopy<'a> {
    pub service: ServiceId,
    pub slot: u64,
    pub name: &'a str,
    pub node: NodeId,
    pub copy: &'a VolumeCopy,
}

impl SlotCopy<'_> {
    pub(crate) fn judge_contents(&self, state: &State) -> CopyContents {
        let copy = self.copy;
        let is_gone = is_node_gone(state, self.node);

        // The node reports nothing about a copy before a task has run on it.
        if copy.state == CopyState::Planned {
            let may_have_started = self.own_tasks(state).any(|task| {
                task.desired_state >= TaskState::Running
                    && (is_on_node(task) || is_gone && is_end_unconfirmed(task))
            });
            return match (may_have_started, is_gone) {
                (false, _) => CopyContents::Empty,
                (true, false) => CopyContents::Unsettled,
                (true, true) => CopyContents::Files,
            };
        }

        if !copy.has_no_files() || copy.recovery.is_some() {
            return CopyContents::Files;
        }
        if copy.condition == CopyCondition::Empty || is_gone {
            return CopyContents::Empty;
        }

        // The node has last seen the copy mounted. It has no more to report if another task stays.
        let has_own_task = self.own_tasks(state).any(is_on_node);
        if has_own_task || !self.has_staying_user(state) {
            CopyContents::Unsettled
        } else {
            CopyContents::Empty
        }
    }

    fn own_tasks<'s>(&self, state: &'s State) -> impl Iterator<Item = &'s Task> {
        let tasks = state.tasks_of_node(self.node).map(|task| &**task);
        tasks.filter(|task| task.service_id == Some(self.service) && task.slot == self.slot)
    }

    fn has_staying_user(&self, state: &State) -> bool {
        state.tasks_of_node(self.node).any(|task| {
            is_on_node(task)
                && is_desired(task)
                && slot_data(state, task.spec, task.slot).contains(self.name)
        })
    }
}

//! Says whether a copy has files that a slot must not start without.
//!
//! For example, a Redis has written nothing to `data` so far, and its node is drained. It may still
//! save its keys when it stops. So the copy counts as empty only once its node has looked again
//! after that stop. If the node dies instead, its last report counts.

use super::{
    first_start::CopyUse,
    mounts::{own_data, owner_of, slot_data},
};
use swarm_specs::predicates::{is_desired, is_end_unconfirmed, is_live, is_node_gone, is_on_node};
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
                let may_run = is_on_node(task) || is_gone && is_end_unconfirmed(task);
                let may_start = task.desired_state >= TaskState::Running;
                may_run && may_start || self.awaits_record(state, task)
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

    /// Whether the copy has no files only because a task on it has yet to start.
    pub(crate) fn awaits_start(&self, state: &State) -> bool {
        if self.judge_contents(state) != CopyContents::Unsettled {
            return false;
        }

        self.copy.state == CopyState::Planned
            || self
                .own_tasks(state)
                .any(|task| awaits_process(task) && self.is_mounted(state, task))
    }

    /// Whether the planner is about to record that the task has used the planned copy.
    fn awaits_record(&self, state: &State, task: &Task) -> bool {
        CopyUse::of(state, task, self.copy) == CopyUse::Mounted && self.is_mounted(state, task)
    }

    fn own_tasks<'s>(&self, state: &'s State) -> impl Iterator<Item = &'s Task> {
        let tasks = state.tasks_of_node(self.node).map(|task| &**task);
        tasks.filter(move |task| self.is_own(state, task))
    }

    /// Includes the sidecars of the slot, and all tasks of a job.
    fn is_own(&self, state: &State, task: &Task) -> bool {
        let Some(service) = task.service_id else { return false };
        if task.slot != self.slot && task.job_iteration.is_none() {
            return false;
        }

        // The stack was removed and deployed again, and the old task has yet to stop.
        if state.service(service).is_none() {
            return self.is_mounted(state, task);
        }

        owner_of(state, service).is_some_and(|owner| owner.id == self.service)
    }

    fn is_mounted(&self, state: &State, task: &Task) -> bool {
        own_data(state, task.spec, task.slot).any(|name| name == self.name)
    }

    fn has_staying_user(&self, state: &State) -> bool {
        state.tasks_of_node(self.node).any(|task| {
            is_on_node(task)
                && is_desired(task)
                && slot_data(state, task.spec, task.slot).contains(self.name)
        })
    }
}

/// Whether the node may start the task, and has not reported its process.
fn awaits_process(task: &Task) -> bool {
    let status = &task.status;
    let has_process = status.state == TaskState::Running
        || status.container_status.as_ref().is_some_and(|container| container.pid != 0);

    is_live(task) && is_on_node(task) && task.desired_state >= TaskState::Running && !has_process
}

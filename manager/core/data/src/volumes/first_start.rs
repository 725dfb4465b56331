//! Decides when a planned copy counts as one in use, so that its node reports what it has.
//!
//! For example, n1 is drained while it starts `db.1`. The program writes a row, and exits with 0 on
//! the stop signal. The managers never see it run: they get only the state `shutdown` and the id of
//! a container. That task may have run, so its slot keeps the copy until n1 has found it empty.

use super::{
    mounts::{own_data, owner_of},
    records::VolumeRecords,
};
use std::sync::Arc;
use swarm_specs::predicates::{is_end_unconfirmed, is_node_gone, is_on_node};
use swarm_state::{CopyState, State, Task, VolumeCopy};
use swarm_types::{NodeId, TaskState, claims::is_bind_path};

/// What the stored status of a task says about its use of a planned copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyUse {
    /// The task has had no container, or its node has yet to report the outcome of the start.
    Unreported,
    /// The managers have ended the task, so its node cannot report a start any more.
    Unknown,
    /// The task has had a container, which may have written. So the volume has existed.
    Mounted,
}

impl CopyUse {
    pub(super) fn of(state: &State, task: &Task, copy: &VolumeCopy) -> Self {
        let status = &task.status;
        if status.state == TaskState::Running {
            return Self::Mounted;
        }

        // A task that ended before the record may have used a volume that the operator has deleted
        // since.
        if task.running_since.unwrap_or(task.updated_at) < copy.recorded_at {
            return Self::Unreported;
        }
        if task.running_since.is_some() || status.state == TaskState::Complete {
            return Self::Mounted;
        }

        let Some(container) = &status.container_status else {
            return if is_end_unconfirmed(task) { Self::Unknown } else { Self::Unreported };
        };

        // A container that has exited with 0 looks like one that was only created.
        let may_have_run = match status.state {
            _ if container.pid != 0 || container.exit_code != 0 => true,
            TaskState::Starting => task.node_id.is_some_and(|node| is_node_gone(state, node)),
            TaskState::Rejected => is_end_unconfirmed(task),
            other => other.is_terminal(),
        };
        if may_have_run { Self::Mounted } else { Self::Unreported }
    }
}

/// Whether the planner must record this task's use of a copy before the task is deleted.
#[must_use]
pub fn has_unrecorded_start(state: &State, task: &Task) -> bool {
    let Some(node) = task.node_id else { return false };

    own_data(state, task.spec, task.slot).any(|name| {
        let copy = state.volumes().named(&name).and_then(|volume| volume.copies.get(&node));
        copy.is_some_and(|copy| {
            copy.state == CopyState::Planned && CopyUse::of(state, task, copy) == CopyUse::Mounted
        })
    })
}

impl VolumeRecords<'_> {
    /// Records the copies that the tasks of a removed service may have written. Returns whether a
    /// record changed.
    pub fn record_starts(&mut self, tasks: &[Arc<Task>]) -> bool {
        let mut is_changed = false;
        for task in tasks {
            let Some(node) = task.node_id else { continue };

            for name in own_data(self.state, task.spec, task.slot) {
                is_changed |= self.record_start(&name, task, node);
            }
        }

        is_changed
    }

    /// Returns whether the record changed.
    pub(super) fn record_start(&mut self, name: &str, task: &Task, node: NodeId) -> bool {
        let copy = self.get(name).and_then(|volume| volume.copies.get(&node));
        let Some(copy) = copy else { return false };
        if copy.state != CopyState::Planned {
            return false;
        }

        let is_used = match CopyUse::of(self.state, task, copy) {
            // A slot waits for a planned volume on a node that is gone, but a planned bind is no home.
            CopyUse::Unreported => is_bind_path(name) && may_start_unseen(self.state, task, node),
            CopyUse::Unknown => self.needs_report(name, task),
            CopyUse::Mounted => true,
        };
        if is_used {
            self.edit(name).copies.entry(node).and_modify(|copy| copy.state = CopyState::InUse);
        }
        is_used
    }

    /// Whether only the node's report can keep the slot with the copy. A sticky slot waits for a
    /// planned volume anyway, and would take one that was never created for a lost one.
    fn needs_report(&self, name: &str, task: &Task) -> bool {
        match task.service_id.and_then(|id| owner_of(self.state, id)) {
            Some(owner) => is_bind_path(name) || !self.is_sticky_data(name, &owner.current.spec),
            None => false,
        }
    }
}

/// Whether the node has got the task and is gone. If it is only cut off, it still starts the task.
fn may_start_unseen(state: &State, task: &Task, node: NodeId) -> bool {
    is_on_node(task) && task.desired_state >= TaskState::Running && is_node_gone(state, node)
}

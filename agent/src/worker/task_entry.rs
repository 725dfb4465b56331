//! Holds what the reconciler knows about one task.

use super::{
    actor::{Directive, Template},
    record::TaskRecord,
    step::TaskGoal,
};
use crate::executor::{ContainerId, RunningStatus};
use std::sync::Arc;
use swarm_types::{SharedSpec, TaskId, TaskState};
use tokio::{sync::watch, task::Id as LoopId};

/// A task whose container ran at its last inspection. Its health check may not have passed yet.
pub(crate) struct RunningTask {
    pub(crate) id: TaskId,
    pub(crate) spec: Arc<SharedSpec>,
    pub(crate) slot: u64,
    pub(crate) container: ContainerId,
    pub(crate) status: RunningStatus,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reporting {
    /// The status waits for `INTERIM_STATUS_DELAY`.
    Delayed,
    Due,
    Acknowledged,
}

pub(super) struct TaskEntry {
    pub(super) directives: watch::Sender<Directive>,
    pub(super) running_tx: watch::Sender<Option<RunningStatus>>,
    pub(super) record: TaskRecord,
    pub(super) template: Template,
    pub(super) reporting: Reporting,
    pub(super) actor: Option<LoopId>,
}

impl TaskEntry {
    pub(super) fn goal(&self) -> TaskGoal {
        self.directives.borrow().goal
    }

    /// Whether the task is on its way to its goal, without an error. No decision of the planner waits for such a status.
    pub(super) fn has_interim_status(&self) -> bool {
        let target = if self.goal() == TaskGoal::Ready { TaskState::Ready } else { TaskState::Running };
        self.record.status.state < target && self.record.status.err.is_empty()
    }

    pub(super) fn running_task(&self) -> Option<RunningTask> {
        let (task, spec) = self.template.as_ref().filter(|_| !self.record.status.state.is_terminal())?;
        let container = self.record.container.clone()?;
        let status = self.running_tx.borrow().clone()?;
        Some(RunningTask { id: task.id, spec: Arc::clone(spec), slot: task.slot, container, status })
    }

    pub(super) fn wake(&self, reported_exit_code: Option<i64>) {
        self.directives.send_modify(|directive| {
            directive.change_count += 1;
            directive.reported_exit_code = reported_exit_code.or(directive.reported_exit_code);
        });
    }
}

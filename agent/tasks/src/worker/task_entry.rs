//! Holds what the reconciler knows about one task.

use super::{
    actor::{ActorContext, Directive, Template},
    record::TaskRecord,
    role_probe::RoleProbe,
    sidecars::GroupRole,
    step::{TaskGoal, must_stay_stopped},
};
use crate::executor::{ContainerId, Executor, RunningStatus};
use futures_util::FutureExt as _;
use std::{sync::Arc, time::Duration};
use swarm_protocol::{AssignedTask, RecordedCheck};
use swarm_types::{SharedSpec, TaskId, TaskState, TaskStatus};
use tokio::{
    sync::watch,
    task::{Id as LoopId, JoinSet},
};

/// A task whose container ran at its last inspection. Its health check may not have passed yet.
pub struct RunningTask {
    pub id: TaskId,
    pub spec: Arc<SharedSpec>,
    pub slot: u64,
    pub container: ContainerId,
    pub status: RunningStatus,
}

/// Tells the reader of a log whether the container has run again, or still may.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContainerRuns {
    /// Excludes a restart that still waits.
    pub restarts: u64,
    pub(crate) has_task_ended: bool,
}

impl ContainerRuns {
    pub(super) fn of(record: &TaskRecord) -> Self {
        let count = record.status.restart_count();
        Self {
            restarts: count.saturating_sub(u64::from(record.counted_exit.is_some())),
            has_task_ended: record.status.state.is_terminal(),
        }
    }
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
    pub(super) runs_tx: watch::Sender<ContainerRuns>,
    pub(super) record: TaskRecord,
    pub(super) template: Template,
    pub(super) reporting: Reporting,
    pub(super) actor: Option<LoopId>,
    pub(super) probe: RoleProbe,
    recorded_check: Option<RecordedCheck>,
    watched_pid: Option<i64>,
    /// The process whose exit the kernel has reported.
    pub(super) exited_pid: Option<i64>,
    /// The node is about to leave its swarm.
    pub(super) is_leaving: bool,
}

impl TaskEntry {
    pub(super) fn new(
        record: TaskRecord,
        template: Template,
        goal: TaskGoal,
        recorded: TaskState,
    ) -> Self {
        let role = if record.primary.is_some() {
            GroupRole::Sidecar(Arc::default())
        } else {
            GroupRole::Alone
        };
        let directive = Directive {
            goal,
            role,
            recorded,
            change_count: 0,
            reported_exit_code: None,
            may_start: false,
            keeps_unhealthy: template.as_ref().is_some_and(|(task, _)| task.keeps_unhealthy),
            port_rule: template.as_ref().and_then(|(task, _)| task.port_rule.clone()),
            restart: template.as_ref().and_then(|(task, _)| task.restart.clone()),
            pre_stop: template.as_ref().and_then(|(task, _)| task.pre_stop.clone()),
            is_tolerated: false,
            halt: false,
            spec: None,
            volumes: None,
        };

        Self {
            directives: watch::Sender::new(directive),
            running_tx: watch::Sender::default(),
            runs_tx: watch::Sender::new(ContainerRuns::of(&record)),
            probe: RoleProbe::new(&record.status),
            recorded_check: template.as_ref().and_then(|(task, _)| task.recorded_check),
            record,
            template,
            reporting: Reporting::Due,
            actor: None,
            watched_pid: None,
            exited_pid: None,
            is_leaving: false,
        }
    }

    /// Returns the status for the managers.
    pub(super) fn status(&self) -> TaskStatus {
        let mut status = self.record.status.clone();
        if status.state == TaskState::Running
            && let Some(container) = &mut status.container_status
        {
            container.has_exited |= self.is_withdrawn() || self.exited_pid == Some(container.pid);
        }
        status.claimed_role = self.probe.claimed_role();
        status.passed_probe = self.probe.passed_probe();

        // The clock may have been set back since the stored report. An exit keeps its time, by
        // which the managers confirm it.
        if let Some(outdated) = self.outdated_check()
            && !status.has_exited()
        {
            let earliest = outdated.reported_at.after(Duration::from_nanos(1));
            status.timestamp = status.timestamp.max(earliest);
        }
        status
    }

    /// Whether the agent stops the container although the managers have not asked for that. Its
    /// clients must leave now, because a hung process lasts for the whole grace period.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.record.unhealthy || self.is_leaving
    }

    /// Must follow each change of the task's assignment. Returns whether the managers have another
    /// health than the task has now.
    pub(super) fn update_recorded_check(&mut self, assigned: &AssignedTask) -> bool {
        self.recorded_check = assigned.recorded_check;
        self.outdated_check().is_some()
    }

    fn outdated_check(&self) -> Option<RecordedCheck> {
        let status = &self.record.status;
        if status.state != TaskState::Running {
            return None;
        }

        self.recorded_check.filter(|recorded| {
            recorded.state != status.check || recorded.lacks_port != status.lacks_port()
        })
    }

    /// Must follow each change of the task's assignment or status. Returns whether the managers
    /// may have another role than the task has now.
    pub(super) fn update_probe(
        &mut self,
        assigned: Option<&AssignedTask>,
        context: &ActorContext,
    ) -> bool {
        let status = self.status();
        let was_withheld = self.probe.withholds_report();
        self.probe.update(assigned, &status, self.running_tx.subscribe(), context);

        match assigned.and_then(|task| task.probe.as_ref()) {
            Some(probe) => {
                probe.recorded_role != self.probe.claimed_role()
                    || probe.recorded_pass != self.probe.passed_probe()
            }
            None => was_withheld || status.claimed_role.is_some(),
        }
    }

    /// Adds the process of a running task to `exits`, once. Only a task with an address gets
    /// connections that its exit must end.
    pub(super) fn watch_process(
        &mut self,
        executor: &dyn Executor,
        exits: &mut JoinSet<(TaskId, i64)>,
    ) {
        let Some((task, _)) = &self.template else { return };
        if task.attachments.is_empty() || self.record.status.state != TaskState::Running {
            return;
        }
        let Some(container) = &self.record.status.container_status else { return };
        if self.watched_pid == Some(container.pid) {
            return;
        }

        self.watched_pid = Some(container.pid);
        self.exited_pid = None;
        if let Some(exit) = executor.watch_process(&container.container_id, container.pid) {
            let process = (task.id, container.pid);
            exits.spawn(exit.map(move |()| process));
        }
    }

    pub(super) fn goal(&self) -> TaskGoal {
        self.directives.borrow().goal
    }

    pub(super) fn must_stay_stopped(&self) -> bool {
        must_stay_stopped(&self.record, self.directives.borrow().is_tolerated)
    }

    /// Whether the task is on its way to its goal, without an error. No decision of the planner
    /// waits for such a status.
    pub(super) fn has_interim_status(&self) -> bool {
        let target =
            if self.goal() == TaskGoal::Ready { TaskState::Ready } else { TaskState::Running };
        self.record.status.state < target
            && self.record.status.err.is_empty()
            && !self.record.status.has_exited()
    }

    pub(super) fn running_task(&self) -> Option<RunningTask> {
        if self.record.status.state.is_terminal() {
            return None;
        }

        let (task, spec) = self.template.as_ref()?;
        let container = self.record.container.clone()?;
        let status = self.running_tx.borrow().clone()?;
        Some(RunningTask {
            id: task.id,
            spec: Arc::clone(spec),
            slot: task.slot,
            container,
            status,
        })
    }

    pub(super) fn wake(&self, reported_exit_code: Option<i64>) {
        self.directives.send_modify(|directive| {
            directive.change_count += 1;
            directive.reported_exit_code = reported_exit_code.or(directive.reported_exit_code);
        });
    }
}

//! Orders the steps of a primary task and its sidecars. Performs no I/O, and needs no manager.
//!
//! Invariants:
//! - A sidecar runs only in the namespace of the process that it has joined. It starts after that
//!   process and stops after it.
//! - A primary becomes `ready`, `running` and `shutdown` only after its sidecars. Updates, drains
//!   and load balancers therefore wait for the whole group.

use super::{
    record::{TaskRecord, Transition},
    step::{Action, StepInput, TaskGoal, step},
};
use crate::executor::Phase;
use std::{collections::BTreeMap, sync::Arc};
use swarm_protocol::{AssignedTask, SharedSpec};
use swarm_types::{TaskState, limits::truncate_status_text, status_text::WAITING_FOR_SIDECARS};

/// The role of a task, with the state of the other side.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum GroupRole {
    Alone,
    Sidecar(Arc<PrimaryState>),
    Primary(Arc<SidecarStates>),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct PrimaryState {
    /// `None` until the primary has a container.
    pub(super) template: Option<(AssignedTask, Arc<SharedSpec>)>,
    /// `None` unless the container is known to run.
    pub(super) pid: Option<i64>,
    /// The sidecar depends on the health of the primary, whose container has not passed a check
    /// yet.
    awaits_health: bool,
    is_stopping: bool,
    pub(super) has_ended: bool,
}

impl PrimaryState {
    pub(super) fn new(
        record: &TaskRecord,
        goal: TaskGoal,
        template: Option<&(AssignedTask, Arc<SharedSpec>)>,
        needs_health: bool,
    ) -> Self {
        let pid = record
            .status
            .container_status
            .as_ref()
            .map(|status| status.pid)
            .filter(|pid| *pid != 0);

        // Without the message the record may be new, and lack the process of a running container.
        let has_stopped =
            goal >= TaskGoal::Stopped && pid.is_none() && record.status.is_waiting_for_sidecars();
        let has_ended = record.status.state.is_terminal() || has_stopped;

        // A starting primary waits for its sidecars only once it is healthy.
        let state = record.status.state;
        let is_healthy = state == TaskState::Running
            || state == TaskState::Starting && record.status.is_waiting_for_sidecars();

        Self {
            template: if record.container.is_some() { template.cloned() } else { None },
            pid,
            awaits_health: needs_health && !is_healthy,
            is_stopping: goal >= TaskGoal::Stopped && !has_ended,
            has_ended,
        }
    }

    pub(super) fn removed() -> Self {
        Self { has_ended: true, ..Self::default() }
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct SidecarStates {
    /// The state that a task of every sidecar service has reached.
    reached: TaskState,
    /// The last error of a service that does not run.
    error: String,
    have_ended: bool,
}

impl SidecarStates {
    pub(super) fn new(tasks: &[(&TaskRecord, TaskGoal)]) -> Self {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for (record, _) in tasks.iter().filter(|(_, goal)| *goal != TaskGoal::Removed) {
            let service_name = record.name.split('.').next().unwrap_or_default();
            services.entry(service_name).or_default().push(&record.status);
        }

        let have_ended = tasks.iter().all(|(record, _)| record.status.state.is_terminal());
        let mut states = Self { reached: TaskState::Running, error: String::new(), have_ended };
        for (name, statuses) in services {
            let reached = statuses
                .iter()
                .map(|status| status.state)
                .filter(|state| *state <= TaskState::Complete)
                .max()
                .unwrap_or_default();
            states.reached = states.reached.min(reached);

            let failed = statuses
                .iter()
                .filter(|status| !status.err.is_empty())
                .max_by_key(|status| status.timestamp);
            if reached < TaskState::Running
                && let Some(failed) = failed
            {
                states.error = format!("sidecar {name} does not start: {}", failed.err);
            }
        }

        truncate_status_text(&mut states.error);
        states
    }
}

impl GroupRole {
    pub(super) fn primary(&self) -> Option<&PrimaryState> {
        if let Self::Sidecar(primary) = self { Some(primary) } else { None }
    }

    /// Returns the action of [`step`], unless another task of the group must act first.
    pub(super) fn step(&self, record: &TaskRecord, input: &StepInput<'_>) -> Action {
        match self {
            Self::Alone => step(record, input),
            Self::Sidecar(primary) => step_sidecar(record, input, primary),
            Self::Primary(sidecars) => step_primary(record, input, sidecars),
        }
    }
}

fn step_sidecar(record: &TaskRecord, input: &StepInput<'_>, primary: &PrimaryState) -> Action {
    // A container that another client has restarted has a new namespace.
    let has_restarted = match (record.primary_pid, primary.pid) {
        (Some(joined), Some(current)) => joined != current,
        _ => false,
    };
    let goal = if primary.has_ended || has_restarted {
        input.goal.max(TaskGoal::Stopped)
    } else {
        input.goal
    };
    let start_blocked = input.start_blocked || primary.pid.is_none() || primary.awaits_health;

    match step(record, &StepInput { goal, start_blocked, ..input.clone() }) {
        Action::Create if primary.template.is_none() => Action::Wait,
        Action::Stop if primary.is_stopping => Action::Wait,
        action => action,
    }
}

fn step_primary(record: &TaskRecord, input: &StepInput<'_>, sidecars: &SidecarStates) -> Action {
    let action = step(record, input);
    let status = &record.status;
    let err = match action {
        // A primary that awaits its volumes is ready without a container, which its sidecars would
        // need.
        Action::Transition(Transition {
            state: next @ (TaskState::Ready | TaskState::Running),
            ..
        }) if status.state < next
            && sidecars.reached < next
            && input.observed.container().is_some() =>
        {
            sidecars.error.clone()
        }
        Action::Transition(Transition { state: TaskState::Shutdown, .. })
            if !sidecars.have_ended =>
        {
            String::new()
        }
        // The engine removes the anonymous volumes only if no sidecar mounts them.
        Action::Remove => String::new(),
        _ => return action,
    };

    let pid = match input.observed.container().map(|container| &container.phase) {
        Some(Phase::Running(running)) => running.pid,
        _ => 0,
    };
    // The sidecars learn of the container and of its process from the record.
    let is_recorded = status.is_waiting_for_sidecars()
        && status.err == err
        && status.container_status.as_ref().is_none_or(|container| container.pid == pid);
    if is_recorded || status.state.is_terminal() {
        return Action::Wait;
    }

    Action::Transition(Transition { state: status.state, message: Some(WAITING_FOR_SIDECARS), err })
}

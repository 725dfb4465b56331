//! Orders the steps of a primary task and its sidecars. Performs no I/O, and needs no manager.
//!
//! Invariants:
//! - A sidecar runs only in the namespace of the process that it has joined. It starts after that
//!   process and stops after it.
//! - A primary becomes `ready`, `running` and `shutdown` only after its sidecars. Updates, drains
//!   and load balancers therefore wait for the whole group.
//! - A primary that restarts in place has a new namespace. Its sidecars restart too, and it serves
//!   only after them.

use super::{
    record::{TaskRecord, Transition},
    restart::RestartInput,
    step::{Action, StepInput, TaskGoal, step},
};
use crate::executor::{Phase, TaskError};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_protocol::{AssignedTask, SharedSpec};
use swarm_types::{CauseKind, CheckState, TaskState, limits::truncate_status_text};

/// No process has this id, so it stands for one that has ended.
const ENDED_PID: i64 = 0;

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
    restarts_in_place: bool,
    /// A restart has begun, and the primary does not serve again yet.
    is_restarting: bool,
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
            .filter(|status| !status.has_exited)
            .map(|status| status.pid)
            .filter(|pid| *pid != 0);

        // Without that cause the record may be new, and lack the process of a running container.
        let has_stopped =
            goal >= TaskGoal::Stopped && pid.is_none() && record.status.is_waiting_for_sidecars();
        let has_ended = record.status.state.is_terminal() || has_stopped;

        // A starting primary waits for its sidecars only once it is healthy, unless it is kept.
        let state = record.status.state;
        let has_started = state == TaskState::Running && !record.status.is_restarting()
            || state >= TaskState::Starting && record.status.is_waiting_for_sidecars();
        let is_healthy = has_started && record.status.check.is_none();

        Self {
            template: if record.container.is_some() { template.cloned() } else { None },
            pid,
            awaits_health: needs_health && !is_healthy,
            restarts_in_place: record.status.restarts.is_some(),
            is_restarting: record.status.is_restarting(),
            is_stopping: goal >= TaskGoal::Stopped && !has_ended,
            has_ended,
        }
    }

    pub(super) fn removed() -> Self {
        Self { has_ended: true, ..Self::default() }
    }

    /// Returns the process for a sidecar whose record names none. The record is new, or was lost.
    pub(super) fn infer_joined_pid(&self, has_sidecar_started: bool) -> Option<i64> {
        // The sidecar has outlived the former process, so it is in a dead namespace.
        if has_sidecar_started && self.is_restarting { Some(ENDED_PID) } else { self.pid }
    }

    /// Each start of a container gives it a new namespace.
    fn has_left_behind(&self, sidecar: &TaskRecord) -> bool {
        match (sidecar.primary_pid, self.pid) {
            (Some(joined), Some(current)) => joined != current,
            _ => false,
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct SidecarStates {
    /// The state that a task of every sidecar service has reached.
    reached: TaskState,
    /// The last error of a service that does not run.
    error: String,
    have_ended: bool,
    /// The processes of the primary beside which the started sidecars run. `None` stands for a
    /// sidecar between two runs.
    joined_pids: BTreeSet<Option<i64>>,
}

impl SidecarStates {
    pub(super) fn new(tasks: &[(&TaskRecord, TaskGoal)]) -> Self {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for (record, _) in tasks.iter().filter(|(_, goal)| *goal != TaskGoal::Removed) {
            let service_name = record.name.split('.').next().unwrap_or_default();
            services.entry(service_name).or_default().push(&record.status);
        }

        let mut joined_pids = BTreeSet::new();
        for (record, goal) in tasks {
            let has_started =
                matches!(record.status.state, TaskState::Starting | TaskState::Running);
            if has_started && *goal == TaskGoal::Running {
                joined_pids.insert(if record.is_between_runs() {
                    None
                } else {
                    record.primary_pid
                });
            }
        }

        let have_ended = tasks.iter().all(|(record, _)| record.status.state.is_terminal());
        let mut states =
            Self { reached: TaskState::Running, error: String::new(), have_ended, joined_pids };
        for (name, statuses) in services {
            let reached = statuses
                .iter()
                .map(|status| match status.check {
                    // A kept sidecar delays its primary until its health check has a result.
                    Some(CheckState::Pending) => status.current_state(),
                    _ => status.state,
                })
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

    fn have_joined(&self, pid: i64) -> bool {
        self.joined_pids.iter().all(|joined| *joined == Some(pid))
    }
}

impl GroupRole {
    pub(super) fn primary(&self) -> Option<&PrimaryState> {
        if let Self::Sidecar(primary) = self { Some(primary) } else { None }
    }

    /// Whether the task is a sidecar that no connection reaches, because its primary has restarted.
    pub(super) fn has_lost_namespace(&self, record: &TaskRecord) -> bool {
        self.primary().is_some_and(|primary| primary.has_left_behind(record))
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
    let has_lost_namespace = primary.has_left_behind(record);
    let must_rejoin = has_lost_namespace && primary.restarts_in_place && input.restart.is_some();
    let must_end = primary.has_ended || has_lost_namespace && !must_rejoin;
    let goal = if must_end { input.goal.max(TaskGoal::Stopped) } else { input.goal };

    let may_restart =
        goal == TaskGoal::Running && input.restart.is_some() && !record.status.state.is_terminal();
    match input.observed.container().map(|container| &container.phase) {
        Some(Phase::Running(_)) if may_restart && must_rejoin => return Action::Stop,
        // The sidecar has probably exited because its primary has, and follows what that does next.
        Some(Phase::Exited(_)) if may_restart && primary.pid.is_none() => return Action::Wait,
        _ => {}
    }

    // The restart after a crash does not wait, because the primary's check may need the sidecar.
    let joins_primary = record.status.state < TaskState::Running || has_lost_namespace;
    let awaits_health = joins_primary && primary.awaits_health;
    let start_blocked = input.start_blocked || primary.pid.is_none() || awaits_health;
    let restart = input.restart.map(|restart| RestartInput { must_rejoin, ..restart });
    match step(record, &StepInput { goal, start_blocked, restart, ..input.clone() }) {
        Action::Create if primary.template.is_none() => Action::Wait,
        Action::Stop if primary.is_stopping => Action::Wait,
        action => action,
    }
}

fn step_primary(record: &TaskRecord, input: &StepInput<'_>, sidecars: &SidecarStates) -> Action {
    let action = step(record, input);
    let status = &record.status;
    let pid = match input.observed.container().map(|container| &container.phase) {
        Some(Phase::Running(running)) => running.pid,
        _ => 0,
    };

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
        Action::Transition(ref next)
            if *next == Transition::started()
                && status.is_restarting()
                && !sidecars.have_joined(pid) =>
        {
            String::new()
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

    // The sidecars learn of the container and of its process from the record.
    let is_recorded = status.is_waiting_for_sidecars()
        && status.err == err
        && status.container_status.as_ref().is_none_or(|container| container.pid == pid);
    if is_recorded || status.state.is_terminal() {
        return Action::Wait;
    }

    Action::Transition(Transition {
        error: Some(TaskError { kind: CauseKind::AwaitsSidecars, text: err }),
        ..Transition::to(status.state, "waiting for its sidecars")
    })
}

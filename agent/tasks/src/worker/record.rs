//! The persistent record of one task: its status, and the data needed to stop its container without
//! the template.

use crate::executor::{
    Container, ContainerId, ExitStatus, Health, Phase, RunningStatus, StopOrigin, TaskError,
    container_config,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use swarm_protocol::{AssignedTask, SharedSpec};
use swarm_types::{
    CheckState, ContainerStatus, NodeId, PortProtocol, PortStatus, TaskCause, TaskId, TaskRestarts,
    TaskState, TaskStatus, Timestamp,
    host_access::held_devices,
    readiness::Listening,
    restart::{RestartPermit, RestartRules, RunEnd},
};

pub(crate) type HostPort = (PortProtocol, u32);

/// Invariant: the state only goes forward.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    /// The timestamp is zero until this agent has observed a state itself.
    pub status: TaskStatus,
    #[serde(default)]
    pub container: Option<ContainerId>,
    /// Whether the container is being stopped because its health check failed.
    #[serde(default)]
    pub(crate) unhealthy: bool,
    /// Whether the cause of `unhealthy` is a stale mount of the agent's socket.
    #[serde(default)]
    pub(crate) stale_socket: bool,
    /// What the check printed that caused `unhealthy`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) health_output: String,
    /// Name of the container.
    pub name: String,
    /// Time between the stop signal and SIGKILL.
    pub grace: Duration,
    /// Excludes the ports that the engine chooses.
    #[serde(default)]
    pub host_ports: Vec<HostPort>,
    #[serde(default)]
    pub(crate) primary: Option<TaskId>,
    /// The process whose network namespace a sidecar has joined.
    #[serde(default)]
    pub(crate) primary_pid: Option<i64>,
    /// The devices that no other task may have at the same time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// The volumes and paths that the task writes. The reconciler sets them in a new record.
    #[serde(default)]
    pub(crate) written_data: BTreeSet<String>,
    /// The time of the exit whose restart is counted, until the container has started.
    #[serde(default)]
    pub(crate) counted_exit: Option<Timestamp>,
    /// Whether a client caused the exit in `counted_exit`. The engine forgets that after 256
    /// events, and each health check makes three.
    #[serde(default)]
    pub(crate) was_stopped_by_client: bool,
    /// The attempts of this task that will expire.
    #[serde(default)]
    pub(crate) attempt_times: Vec<Timestamp>,
    /// The boot of the host in which the container last ran.
    #[serde(default)]
    pub(crate) boot_id: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transition {
    pub state: TaskState,
    /// `None` keeps the previous message.
    pub message: Option<&'static str>,
    pub error: Option<TaskError>,
}

impl Transition {
    pub(crate) fn to(state: TaskState, message: &'static str) -> Self {
        Self { state, message: Some(message), error: None }
    }

    /// The container serves. This also completes a restart.
    pub(crate) fn started() -> Self {
        Self::to(TaskState::Running, "started")
    }
}

impl TaskRecord {
    pub(crate) fn new(task: &AssignedTask, shared: &SharedSpec, node_id: NodeId) -> Self {
        let spec = shared.template.container_spec.as_ref();
        Self {
            status: TaskStatus { state: task.recorded_state, ..TaskStatus::default() },
            container: None,
            unhealthy: false,
            stale_socket: false,
            health_output: String::new(),
            primary: task.primary,
            primary_pid: None,
            written_data: BTreeSet::new(),
            counted_exit: None,
            was_stopped_by_client: false,
            attempt_times: Vec::new(),
            boot_id: None,
            name: container_config::container_name(task, shared, node_id),
            grace: spec.map(container_config::stop_grace).unwrap_or_default(),
            devices: held_devices(&task.generic_resources).cloned().collect(),
            host_ports: shared.claimed_host_ports(),
        }
    }

    /// Whether the status comes from this agent's own observation.
    pub(crate) fn is_reportable(&self) -> bool {
        !self.status.timestamp.is_zero()
    }

    /// Whether this agent ended the task after an exit that the managers had not asked for.
    pub(crate) fn has_ended_by_exit(&self) -> bool {
        self.is_reportable() && matches!(self.status.state, TaskState::Complete | TaskState::Failed)
    }

    /// Returns the host ports that the container has or will have, including those that the engine
    /// chose.
    pub(crate) fn held_ports(&self) -> impl Iterator<Item = HostPort> {
        let open = self.status.port_status.ports.iter();
        let open = open.map(|port| (port.protocol, port.published_port));
        self.host_ports.iter().copied().chain(open)
    }

    /// Adopts the managers' state if it is ahead. Returns whether it was.
    pub(crate) fn catch_up(&mut self, recorded: TaskState) -> bool {
        let behind = recorded > self.status.state;
        if behind {
            let restarts = self.status.restarts.take();
            self.status = TaskStatus { state: recorded, restarts, ..TaskStatus::default() };
        }
        behind
    }

    pub(crate) fn mark_unhealthy(&mut self, observed: Option<&Container>) {
        self.unhealthy = true;
        if let Some(Container { phase: Phase::Running(running), .. }) = observed {
            self.stale_socket = running.health.has_stale_socket();
            running.health_output.trim().clone_into(&mut self.health_output);
        }
    }

    /// The status keeps the output of the first failure, because each check may print another.
    pub(crate) fn set_check(
        &mut self,
        check: Option<CheckState>,
        running: &RunningStatus,
        now: Timestamp,
    ) {
        self.advance_timestamp(now);
        self.status.check = check;

        let health_output = running.health_output.trim().to_owned();
        self.status.edit_cause(|cause| {
            *cause = TaskCause { kind: cause.kind.take(), health_output, ..TaskCause::default() };
        });
        self.status.truncate_texts();
        if let Some(container) = &mut self.status.container_status {
            container.healthy = running.health == Health::Healthy;
        }
    }

    pub(crate) fn set_listening(&mut self, listening: Option<Listening>, now: Timestamp) {
        let lacked_port = self.status.lacks_port();
        self.status.listening = listening.map(Box::new);

        // Clients show the time as the age of the state, which a survey does not change.
        let has_changed = self.status.lacks_port() != lacked_port;
        self.advance_timestamp(if has_changed { now } else { self.status.timestamp });
    }

    /// The leader orders the reports of the health by their times, also after the clock was set
    /// back.
    fn advance_timestamp(&mut self, now: Timestamp) {
        self.status.timestamp = now.max(self.status.timestamp.after(Duration::from_nanos(1)));
    }

    /// Records that the container has run again after this agent saw it end. Returns `false` for
    /// any other task.
    pub(crate) fn mark_started_by_client(&mut self, now: Timestamp) -> bool {
        if !self.has_ended_by_exit() {
            return false;
        }

        self.status.timestamp = now;
        self.status.cause.get_or_insert_default().client_started = true;
        true
    }

    pub(crate) fn set_container(&mut self, observed: Option<&Container>) {
        if let Some(container) = observed {
            self.container = Some(container.id.clone());
        }
    }

    pub(crate) fn apply(
        &mut self,
        transition: Transition,
        observed: Option<&Container>,
        now: Timestamp,
    ) {
        debug_assert!(transition.state >= self.status.state, "states only go forward");
        let ends_restart = transition.state.is_terminal() || transition == Transition::started();

        self.status.timestamp = now;
        self.status.state = transition.state;
        if let Some(message) = transition.message {
            self.status.message = message.to_owned();
        }

        if transition.state.is_terminal() && self.status.check.take().is_some() {
            self.status.cause = None;
        }
        if matches!(transition.state, TaskState::Failed | TaskState::Complete) {
            let exit = observed.and_then(Container::exit);
            self.status.cause = self.cause_of(transition.state, exit).into_field();
        }
        match transition.error {
            Some(error) => self.status.set_error(error.kind, error.text),
            None => self.status.clear_error(),
        }
        if ends_restart && let Some(restarts) = &mut self.status.restarts {
            restarts.in_progress = false;
        }
        self.status.truncate_texts();

        // As in Docker, the status includes the container from `Starting` on.
        if transition.state >= TaskState::Starting {
            self.update_container_status(observed);
        }
    }

    /// `end` is `Complete` or `Failed`.
    pub(crate) fn cause_of(&self, end: TaskState, exit: Option<&ExitStatus>) -> TaskCause {
        if end == TaskState::Complete {
            let client_stopped =
                exit.is_some_and(|exit| exit.stopped_by == Some(StopOrigin::Client));
            return TaskCause { client_stopped, ..TaskCause::default() };
        }

        let mut cause =
            TaskCause { health_output: self.health_output.clone(), ..TaskCause::default() };
        if let Some(exit) = exit {
            cause.oom_killed = exit.oom_killed;
            cause.engine_stopped =
                exit.stopped_by == Some(StopOrigin::Engine) && !self.unhealthy && !exit.oom_killed;
        }
        cause
    }

    fn update_container_status(&mut self, observed: Option<&Container>) {
        let Some(id) = &self.container else { return };

        let mut status =
            ContainerStatus { container_id: id.as_str().to_owned(), ..ContainerStatus::default() };
        if let Some(container) = observed {
            status.slot_volume_targets.clone_from(&container.slot_volume_targets);
            status.has_image_volume = container.has_image_volume;
        } else if let Some(earlier) = &self.status.container_status {
            // The volume outlasts a container that another client has removed.
            status.has_image_volume = earlier.has_image_volume;
        }

        self.status.port_status = PortStatus::default();
        match observed.map(|container| &container.phase) {
            Some(Phase::Running(running)) => {
                status.pid = running.pid;
                status.has_anonymous_volume = running.has_anonymous_volume;
                if let Some(timeout) = running.first_start_timeout {
                    status.first_start_seconds = timeout.as_secs().try_into().unwrap_or(u32::MAX);
                }
                status.healthy = running.health == Health::Healthy && self.status.check.is_none();
                self.status.port_status.ports = running.ports.clone();
            }
            Some(Phase::Exited(ended)) => status.exit_code = ended.exit_code,
            Some(Phase::Created) | None => {}
        }

        self.status.container_status = Some(status);
    }
}

/// Restarts in place.
impl TaskRecord {
    /// Whether the container has exited and does not serve again yet.
    pub(crate) fn is_between_runs(&self) -> bool {
        self.status.has_exited() || self.status.is_restarting()
    }

    /// Adopts the managers' counts if they are ahead, and lets old attempts expire.
    pub(crate) fn update_attempts(
        &mut self,
        permit: &RestartPermit,
        rules: &RestartRules,
        now: Timestamp,
    ) {
        if let Some(recorded) = permit.recorded.as_deref()
            && recorded.count > self.status.restart_count()
        {
            let in_progress = self.status.is_restarting();
            self.status.restarts = Some(Box::new(TaskRestarts { in_progress, ..recorded.clone() }));
            self.attempt_times = rules.date_attempts(recorded, recorded.exited_at);
        }

        let can_expire = rules.max_attempts > 0 && !rules.window.is_zero();
        self.attempt_times.retain(|at| can_expire && rules.is_in_window(*at, now));
        if let Some(restarts) = &mut self.status.restarts {
            restarts.attempts_in_window = self.attempt_times.len() as u64;
        }
    }

    /// The status keeps the ports and the anonymous volume, because the task still holds them.
    pub(crate) fn mark_exited(&mut self, now: Timestamp) {
        // The timestamp identifies the report.
        let is_repeated = now == self.status.timestamp;
        self.status.timestamp = if is_repeated { now.after(Duration::from_nanos(1)) } else { now };

        if self.status.container_status.is_none() {
            self.update_container_status(None);
        }
        if let Some(container) = &mut self.status.container_status {
            container.has_exited = true;
        }
    }

    /// `end` is `None` for a sidecar that only follows its primary.
    pub(crate) fn begin_restart(
        &mut self,
        exit: &ExitStatus,
        end: Option<Transition>,
        now: Timestamp,
    ) {
        let earlier = self.status.restarts.take().unwrap_or_default();
        let mut restarts = TaskRestarts {
            count: earlier.count.saturating_add(1),
            attempts: earlier.attempts,
            attempts_in_window: earlier.attempts_in_window,
            in_progress: true,
            exited_at: if exit.finished_at.is_zero() { now } else { exit.finished_at },
            ..TaskRestarts::default()
        };
        if let Some(end) = end {
            restarts.exit_code = exit.exit_code;
            restarts.cause = self.cause_of(end.state, Some(exit));
            if let Some(error) = end.error {
                restarts.cause.kind = Some(error.kind);
                restarts.err = error.text;
            }
            if RunEnd::of(end.state, Some(&restarts.cause)).uses_attempt() {
                restarts.attempts = restarts.attempts.saturating_add(1);
                self.attempt_times.push(now);
            }
        }

        self.counted_exit = Some(exit.finished_at);
        self.was_stopped_by_client = exit.stopped_by == Some(StopOrigin::Client);
        self.status.restarts = Some(Box::new(restarts));
        self.status.message = "restarting".to_owned();
        self.status.clear_error();
        self.status.truncate_texts();

        self.mark_exited(now);
        if let Some(container) = &mut self.status.container_status {
            container.pid = 0;
            container.healthy = false;
        }
    }

    /// Forgets the previous run, once the container has a new process.
    pub(crate) fn mark_restarted(&mut self) {
        self.counted_exit = None;
        self.was_stopped_by_client = false;
        self.unhealthy = false;
        self.stale_socket = false;
        self.health_output.clear();
    }
}

pub(crate) type RecordsById = std::collections::BTreeMap<TaskId, TaskRecord>;

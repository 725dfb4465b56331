//! The persistent record of one task: its status, and the data needed to stop its container without
//! the template.

use crate::executor::{Container, ContainerId, Health, Phase, StopOrigin, container_config};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use swarm_protocol::{AssignedTask, SharedSpec};
use swarm_types::{
    ContainerStatus, NodeId, PortProtocol, PortStatus, TaskCause, TaskId, TaskState, TaskStatus,
    Timestamp, host_access::held_devices,
};

pub(crate) type HostPort = (PortProtocol, u32);

/// Invariant: the state only goes forward.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    /// The timestamp is zero until this agent has observed a state itself.
    pub(crate) status: TaskStatus,
    #[serde(default)]
    pub(crate) container: Option<ContainerId>,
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
    pub(crate) name: String,
    /// Time between the stop signal and SIGKILL.
    pub(crate) grace: Duration,
    /// Excludes the ports that the engine chooses.
    #[serde(default)]
    pub(crate) host_ports: Vec<HostPort>,
    #[serde(default)]
    pub(crate) primary: Option<TaskId>,
    /// The process whose network namespace a sidecar has joined.
    #[serde(default)]
    pub(crate) primary_pid: Option<i64>,
    /// The devices that no other task may have at the same time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) devices: Vec<String>,
    /// The volumes and paths that the task writes. The reconciler sets them, except in a record of
    /// 0.1.0 whose template is gone.
    #[serde(default)]
    pub(crate) written_data: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transition {
    pub(crate) state: TaskState,
    /// `None` keeps the previous message.
    pub(crate) message: Option<&'static str>,
    pub(crate) err: String,
}

impl Transition {
    pub(crate) fn to(state: TaskState, message: &'static str) -> Self {
        Self { state, message: Some(message), err: String::new() }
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
            written_data: None,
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
            self.status = TaskStatus { state: recorded, ..TaskStatus::default() };
        }
        behind
    }

    pub(crate) fn mark_unhealthy(&mut self, observed: Option<&Container>) {
        self.unhealthy = true;
        if let Some(Container { phase: Phase::Running(running), .. }) = observed {
            self.stale_socket = running.health == Health::StaleSocket;
            running.health_output.trim().clone_into(&mut self.health_output);
        }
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

        self.status.timestamp = now;
        self.status.state = transition.state;
        if let Some(message) = transition.message {
            self.status.message = message.to_owned();
        }
        self.status.err = transition.err;

        if transition.state == TaskState::Failed {
            self.status.cause = self.failure_cause(observed).into_field();
        } else if let (TaskState::Complete, Some(Container { phase: Phase::Exited(exit), .. })) =
            (transition.state, observed)
        {
            let client_stopped = exit.stopped_by == Some(StopOrigin::Client);
            self.status.cause = TaskCause { client_stopped, ..TaskCause::default() }.into_field();
        }
        self.status.truncate_texts();

        // As in Docker, the status includes the container from `Starting` on.
        if transition.state >= TaskState::Starting {
            self.update_container_status(observed);
        }
    }

    fn failure_cause(&self, observed: Option<&Container>) -> TaskCause {
        let mut cause =
            TaskCause { health_output: self.health_output.clone(), ..TaskCause::default() };
        if let Some(Container { phase: Phase::Exited(exit), .. }) = observed {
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
        self.status.port_status = PortStatus::default();
        match observed.map(|container| &container.phase) {
            Some(Phase::Running(running)) => {
                status.pid = running.pid;
                status.has_anonymous_volume = running.has_anonymous_volume;
                status.healthy = running.health == Health::Healthy;
                self.status.port_status.ports = running.ports.clone();
            }
            Some(Phase::Exited(ended)) => status.exit_code = ended.exit_code,
            Some(Phase::Created) | None => {}
        }

        self.status.container_status = Some(status);
    }
}

pub(crate) type RecordsById = std::collections::BTreeMap<TaskId, TaskRecord>;

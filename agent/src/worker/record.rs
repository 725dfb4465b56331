//! What the worker knows of one task: what it told the managers, and what it needs for ending the task's container even
//! when the task's template is gone.

use crate::executor::{Container, ContainerId, Phase, container_config};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use swarm_protocol::{AssignedTask, SharedSpec};
use swarm_types::{ContainerStatus, NodeId, PortProtocol, PortStatus, TaskId, TaskState, TaskStatus, Timestamp};

/// A fixed port that a task opens on its host.
pub(crate) type HostPort = (PortProtocol, u32);

/// The record of one task; kept on disk.
///
/// Invariant: the state never goes back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    /// The newest status. Its timestamp is unset as long as this agent has not seen anything itself.
    pub(crate) status: TaskStatus,
    /// The task's container, once known.
    #[serde(default)]
    pub(crate) container: Option<ContainerId>,
    /// Whether the container is being ended because its health check failed.
    #[serde(default)]
    pub(crate) unhealthy: bool,
    /// Name of the container.
    pub(crate) name: String,
    /// Time between the stop signal and SIGKILL.
    pub(crate) grace: Duration,
    /// Fixed ports that the container is to have.
    #[serde(default)]
    pub(crate) host_ports: Vec<HostPort>,
}

/// A step of a task's status. Absent parts stay as they are.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transition {
    pub(crate) state: TaskState,
    /// What is being done, for people.
    pub(crate) message: Option<&'static str>,
    /// Why it failed, or what stands in the way.
    pub(crate) err: String,
}

impl Transition {
    /// On to `state` without trouble.
    pub(crate) fn to(state: TaskState, message: &'static str) -> Self {
        Self { state, message: Some(message), err: String::new() }
    }
}

impl TaskRecord {
    /// The record of a task that this agent knows nothing of but what the managers say.
    pub(crate) fn new(task: &AssignedTask, shared: &SharedSpec, node_id: NodeId) -> Self {
        let spec = shared.template.container_spec.as_ref();
        let ports = container_config::host_ports(shared);
        Self {
            status: TaskStatus { state: task.recorded_state, ..TaskStatus::default() },
            container: None,
            unhealthy: false,
            name: container_config::container_name(task, shared, node_id),
            grace: spec.map(container_config::stop_grace).unwrap_or_default(),
            host_ports: ports.iter().filter(|port| port.published_port != 0).map(|port| (port.protocol, port.published_port)).collect(),
        }
    }

    /// Whether the agent itself has seen what the status says, so that managers may want to hear it.
    pub(crate) fn is_reportable(&self) -> bool {
        !self.status.timestamp.is_zero()
    }

    /// The ports of the host that the container has or is about to have, chosen ones too.
    pub(crate) fn held_ports(&self) -> impl Iterator<Item = HostPort> {
        let open = self.status.port_status.ports.iter();
        let open = open.map(|port| (port.protocol, port.published_port));
        self.host_ports.iter().copied().chain(open)
    }

    /// Takes what the managers have recorded, if that is further on. Tells whether it was.
    pub(crate) fn catch_up(&mut self, recorded: TaskState) -> bool {
        let behind = recorded > self.status.state;
        if behind {
            self.status = TaskStatus { state: recorded, ..TaskStatus::default() };
        }
        behind
    }

    /// Notes the container that `observed` shows.
    pub(crate) fn set_container(&mut self, observed: Option<&Container>) {
        if let Some(container) = observed {
            self.container = Some(container.id.clone());
        }
    }

    /// Moves on at `now`, with `observed` as the container's last known condition.
    pub(crate) fn apply(&mut self, transition: Transition, observed: Option<&Container>, now: Timestamp) {
        debug_assert!(transition.state >= self.status.state, "states only go forward");
        self.status.timestamp = now;
        self.status.state = transition.state;
        if let Some(message) = transition.message {
            self.status.message = message.to_owned();
        }
        self.status.err = transition.err;
        self.status.cut_texts();
        // As in Docker, a container is told of once it is to run.
        if transition.state >= TaskState::Starting {
            self.update_container_status(observed);
        }
    }

    fn update_container_status(&mut self, observed: Option<&Container>) {
        let Some(id) = &self.container else { return };
        let mut status = ContainerStatus { container_id: id.as_str().to_owned(), pid: 0, exit_code: 0 };
        self.status.port_status = PortStatus::default();
        match observed.map(|container| &container.phase) {
            Some(Phase::Running(running)) => {
                status.pid = running.pid;
                self.status.port_status.ports = running.ports.clone();
            }
            Some(Phase::Exited(ended)) => status.exit_code = ended.exit_code,
            Some(Phase::Created) | None => {}
        }
        self.status.container_status = Some(status);
    }
}

/// The tasks and records that a restarted agent finds.
pub(crate) type RecordsById = std::collections::BTreeMap<TaskId, TaskRecord>;

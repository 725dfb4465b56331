//! Defines tasks, which are single attempts to run a container, and the state transitions that each
//! actor may perform.

use super::listening::Listening;
use crate::{
    GenericResource, Labels, NodeId, PortConfig, ServiceId, TaskCause, TaskId, TaskSpec, Timestamp,
    Version, is_default, limits::truncate_status_text, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};

text_enum! {
    /// The life cycle of a task. Both the observed and the desired state only move forward.
    #[derive(Default)]
    TaskState as "TaskState" {
        #[default] New = "new",
        /// Waits for a node.
        Pending = "pending",
        Assigned = "assigned",
        /// The agent has received the task.
        Accepted = "accepted",
        /// The agent pulls the image and creates the container.
        Preparing = "preparing",
        /// The container exists and waits for the desired state `running`.
        Ready = "ready",
        /// Started; a health check has not passed yet.
        Starting = "starting",
        /// Running, and healthy where it has a health check. See also [`TaskStatus::check`].
        Running = "running",
        /// The container exited with code 0.
        Complete = "complete",
        /// The task stopped on request.
        Shutdown = "shutdown",
        Failed = "failed",
        /// The task could not start, or no longer fits its node.
        Rejected = "rejected",
        /// Only a desired state: stop the task, then delete it.
        Remove = "remove",
        /// The task's node was deleted or stayed down too long.
        Orphaned = "orphaned",
    }
}

/// The component on whose behalf a change is proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    Planner,
    Agent,
    /// An operator, through the API. Operators change specs, never the observed state of a task.
    Operator,
}

impl TaskState {
    /// Whether the task has ended.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        self >= Self::Complete
    }

    /// Whether a task with this *desired* state should run, now or after a wait. The task of a job
    /// has the desired state `complete`.
    #[must_use]
    pub fn is_desired(self) -> bool {
        self < Self::Shutdown
    }

    /// Whether `by` may move a task's observed state from `self` to `next`. States only go forward.
    #[must_use]
    pub fn allows(self, next: Self, by: Actor) -> bool {
        use TaskState::{
            Assigned, Complete, New, Orphaned, Pending, Rejected, Remove, Running, Shutdown,
        };

        let on_node = Assigned <= self && self <= Running;
        match by {
            // The planner assigns tasks, shuts down those without a node, rejects those that no
            // longer fit, and orphans those of lost nodes.
            Actor::Planner => match next {
                Pending => self == New,
                Assigned => self <= Pending,
                Shutdown => self <= Pending,
                Rejected | Orphaned => self < Complete,
                _ => false,
            },
            Actor::Agent => on_node && self < next && next < Remove,
            Actor::Operator => false,
        }
    }
}

/// A task as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: TaskId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default)]
    pub labels: Labels,
    pub spec: TaskSpec,
    /// Absent for attachments.
    #[serde(rename = "ServiceID", default, skip_serializing_if = "Option::is_none")]
    pub service_id: Option<ServiceId>,
    /// 1…N for replicated services, 0 for global ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slot: u64,
    #[serde(rename = "NodeID", default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    pub status: TaskStatus,
    pub desired_state: TaskState,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks_attachments: Vec<NetworkAttachment>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generic_resources: Vec<GenericResource>,
    /// Only for jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// A sentence on what the status knows beyond Docker's error. Docker does not have this field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub explanation: String,
    /// The name of a service with `swarm.primary` leads to this task. Docker does not have this
    /// field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_primary: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskStatus {
    /// The time by the clock of the agent or leader that set the status.
    pub timestamp: Timestamp,
    pub state: TaskState,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The reason why the task failed or is pending. Empty otherwise. It is only for people, and
    /// programs read `cause`. [`Self::set_error`] sets both.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub err: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_status: Option<ContainerStatus>,
    pub port_status: PortStatus,
    /// Docker does not have this field. Few tasks have one, so it is boxed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<TaskCause>>,
    /// `None` until the node restarts the container in place. Docker does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Box<TaskRestarts>>,
    /// The task's response to the probe of `swarm.primary`, or `None` if it gives none. `Primary`
    /// is only a claim, which the managers judge. Docker does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed_role: Option<MemberRole>,
    /// The checksum of the probe that has given the task the role `Primary`. Docker does not have
    /// this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_probe: Option<u32>,
    /// Set while a task with `swarm.unhealthy=keep` does not pass its health check. Such a task has
    /// the stored state `running` from its start. Docker does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckState>,
    /// `None` for a task that neither listens nor has to. The API
    /// shows it only while a port is missing. Docker does not have this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listening: Option<Box<Listening>>,
}

/// The role of a member in a service with `swarm.primary`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    Primary,
    Replica,
}

/// Why a kept task is not healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckState {
    /// The process has neither passed its health check nor used up the retries.
    Pending,
    Failing,
}

/// The restarts of a task's container, as its agent reports them. The counts only grow, so a report
/// that replaces an undelivered one hides no restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskRestarts {
    /// All restarts, including the one that is under way.
    pub count: u64,
    /// The restarts that used an attempt of the restart policy, because the program exited or
    /// became unhealthy. The others followed a stop of the engine or the host, or the restart of a
    /// sidecar's primary.
    pub attempts: u64,
    /// Those of `attempts` that have not expired, if the policy has a limit and a window.
    #[serde(skip_serializing_if = "is_default")]
    pub attempts_in_window: u64,
    /// The container has exited, and does not serve again yet. It waits for its delay, starts, or
    /// has not passed its health check.
    #[serde(skip_serializing_if = "is_default")]
    pub in_progress: bool,
    /// The time of the last exit, by the agent's clock.
    pub exited_at: Timestamp,
    pub exit_code: i64,
    /// The error with which the last exit would have failed the task. Empty if the task would have
    /// completed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub err: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cause: TaskCause,
    /// The task is a sidecar, and last restarted only to rejoin its primary. That is no crash. The
    /// leader sets this field.
    #[serde(skip_serializing_if = "is_default")]
    pub is_rejoin: bool,
}

impl TaskStatus {
    /// Returns the status without what only the managers read. Docker's clients know no restart in
    /// place, so a restarting task is `starting`, and has the error of its crash. An unhealthy task
    /// is `starting` too, so that these clients neither count it nor send it requests. A task that
    /// does not listen yet is `running`, as in Docker.
    #[must_use]
    pub fn to_api(&self) -> Self {
        let mut status = self.clone();
        if let Some(container) = &mut status.container_status {
            container.has_anonymous_volume = false;
            container.has_image_volume = false;
            container.first_start_seconds = 0;
            container.slot_volume_targets.clear();
            container.has_exited = false;
            container.healthy &= !self.is_restarting();
        }

        status.listening = None;
        status.state = status.current_state();
        if self.awaits_port() {
            status.listening.clone_from(&self.listening);
        }
        status.hide_cause_kinds();
        if let Some(crash) = self.unhealed_crash()
            && status.err.is_empty()
        {
            status.err = crash.err;
        }
        if self.is_failing_check() && status.err.is_empty() {
            status.err = "the health check fails".to_owned();
        }
        status
    }

    /// Whether the node is starting the container again. The state does not tell this, because it
    /// never goes back.
    #[must_use]
    pub fn is_restarting(&self) -> bool {
        !self.state.is_terminal()
            && self.restarts.as_ref().is_some_and(|restarts| restarts.in_progress)
    }

    /// Whether the container runs, and the task is not ready: it does not listen yet, or it is kept
    /// and its health check fails or has not passed yet.
    #[must_use]
    pub fn is_unready(&self) -> bool {
        (self.check.is_some() || self.lacks_port())
            && !self.state.is_terminal()
            && !self.is_restarting()
    }

    /// Whether the last report of the sockets lacks a port, whatever the task has done since.
    #[must_use]
    pub fn lacks_port(&self) -> bool {
        self.listening.as_ref().is_some_and(|listening| !listening.is_ready())
    }

    /// Whether the container runs, and does not listen yet on a port that the task needs.
    #[must_use]
    pub fn awaits_port(&self) -> bool {
        self.is_unready() && self.lacks_port()
    }

    /// Says which port the task lacks, while it [awaits one](Self::awaits_port).
    #[must_use]
    pub fn awaited_ports(&self) -> Option<&Listening> {
        if self.awaits_port() { self.listening.as_deref() } else { None }
    }

    /// Whether the task is kept, and its health check has used up its retries.
    #[must_use]
    pub fn is_failing_check(&self) -> bool {
        self.is_unready() && self.check == Some(CheckState::Failing)
    }

    /// Whether the task runs or is unready, and its process has not exited.
    #[must_use]
    pub fn is_up(&self) -> bool {
        (self.current_state() == TaskState::Running || self.is_unready()) && !self.has_exited()
    }

    /// Returns the state, but `starting` while the container restarts or is unready.
    #[must_use]
    pub fn current_state(&self) -> TaskState {
        if self.is_restarting() || self.is_unready() {
            self.state.min(TaskState::Starting)
        } else {
            self.state
        }
    }

    #[must_use]
    pub fn restart_count(&self) -> u64 {
        self.restarts.as_ref().map_or(0, |restarts| restarts.count)
    }

    /// Counts the restarts that an earlier status of the same task lacks.
    #[must_use]
    pub fn restarts_since(&self, earlier: &Self) -> u64 {
        let count = self.restart_count();
        // An agent that has lost its record of the task counts from zero again.
        count.checked_sub(earlier.restart_count()).unwrap_or(count)
    }

    /// Returns the status with which the task would have ended without its last restart in place.
    #[must_use]
    pub fn last_crash(&self) -> Option<Self> {
        let restarts = self.restarts.as_ref().filter(|restarts| !restarts.is_rejoin)?;
        let container_status = self.container_status.as_ref().map(|container| ContainerStatus {
            container_id: container.container_id.clone(),
            exit_code: restarts.exit_code,
            ..ContainerStatus::default()
        });

        Some(Self {
            timestamp: restarts.exited_at,
            state: if restarts.err.is_empty() { TaskState::Complete } else { TaskState::Failed },
            err: restarts.err.clone(),
            container_status,
            cause: restarts.cause.clone().into_field(),
            ..Self::default()
        })
    }

    /// Like [`Self::last_crash`], but `None` once the task runs again or has ended.
    #[must_use]
    pub fn unhealed_crash(&self) -> Option<Self> {
        if self.is_restarting() { self.last_crash() } else { None }
    }

    /// Whether the program has exited with 0, and the task has completed or awaits its restart.
    #[must_use]
    pub fn has_exited_cleanly(&self) -> bool {
        self.unhealed_crash().map_or(self.state, |crash| crash.state) == TaskState::Complete
    }

    /// Whether the process of the container is gone or its agent stops it, although the task has
    /// not ended.
    #[must_use]
    pub fn has_exited(&self) -> bool {
        !self.state.is_terminal()
            && self.container_status.as_ref().is_some_and(|container| container.has_exited)
    }

    /// Truncates the texts to the stored length.
    pub fn truncate_texts(&mut self) {
        self.texts_mut().into_iter().for_each(truncate_status_text);
        if let Some(container) = &mut self.container_status {
            truncate_status_text(&mut container.container_id);
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerStatus {
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    #[serde(rename = "PID")]
    pub pid: i64,
    #[serde(rename = "ExitCode")]
    pub exit_code: i64,
    /// Whether the running container has passed a health check, from its spec or its image. Docker
    /// does not have this field.
    #[serde(rename = "Healthy", skip_serializing_if = "is_default")]
    pub healthy: bool,
    /// Whether the running container has a volume that no successor on another node gets, as for a
    /// `VOLUME` of its image. The API omits this field.
    #[serde(rename = "AnonymousVolume", skip_serializing_if = "is_default")]
    pub has_anonymous_volume: bool,
    /// Whether the container runs on a volume that its node keeps for the slot, or has written in
    /// one. The API omits this field.
    #[serde(rename = "ImageVolume", skip_serializing_if = "is_default")]
    pub has_image_volume: bool,
    /// The time that a container on new data has to pass its health check. Zero for any other. The
    /// API omits this field.
    #[serde(rename = "FirstStartSeconds", skip_serializing_if = "is_default")]
    pub first_start_seconds: u32,
    /// The targets of the anonymous volumes that the node has named after the slot. The API omits
    /// this field.
    #[serde(rename = "SlotVolumes", skip_serializing_if = "Vec::is_empty")]
    pub slot_volume_targets: Vec<String>,
    /// Whether the process is gone or the agent stops it by itself, and the agent has neither ended
    /// the task nor restarted its container yet. The API omits this field.
    #[serde(rename = "Exited", skip_serializing_if = "is_default")]
    pub has_exited: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortStatus {
    /// The host-mode ports with the numbers that the engine bound.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// A task's addresses on one network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkAttachment {
    pub network: crate::AttachedNetwork,
    /// In CIDR form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_only_move_tasks_on_nodes_and_only_forward() {
        assert!(TaskState::Assigned.allows(TaskState::Running, Actor::Agent));
        assert!(!TaskState::Running.allows(TaskState::Starting, Actor::Agent));
        assert!(!TaskState::Pending.allows(TaskState::Running, Actor::Agent));
        assert!(!TaskState::Failed.allows(TaskState::Rejected, Actor::Agent));
        assert!(!TaskState::Running.allows(TaskState::Orphaned, Actor::Agent));
        assert!(TaskState::Running.allows(TaskState::Orphaned, Actor::Planner));
        assert!(TaskState::New.allows(TaskState::Assigned, Actor::Planner));
    }
}

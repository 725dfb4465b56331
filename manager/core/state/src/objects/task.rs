//! Defines a stored task, with the history of its slot.

use super::{task_crashes::CrashTimes, task_health::HealthTimes};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use swarm_types::{
    GenericResource, NetworkId, NodeId, PortConfig, ServiceId, SpecId, TaskId, TaskState,
    TaskStatus, Timestamp, Version,
};
use thin_vec::ThinVec;

/// A stored task. To stay small it refers to its template by id, and an empty list takes one word.
///
/// The private fields are its *marks*. `task_marks.rs` has their questions and transitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    #[serde(default)]
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// `None` for attachments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_id: Option<ServiceId>,
    /// 1…N for replicated services, 0 for global ones.
    #[serde(default)]
    pub slot: u64,
    /// Set by the scheduler, or at creation for global services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    pub spec: SpecId,
    pub status: TaskStatus,
    /// What the agent is told. See also [`Task::effective_desired_state`].
    pub desired_state: TaskState,
    /// The end of the restart delay. The desired state stays `ready` until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) start_after: Option<Timestamp>,
    /// The desired state stays `ready` until the predecessor has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) predecessor: Option<Box<Predecessor>>,
    /// The task in whose network namespace a sidecar runs. Both have the same slot and the same
    /// node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<Box<TaskId>>,
    /// Set on the old task and its successors during a drain or a relocation of the slot. Until
    /// this time the old task may keep running, and the move counts against the parallelism.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) drain_deadline: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) relocation: Option<Box<crate::relocation::Relocation>>,
    /// The slot's restarts with this template, oldest first, including the one that created this
    /// task. Holds at most `max_attempts` entries.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub restarts: ThinVec<Timestamp>,
    /// The slot's recent failures with this template, oldest first. The scheduler ranks nodes with
    /// many failures last. It includes the failures after which this task restarted in place.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub failures: ThinVec<NodeFailure>,
    /// Read it with [`Task::late_failures`].
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub(super) late_failures: ThinVec<Timestamp>,
    /// Where the earlier tasks of the slot have left the volume of their image. The scheduler
    /// prefers that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_volume_home: Option<Box<swarm_types::anonymous_volumes::ImageVolumeHome>>,
    /// Whether the task has given up its slot: it has a successor, or the planner stopped it. An
    /// ended task without this flag keeps its slot, because the restart policy allows no
    /// replacement.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaced: bool,
    /// Whether an update created the task and therefore monitors it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) by_update: bool,
    /// Whether this is an extra task of a canary. Its slot counts as no replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) canary: bool,
    /// Whether the task gets no new connections, because an update replaces one of its sidecars.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) awaits_sidecar: bool,
    /// Read it with [`Task::is_absent`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) absent: bool,
    /// Read it with [`Task::is_unreported`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unreported: bool,
    /// Read it with [`Task::is_unfit`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unfit: bool,
    /// Read it with [`Task::deferred_stop`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) deferred_stop: Option<DeferredStop>,
    /// Read it with [`Task::lost_files_until`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lost_files_until: Option<Timestamp>,
    /// Read it with [`Task::unplanned_loss_until`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_loss_planned: bool,
    /// Read it with [`Task::held_stop`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) held_stop: Option<Box<HeldStop>>,
    /// Read it with [`Task::ignores_quorum`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ignores_quorum: bool,
    /// The leader's time of the first `running` report. After a restart in place, a monitor period
    /// counts from [`Task::up_since`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_since: Option<Timestamp>,
    /// `None` until the node restarts the container in place. `task_crashes.rs` has its questions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) crash_times: Option<Box<CrashTimes>>,
    /// Among the tasks that claim to be the primary of their service, the highest rank wins.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub(crate) claim_rank: i32,
    /// Another task has been the primary since the node of this one went down.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub(crate) has_stale_claim: bool,
    /// Read it with [`Task::has_listened`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_listened: bool,
    /// `None` unless the task has been unready. `task_health.rs` has its questions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) health_times: Option<Box<HealthTimes>>,
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub generic_resources: ThinVec<GenericResource>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// One entry per network. The task releases the addresses when it ends, and the entries remain
    /// for display.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub attachments: ThinVec<Attachment>,
}

/// A task's addresses on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub network: NetworkId,
    /// One address per address family, with the prefix length of its subnet. Empty on a node-local
    /// network.
    pub addresses: Vec<IpNet>,
}

/// A failure of one of the slot's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFailure {
    pub node: NodeId,
    /// The time by the leader's clock.
    pub at: Timestamp,
}

/// Keeps the desired state `shutdown` from the agent of a task that was replaced because its node
/// was down, until the successor runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferredStop {
    /// The task gets no connections.
    NodeDown,
    /// The node has returned, and the task is in service.
    Serving,
}

/// A planned stop that waits for the other members of the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeldStop {
    pub(super) reason: String,
}

/// The task of the same slot that must end before a new task starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub task: TaskId,
    /// The deadline of the wait. Unset while the predecessor is still desired: it stops when the
    /// new task is ready.
    pub until: Timestamp,
}

impl Task {
    /// Creates a task without a service, a node and a history. Its desired state is `running`.
    #[must_use]
    pub fn new(id: TaskId, spec: SpecId, now: Timestamp) -> Self {
        Self {
            id,
            version: Version::default(),
            created_at: now,
            updated_at: now,
            service_id: None,
            slot: 0,
            node_id: None,
            spec,
            status: TaskStatus::default(),
            desired_state: TaskState::Running,
            start_after: None,
            predecessor: None,
            primary: None,
            drain_deadline: None,
            relocation: None,
            restarts: ThinVec::new(),
            failures: ThinVec::new(),
            replaced: false,
            by_update: false,
            canary: false,
            awaits_sidecar: false,
            absent: false,
            unreported: false,
            unfit: false,
            deferred_stop: None,
            lost_files_until: None,
            is_loss_planned: false,
            held_stop: None,
            ignores_quorum: false,
            running_since: None,
            crash_times: None,
            late_failures: ThinVec::new(),
            image_volume_home: None,
            claim_rank: 0,
            has_stale_claim: false,
            has_listened: false,
            health_times: None,
            generic_resources: ThinVec::new(),
            job_iteration: None,
            attachments: ThinVec::new(),
        }
    }

    /// Returns the task after an edit. The private marks rule out `Task { slot: 3, ..other }`.
    #[must_use]
    pub fn with(mut self, edit: impl FnOnce(&mut Self)) -> Self {
        edit(&mut self);
        self
    }

    #[must_use]
    pub fn primary(&self) -> Option<TaskId> {
        self.primary.as_deref().copied()
    }

    /// Returns the host-mode ports that the agent reported. While the list is empty, the ports of
    /// the template apply.
    #[must_use]
    pub fn open_ports(&self) -> &[PortConfig] {
        &self.status.port_status.ports
    }
}

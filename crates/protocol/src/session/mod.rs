//! The messages of a session between an agent and a manager.

pub mod assignment;
pub mod dispatch;
pub mod history;
pub mod payloads;

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
pub use swarm_types::SharedSpec;
use swarm_types::{
    CheckState, Config, ConfigId, GenericResource, Nanos, NetworkId, NodeDescription,
    NodeDiagnosis, NodeId, PayloadSpec, PayloadVersionId, RegistryAuth, RemoteManager, Role,
    Secret, SecretId, SessionId, SpecId, TaskId, TaskState, TaskStatus, Timestamp,
    access::PlainVolumes,
    claims::{ClaimedCopy, CopyReport},
    hooks::StopHook,
    members::{MemberRole, PrimaryProbe},
    restart::RestartPermit,
};

/// Increases by one with each minor release, so that a manager can tell which agents are too old.
pub const PROTOCOL_VERSION: u32 = 3;
/// The protocol of [`Release::OLDEST_PEER`](swarm_types::Release::OLDEST_PEER).
pub const PROTOCOL_VERSION_MIN: u32 = 2;
/// Keeps a [`FromAgent::Copies`] below 1 MiB. The other reports follow when these are stored.
pub const COPY_REPORTS_MAX: usize = 1000;
/// The longest pause of an agent between two attempts to reach a leader. The value is Docker's.
pub const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(8);

/// Whether a manager accepts a session of this version. Adjacent versions are compatible, because
/// the newer side adapts to the older one.
#[must_use]
pub fn is_compatible_protocol(version: u32) -> bool {
    version >= PROTOCOL_VERSION_MIN && version.abs_diff(PROTOCOL_VERSION) <= 1
}

/// Identifies the state that a message was derived from. Generations are ordered by epoch, then by
/// Raft log index.
///
/// `--force-new-cluster` may lose log entries that nodes have seen. It starts a new epoch, so that
/// nodes accept its lower indexes.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(from = "WireGeneration", into = "WireGeneration")]
pub struct Generation {
    /// The Unix time of the last `--force-new-cluster` or restore in microseconds, or zero.
    pub epoch: u64,
    pub index: u64,
}

impl Generation {
    /// Returns the generation of this log index in epoch zero.
    #[must_use]
    pub const fn of(index: u64) -> Self {
        Self { epoch: 0, index }
    }
}

/// Epoch zero is omitted on the wire.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum WireGeneration {
    Index(u64),
    Full(u64, u64),
}

impl From<WireGeneration> for Generation {
    fn from(wire: WireGeneration) -> Self {
        match wire {
            WireGeneration::Index(index) => Self::of(index),
            WireGeneration::Full(epoch, index) => Self { epoch, index },
        }
    }
}

impl From<Generation> for WireGeneration {
    fn from(Generation { epoch, index }: Generation) -> Self {
        if epoch == 0 { Self::Index(index) } else { Self::Full(epoch, index) }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromAgent {
    /// The first message of a session.
    Hello(Box<Hello>),
    /// Replaces the hello after [`CloseReason::SecondHost`]. It opens no session, and only tells
    /// the managers that the copy still runs.
    CopyNotice { data_path_addr: Option<std::net::IpAddr> },
    /// Sent once per heartbeat period.
    Heartbeat,
    /// The newest status per task. The agent resends it, in this session or a later one, until it
    /// is acknowledged. `seq` increases with each batch of a session.
    Statuses { seq: u64, reports: Vec<StatusReport> },
    /// The host's DNS and load balancing reflect at least this generation. Sent at the start of a
    /// session, and after each [`Assignment`] that changes networks.
    ///
    /// The dispatcher delays the shutdown of a task until all nodes on its networks have confirmed
    /// the removal of its endpoint, for a few seconds at most. It does not wait for nodes that
    /// never send this message.
    Applied { generation: Generation },
    /// The host's description changed.
    Description(Box<NodeDescription>),
    /// Messages for the operator: resources that a task or a network cannot get, or a wrong clock.
    /// A session starts with none.
    Problems(Vec<String>),
    /// What the next [`Self::Problems`] mean. The agent omits it if they have no cause.
    ProblemCauses(swarm_types::causes::NodeCauses),
    /// The copies whose condition differs from their claim. The agent repeats them, so a manager
    /// may drop the message.
    Copies(Vec<CopyReport>),
    /// The response to [`FromManager::Question`]; `None` if the agent cannot read the question.
    Response { request_id: u64, response: Option<crate::questions::EncodedValue> },
    /// The response to [`FromManager::Diagnose`].
    Diagnosis { request_id: u64, diagnosis: Box<NodeDiagnosis> },
    /// The response to [`FromManager::FindImage`].
    ImageCopy {
        request_id: u64,
        copy: Option<crate::images::ImageCopy>,
        /// The engine has failed, so the node may have the image.
        #[serde(default)]
        has_failed: bool,
    },
    /// The response to [`FromManager::ListImages`].
    ImageList {
        request_id: u64,
        images: crate::images::ImageList,
        /// The engine has failed, so the node may have any image.
        #[serde(default)]
        has_failed: bool,
    },
    /// The response to [`FromManager::ReportUsage`]. It omits the volumes if the manager has their
    /// revision.
    Usage { report: Box<crate::usage::UsageReport>, volumes: Option<Arc<crate::usage::VolumeList>> },
    /// The agent closes the session on purpose. The reason appears in the log and in the node's
    /// status.
    Goodbye { reason: String },
}

swarm_types::impl_msgpack!(FromAgent);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// [`PROTOCOL_VERSION`].
    pub protocol: u32,
    /// Must be the CN of the connection's certificate.
    pub node_id: NodeId,
    pub description: NodeDescription,
    /// The generation of the newest assignment that the agent has accepted; initially zero.
    pub generation: Generation,
    /// `None` only from an [outdated](Self::is_outdated) agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<HostStanding>,
    /// The host's VXLAN address. `None` stands for the source address of the connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<std::net::IpAddr>,
    /// The host's WireGuard endpoint for encrypted networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<swarm_types::TunnelEndpoint>,
    /// Always true. Without it, a manager of the previous release requests no logs.
    #[serde(default)]
    pub has_logs: bool,
    /// Whether the agent's configuration permits [`FromManager::OpenStream`].
    #[serde(default)]
    pub remote_access: bool,
    /// Whether the agent responds to [`FromManager::FindImage`] and [`FromManager::ListImages`]. A
    /// node of the simulation or of a benchmark has no engine, and must not delay a search.
    #[serde(default)]
    pub has_images: bool,
    /// Always true. Without it, a manager of the previous release sends only small assignments.
    #[serde(default)]
    pub accepts_large_frames: bool,
    /// The newest [`FromManager::History`]. A manager whose history lacks it refuses the session.
    #[serde(default)]
    pub history: history::HistoryMarks,
}

impl Hello {
    /// Whether the agent is older than [`Release::OLDEST_PEER`](swarm_types::Release::OLDEST_PEER).
    /// That release shares its protocol version with the one before, which sends no standing.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.protocol < PROTOCOL_VERSION_MIN || self.standing.is_none()
    }
}

/// What an agent knows about the right of its host to the node's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostStanding {
    /// The agent has had no session since its start, so its disk may be a copy.
    Started,
    /// This process has had a session.
    Resumed,
    /// The host was refused as a copy, and the operator has since run `swarm reconnect` there.
    Chosen,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StatusReport {
    pub task_id: TaskId,
    pub status: TaskStatus,
}

swarm_types::impl_msgpack!(StatusReport);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromManager {
    /// Accepts the session. Always the first message.
    Welcome {
        session_id: SessionId,
        /// The interval of [`FromAgent::Heartbeat`].
        heartbeat_period: Nanos,
        /// The manager's clock; `None` if the other managers contradict it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        clock: Option<Timestamp>,
    },
    /// Sent at the start of a session and after each change.
    Node(NodeConfig),
    Assign(Box<Assignment>),
    /// The statuses up to this batch are committed or permanently rejected.
    StatusesAcked {
        seq: u64,
    },
    /// Requests one [`FromAgent::Response`].
    Question {
        request_id: u64,
        question: crate::questions::EncodedQuestion,
    },
    /// Relays a [`DiagnoseRequest`](crate::DiagnoseRequest).
    Diagnose {
        request_id: u64,
        network: Option<NetworkId>,
        #[serde(default)]
        run_checks: bool,
    },
    HeartbeatPeriod(Nanos),
    /// Replaces the marks that the agent stores for its next [`Hello`].
    History(history::HistoryMarks),
    /// The manager's clock, as in `Welcome`. Follows each message of an agent that reports a wrong
    /// clock, because the manager's own clock may have been corrected since.
    Clock(Option<Timestamp>),
    /// Repeated until the node connects. The agent ignores duplicates.
    ReadLogs(crate::LogSubscription),
    /// Repeated until the node connects. The manager accepts only the first connection.
    OpenStream(crate::node_stream::StreamCall),
    /// Asks whether the node's engine has an image.
    FindImage {
        request_id: u64,
        query: crate::images::ImageQuery,
    },
    ListImages {
        request_id: u64,
    },
    /// Requests one [`FromAgent::Usage`].
    ReportUsage {
        volumes_revision: Option<u64>,
    },
    /// Requests one [`FromAgent::Usage`] with only these services.
    ReportSelectedUsage(crate::usage::UsageSelection),
    Close(CloseReason),
}

swarm_types::impl_msgpack!(FromManager);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloseReason {
    /// This manager is stopping or has no leader.
    TryAnotherManager(String),
    /// The node was removed from the cluster. Final.
    Removed,
    /// The protocol versions are incompatible, or the Hello is invalid. Retrying fails until the
    /// operator intervenes.
    Refused(String),
    /// Another host has the identity of this node. Final until the operator intervenes.
    SecondHost(String),
    /// A newer session of the same node replaced this one.
    Replaced,
    /// The agent read too slowly. It may reconnect immediately.
    TooSlow,
}

/// The default port of sessions (TCP) and of [`ManagerHint`] (UDP).
pub const CLUSTER_PORT: u16 = 2377;

/// A UDP datagram in JSON that points a node to a manager at an address which the node may not
/// know.
///
/// The hint is not authenticated. The agent verifies the manager with TLS, and follows it only when
/// the known managers fail and its [history] contains what the node has seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerHint {
    /// The receiver. Other nodes ignore the hint.
    pub node_id: NodeId,
    pub addr: String,
}

/// The cluster's settings for one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeConfig {
    pub generation: Generation,
    /// The agent renews its certificate if the role differs.
    pub role: Role,
    /// Replaces the agent's list of managers.
    pub managers: Vec<RemoteManager>,
    /// `host:port` of up to sixteen other nodes. An agent that reaches no manager tries them,
    /// because they may have been promoted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallback_addrs: Vec<String>,
    /// Root certificates, PEM.
    pub root_ca: String,
    /// The desired issuer key, as `CertIssuerPublicKey`. The agent renews its certificate if the
    /// issuer differs. Empty accepts any issuer.
    #[serde(default)]
    pub issuer: String,
    pub task_defaults: swarm_types::TaskDefaults,
}

/// The tasks of a node and their dependencies: either complete, or the changes since an earlier
/// generation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The generation that the changes apply to. `None` marks a complete assignment, which replaces
    /// everything.
    pub from: Option<Generation>,
    pub generation: Generation,
    /// The templates of `tasks` that the agent may not have yet.
    pub specs: Vec<SharedSpec>,
    /// New and modified tasks.
    pub tasks: Vec<AssignedTask>,
    /// Tasks that were deleted or are no longer on this node. The agent stops and forgets them.
    pub removed: Vec<TaskId>,
    pub specs_removed: Vec<SpecId>,
    #[serde(default, skip_serializing_if = "crate::NetworkDelta::is_empty")]
    pub networks: crate::NetworkDelta,
    #[serde(default)]
    pub payloads: PayloadDelta,
    /// Replaces the node's list. `None` keeps it, or empties it in a complete assignment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<Arc<[ClaimedCopy]>>,
}

impl Assignment {
    #[must_use]
    pub fn empty(from: Option<Generation>, generation: Generation) -> Self {
        let networks = crate::NetworkDelta::default();
        let payloads = PayloadDelta::default();
        Self {
            from,
            generation,
            specs: vec![],
            tasks: vec![],
            removed: vec![],
            specs_removed: vec![],
            networks,
            payloads,
            claims: None,
        }
    }
}

/// Changes to the secrets, configs and registry credentials of a node. Each arrives with the first
/// task that needs it, and is removed with the last.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PayloadDelta {
    /// `secrets` and `configs` carry version 1.
    pub secrets: Vec<Arc<Secret>>,
    pub configs: Vec<Arc<Config>>,
    pub secrets_removed: Vec<SecretId>,
    pub configs_removed: Vec<ConfigId>,
    /// The later versions of both kinds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<(PayloadVersionId, Arc<PayloadSpec>)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions_removed: Vec<PayloadVersionId>,
    pub registry_auths: Vec<(SpecId, Arc<RegistryAuth>)>,
    pub registry_auths_removed: Vec<SpecId>,
}

impl PayloadDelta {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AssignedTask {
    pub id: TaskId,
    pub spec: SpecId,
    /// 1…N for replicated services. Zero for global services, whose container names use the node
    /// id.
    pub slot: u64,
    /// The task of this node in whose network namespace a sidecar runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<TaskId>,
    pub desired_state: TaskState,
    /// The observed state in the store. An agent that lost its records must not go back behind it.
    pub recorded_state: TaskState,
    /// In the order of the template's networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attachments: Vec<crate::TaskAttachment>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generic_resources: Vec<GenericResource>,
    /// Whether the template's labels for devices and privileges apply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_host_access: bool,
    /// Set if the task's stack is restricted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restriction: Option<Arc<crate::restriction::Restriction>>,
    /// The volumes that hold data on this node, each with the time of its record. The agent rejects
    /// the task if one is missing, because the engine would create it empty. It also does so if a
    /// later move has copied one, which a restored state does not know.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub existing_volumes: BTreeMap<String, Timestamp>,
    /// Whether a move has yet to bring volumes of the task. The agent pulls the image, and creates
    /// no container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_volumes: bool,
    /// Set if the anonymous volumes of the task are data of its slot, which the cluster records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot_volumes: Option<Box<swarm_types::anonymous_volumes::SlotVolumes>>,
    /// Set until the start if the node keeps the `VOLUME` of the image for the slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_volumes: Option<Box<swarm_types::anonymous_volumes::ImageVolumeRules>>,
    /// Replaces [`FIRST_START_TIMEOUT`](swarm_types::anonymous_volumes::FIRST_START_TIMEOUT).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_start_timeout: Option<std::time::Duration>,
    /// The task does not start while a stopping task writes one of these volumes or paths.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub exclusive_data: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub start_priority: StartPriority,
    /// The desired state `ready` does not tell this.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_job: bool,
    /// The sidecar starts only after the container of its primary has passed a health check.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub awaits_healthy_primary: bool,
    /// A failed health check is reported, and stops nothing.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub keeps_unhealthy: bool,
    /// Without a rule, a task without a health check is ready as soon as it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_rule: Option<Arc<swarm_types::readiness::PortRule>>,
    /// Set for a running task whose health the agent reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_check: Option<RecordedCheck>,
    /// Without a permit, each exit of the container ends the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPermit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Box<AssignedProbe>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_stop: Option<Arc<AssignedHooks>>,
}

/// The health in the stored status of a task. The leader takes an older report of another health
/// for a late one of an earlier session. So an agent whose clock was set back must date its report
/// after this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCheck {
    /// `None` while the check passes.
    pub state: Option<CheckState>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub lacks_port: bool,
    /// The time of the status, by the clock that the agent had then.
    pub reported_at: Timestamp,
}

/// The hooks of `swarm.pre-stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignedHooks {
    /// Their author may enter the task, if the node confirms the volumes.
    Allowed { hooks: Vec<StopHook>, plain_volumes: PlainVolumes },
    /// The agent reports this as their failure.
    Refused,
}

/// The probe of `swarm.primary`. The manager has proved that its author may enter the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedProbe {
    pub probe: PrimaryProbe,
    /// The part of the proof that only the node can confirm.
    pub plain_volumes: PlainVolumes,
    /// The role in the stored status. A late report of an earlier session may have overwritten the
    /// current one, which the agent then repeats.
    pub recorded_role: Option<MemberRole>,
    /// The `passed_probe` of the stored status, for the same reason.
    pub recorded_pass: Option<u32>,
}

/// Orders the containers that wait for a busy engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StartPriority {
    /// The task has data, or is the replica with which its service begins to answer.
    #[default]
    First,
    /// The task only adds capacity.
    Later,
}

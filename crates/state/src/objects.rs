//! Defines the stored objects: their API fields, and the internal fields that managers keep in addition.

use crate::{AcmeAccount, KeyedChain, collections::named_table::Named};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_types::{
    ClusterId, Endpoint, GenericResource, JobStatus, NetworkId, NetworkSpec, Node as ApiNode, NodeId, PortConfig, Release, RemoteManager,
    Role, ServiceId, ServiceSpec, SpecId, Subnet, Swarm, TaskId, TaskState, TaskStatus, Timestamp, UpdateState, UpdateStatus, Version,
};
use thin_vec::ThinVec;

/// The single cluster object. `api.join_tokens` is always set here, even though some API responses omit it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub api: Swarm,
    /// The log index of the last change that clients see. An operator's update is checked against it, so the managers' bookkeeping causes no
    /// conflict. A writer that changes `api` sets it to zero, and applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    /// Private key of the root CA, PEM. Never leaves the managers.
    pub ca_key: String,
    /// The removed nodes, each with the time until which its certificates may be valid.
    #[serde(default)]
    pub removed_nodes: BTreeMap<NodeId, Timestamp>,
    /// The latest expiry of any renewed certificate. It determines how long a removed node stays listed.
    #[serde(default)]
    pub certificates_until: Timestamp,
    #[serde(default)]
    pub autolock: Autolock,
    #[serde(default)]
    pub root_rotation: Option<RootRotation>,
    /// The replaced root CAs, newest last.
    #[serde(default)]
    pub former_roots: Vec<FormerRoot>,
    /// At least the Unix time in microseconds of the last `--force-new-cluster` or restore, or zero. Nodes may hold log indexes of an
    /// earlier epoch that exceed the current log.
    #[serde(default)]
    pub epoch: u64,
    /// The managers of earlier epochs, newest last. They may return with their disks at any time, even after their nodes were removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_managers: Vec<RemoteManager>,
    /// Set once a manager has proved a newer epoch. The cluster then accepts no writes of clients and plans nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<Successor>,
    /// The time of the last `swarm restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The time at which a client last reported a saved backup. Only the metrics use it, so an older manager may drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backed_up_at: Option<Timestamp>,
    /// The newest release whose features the version gate has admitted. `None` stands for [`Release::FIRST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_release: Option<Release>,
    /// The CA for the certificates of routes. It is apart from the root CA, so that no route can name a node's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route_ca: Option<KeyedChain>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme_account: Option<AcmeAccount>,
    /// The CA for users and for the API port. It is apart from the root CA, so that no user can pose as a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_ca: Option<KeyedChain>,
    /// `None` until the first login link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_certificate: Option<ApiCertificate>,
}

/// The certificate that all managers serve on the API port. It is stored because a browser asks its user again about each new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiCertificate {
    pub names: BTreeSet<String>,
    pub keyed: KeyedChain,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
}

/// A manager of a newer epoch of the same cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub epoch: u64,
    pub manager: RemoteManager,
}

/// The key that protects the managers' data keys at rest. It leaves the managers only at an operator's request.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Autolock {
    /// The unlock key in its text form. `None` while autolock is off.
    pub key: Option<String>,
    /// Increases with every change of the key, so that a manager never returns to an older one.
    pub version: u64,
}

/// A root CA rotation in progress. Nodes get certificates from the new key, which the current root cross-signs. The new root takes over
/// when every node has one. `api.tls_info` names the new root as issuer from the start.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RootRotation {
    /// The new root, PEM.
    pub root: String,
    /// The private key of the new root, PEM. Never leaves the managers.
    pub key: String,
    /// The new root's subject and public key, signed by the current root, PEM.
    pub cross_signed: String,
}

/// A replaced root CA. A node that missed the end of the rotation trusts only this root, and needs the cross-signed certificate.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerRoot {
    /// The next root's subject and public key, signed by this root, PEM.
    pub cross_signed: String,
    /// The latest expiry of the node certificates that existed when this root was replaced.
    pub until: Timestamp,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("api", &self.api).field("removed_nodes", &self.removed_nodes).finish_non_exhaustive()
    }
}

impl Cluster {
    #[must_use]
    pub fn new(api: Swarm, ca_key: String) -> Self {
        Self {
            min_release: api.spec.newest_setting().map(|(_, release)| release),
            api,
            spec_version: Version::default(),
            ca_key,
            removed_nodes: BTreeMap::new(),
            certificates_until: Timestamp::default(),
            autolock: Autolock::default(),
            root_rotation: None,
            former_roots: Vec::new(),
            epoch: 0,
            former_managers: Vec::new(),
            superseded_by: None,
            restored_at: None,
            backed_up_at: None,
            route_ca: None,
            acme_account: None,
            user_ca: None,
            api_certificate: None,
        }
    }

    #[must_use]
    pub fn id(&self) -> ClusterId {
        self.api.id
    }
}

/// A stored node. `api.manager_status` is never stored, because leadership and reachability are determined per request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// `api.spec.role` is the desired role.
    pub api: ApiNode,
    /// The role for which the node's certificate is issued.
    pub role: Role,
    /// The `host:port` of a manager's cluster port (2377).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager_addr: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_id: Option<u64>,
    /// The expiry of the node's first certificate. It determines how long the node stays listed after its removal.
    #[serde(default)]
    pub certificate_until: Timestamp,
    /// The SHA-256 of the public key in the node's newest certificate, in hexadecimal. Only this key can renew an expired certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_digest: Option<String>,
    /// The time of the last change of `api.status.state`. The orphan and join timeouts count from here.
    #[serde(default)]
    pub state_since: Timestamp,
    /// The log index of the last change of `api.spec`. An operator's update is checked against it, so status changes cause no conflict. A
    /// writer that changes the spec sets it to zero, and applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    /// A unique number from 1, from which the node's VXLAN MAC address and link addresses derive. Zero until the planner allocates it.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub data_path_index: u32,
    /// The address for VXLAN traffic. `None` means the address in `api.status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<std::net::IpAddr>,
    /// The WireGuard endpoint for encrypted networks. `None` until the agent reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<swarm_types::TunnelEndpoint>,
    /// The addresses that the agent reports for its host. The tasks of restricted stacks do not reach them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_addresses: Vec<std::net::IpAddr>,
    /// The subnets that the host routes. New networks avoid them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_subnets: Vec<ipnet::IpNet>,
    /// The devices that the agent has found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<swarm_types::NodeDevice>,
    /// Set from a refused session until the next accepted one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch_claim: Option<swarm_types::EpochClaim>,
}

impl Node {
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.api.id
    }
}

/// A service spec and the id of its task template.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredSpec {
    pub spec: Arc<ServiceSpec>,
    /// Changes only with the task template, the endpoint, the versions of secrets and configs, or the service's name or labels.
    pub template: SpecId,
    /// The credentials for the image pull. Nodes receive them with their tasks. The API never returns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_auth: Option<Arc<swarm_types::RegistryAuth>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub payload_versions: swarm_types::deploy::PayloadVersions,
    /// The client that wrote the spec, if it was no admin of the cluster. Each later use then passes admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_author: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub version: Version,
    /// The log index of the last change of `current`. An operator's update is checked against it, so the updater's bookkeeping causes no
    /// conflict. A writer that changes `current` sets it to zero, and applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub current: StoredSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<StoredSpec>,
    /// Ports and virtual IPs as allocated.
    #[serde(default)]
    pub endpoint: Endpoint,
    /// The status of the last update, as the API shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateStatus>,
    /// Present only while an update runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Present only while an update waits for its promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// The last decisions of the autoscaler, oldest first. They change the count in `current` and keep `spec_version`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scaling_decisions: Vec<swarm_types::autoscale::ScalingDecision>,
    /// Present only for jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobStatus>,
    /// An iteration of the job that starts no further container, because its deployment has failed or was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_iteration: Option<Version>,
    /// Present only for a job on a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Arc<crate::ScheduleState>>,
    /// The client that last changed the spec. Empty if the audit log was off.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub updated_by: String,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub revision: RevisionOrigin,
    /// The highest version of each secret and config that the service has had. It follows only a higher one, so a rollback lasts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub newest_payload_versions: swarm_types::deploy::PayloadVersions,
    /// The digests of the configs that a registry's digest stands for, as the leader has read them from its manifests. Covers the images
    /// of the current and the previous spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_configs: BTreeMap<String, BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub writer_origin: crate::WriterOrigin,
}

impl Service {
    /// Returns the spec that the replicas keep during a canary.
    #[must_use]
    pub fn stable(&self) -> Option<&StoredSpec> {
        self.canary.and(self.previous.as_ref())
    }

    /// Includes a running rollback, and a canary that waits.
    #[must_use]
    pub fn is_updating(&self) -> bool {
        self.update.as_ref().is_some_and(|update| matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted))
    }

    /// Whether its update or its rollback is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.update.as_ref().is_some_and(|update| matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused))
    }

    /// The rollback need not be complete.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.update.as_ref().is_some_and(|update| {
            matches!(update.state, UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted)
        })
    }

    /// Whether the current iteration of the job is cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.job.is_some_and(|job| Some(job.job_iteration) == self.cancelled_iteration)
    }

    /// Returns the specs from which the planner creates tasks.
    pub fn active_specs(&self) -> impl Iterator<Item = &StoredSpec> {
        std::iter::once(&self.current).chain(self.stable())
    }

    /// Returns the spec that a successor of the task gets.
    #[must_use]
    pub fn spec_for(&self, task: &Task) -> &StoredSpec {
        self.stable().filter(|_| !task.canary).unwrap_or(&self.current)
    }

    /// Whether the current or the previous spec has the label with this value.
    #[must_use]
    pub fn has_stored_label(&self, name: &str, value: &str) -> bool {
        std::iter::once(&self.current).chain(&self.previous).any(|stored| stored.spec.labels.get(name).is_some_and(|own| own == value))
    }

    /// Returns the parsed VIPs.
    pub fn virtual_addresses(&self) -> impl Iterator<Item = (NetworkId, std::net::IpAddr)> {
        let read = |vip: &swarm_types::VirtualIp| {
            let network = NetworkId::parse(&vip.network_id).ok()?;
            vip.addr.parse::<IpNet>().ok().map(|net| (network, net.addr()))
        };
        self.endpoint.virtual_ips.iter().filter_map(read)
    }
}

impl Named for Service {
    type Id = ServiceId;

    fn id(&self) -> ServiceId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        Some(&self.current.spec.name)
    }
}

/// An update whose spec runs only in extra tasks. The service's previous spec is the stable one, with the current count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// Identifies the canary in the counts of the proxies. An update that replaces the extra tasks changes it.
    pub started: Timestamp,
}

/// The origin of a service's current spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RevisionOrigin {
    /// Counts from zero.
    pub index: u64,
    pub created_at: Timestamp,
    pub created_by: String,
    pub description: String,
    /// How the revision before this one ended.
    pub replaced_outcome: swarm_types::deploy::Outcome,
}

/// The updater's record of a running update, which survives a leader change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    /// The update monitors only tasks created since this time.
    #[serde(default)]
    pub started: Timestamp,
    /// The number of outdated slots at the start. It is the denominator of the failure ratio.
    pub slots_total: u64,
    #[serde(default)]
    pub failed: Vec<TaskId>,
    /// The start of the final monitor period. Unset while slots remain.
    #[serde(default)]
    pub last_slot_done: Timestamp,
}

/// A stored task. To stay small it refers to its template by id, and an empty list takes one word.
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
    pub desired_state: TaskState,
    /// The end of the restart delay. The desired state stays `ready` until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_after: Option<Timestamp>,
    /// The desired state stays `ready` until the predecessor has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Box<Predecessor>>,
    /// The task in whose network namespace a sidecar runs. Both have the same slot and the same node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<Box<TaskId>>,
    /// Set on the old task and its successors during a drain or a relocation of the slot. Until this time the old task may keep running, and
    /// the move counts against the parallelism.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_deadline: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relocation: Option<Box<crate::Relocation>>,
    /// The slot's restarts with this template, oldest first, including the one that created this task. Holds at most `max_attempts`
    /// entries.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub restarts: ThinVec<Timestamp>,
    /// The slot's recent failures with this template, oldest first. The scheduler ranks nodes with many failures last.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub failures: ThinVec<NodeFailure>,
    /// Whether the task has given up its slot: it has a successor, or the planner stopped it. An ended task without this flag keeps its
    /// slot, because the restart policy allows no replacement.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// Whether an update created the task and therefore monitors it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_update: bool,
    /// Whether this is an extra task of a canary. Its slot counts as no replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub canary: bool,
    /// Whether the task gets no new connections, because an update replaces one of its sidecars.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_sidecar: bool,
    /// Read it with [`Task::deferred_stop`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_stop: Option<DeferredStop>,
    /// The leader's time of the first `running` report. An update's monitor period counts from here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_since: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub generic_resources: ThinVec<GenericResource>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<Version>,
    /// One entry per network. The task releases the addresses when it ends, and the entries remain for display.
    #[serde(default, skip_serializing_if = "ThinVec::is_empty")]
    pub attachments: ThinVec<Attachment>,
}

/// A task's addresses on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub network: NetworkId,
    /// One address per address family, with the prefix length of its subnet. Empty on a node-local network.
    pub addresses: Vec<IpNet>,
}

/// A cluster network. Only `cursors`, `quarantined` and `removed_at` ever change.
///
/// A removed network is hidden from the API, and an operator may request its name and subnets again. It stays stored until no task has an
/// address on it and a retention time has passed. The allocator therefore does not reuse its VNI or subnets while a node may still carry
/// it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub version: Version,
    pub created_at: Timestamp,
    pub spec: NetworkSpec,
    pub subnets: Vec<Subnet>,
    /// The VXLAN network identifier, unique among the overlay networks. A node-local network has zero, and no subnets.
    pub vni: u32,
    /// The last allocated address of each subnet. The search for a free address starts after it, so released addresses are reused late.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cursors: Vec<std::net::IpAddr>,
    /// The addresses that a lost node may still use, each with the end of its quarantine. The allocator uses them last.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quarantined: BTreeMap<std::net::IpAddr, Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Timestamp>,
}

impl Network {
    /// Whether both versions have the same spec, subnets and VNI.
    #[must_use]
    pub fn has_same_config(&self, other: &Self) -> bool {
        self.spec == other.spec && self.subnets == other.subnets && self.vni == other.vni
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed_at.is_some()
    }

    /// Whether at most the cursors and the quarantine differ. They are hints for the allocator and do not raise the version.
    pub(crate) fn differs_in_hints_only(&self, other: &Self) -> bool {
        self.has_same_config(other) && self.created_at == other.created_at && self.removed_at == other.removed_at
    }
}

impl Named for Network {
    type Id = NetworkId;

    fn id(&self) -> NetworkId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        (!self.is_removed()).then_some(&self.spec.name)
    }
}

/// A failure of one of the slot's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFailure {
    pub node: NodeId,
    /// The time by the leader's clock.
    pub at: Timestamp,
}

/// Keeps the desired state `shutdown` from the agent of a task that was replaced because its node was down, until the successor runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferredStop {
    /// The task gets no connections.
    NodeDown,
    /// The node has returned, and the task is in service.
    Serving,
}

/// The task of the same slot that must end before a new task starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub task: TaskId,
    /// The deadline of the wait. Unset while the predecessor is still desired: it stops when the new task is ready.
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
            deferred_stop: None,
            running_since: None,
            generic_resources: ThinVec::new(),
            job_iteration: None,
            attachments: ThinVec::new(),
        }
    }

    #[must_use]
    pub fn predecessor(&self) -> Option<Predecessor> {
        self.predecessor.as_deref().copied()
    }

    #[must_use]
    pub fn primary(&self) -> Option<TaskId> {
        self.primary.as_deref().copied()
    }

    /// Returns `None` once the task has ended or is being removed.
    #[must_use]
    pub fn deferred_stop(&self) -> Option<DeferredStop> {
        self.deferred_stop.filter(|_| self.status.state == TaskState::Running && self.desired_state == TaskState::Shutdown)
    }

    /// Whether DNS, the load balancers and the proxies send new connections to the task.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.can_serve() && !self.awaits_sidecar
    }

    /// Like [`Self::is_in_service`], regardless of the sidecars.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.status.state == TaskState::Running
            && self.status.container_status.as_ref().is_none_or(|container| !container.has_exited)
            && (self.desired_state <= TaskState::Complete || self.deferred_stop() == Some(DeferredStop::Serving))
    }

    /// Returns the host-mode ports that the agent reported. While the list is empty, the ports of the template apply.
    #[must_use]
    pub fn open_ports(&self) -> &[PortConfig] {
        &self.status.port_status.ports
    }
}

//! Defines the contents of a log entry (batches, changes, guards) and the conflicts that reject a
//! batch.

use crate::{
    AlertLog, AlertSettings, BackupRun, BackupSettings, BackupSource, BrowserSession, Certificate,
    Cluster, Network, Node, PayloadVersion, RegistryLogin, Service, ServiceHistory, SpentToken,
    SsoProvider, Stack, StackRevision, Task, User, Volume, VolumeMove,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use swarm_types::{
    Actor, BackupRunId, BackupSourceId, BrowserSessionId, CertificateId, Config, ConfigId,
    NetworkId, NodeId, PayloadVersionId, PortProtocol, RegistryLoginId, Release, Secret, SecretId,
    ServiceId, SharedSpec, SpecId, SpentTokenId, SsoProviderId, StackId, StackPolicyId,
    StackRevisionId, TaskId, TaskState, UserId, Version, VolumeId, VolumeMoveId,
    access::{AuditRecord, StackPolicy, stack_of},
};

/// One log entry. Each batch succeeds or fails on its own.
pub type Entry = Vec<Batch>;

/// Changes that apply together or not at all.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// Determines which task state transitions are allowed.
    pub by: Actor,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<Guard>,
    /// The changes, applied in order.
    pub changes: Vec<Change>,
}

swarm_types::impl_msgpack!(Batch);

/// Decodes the content of a log entry, which is a MessagePack array of batches.
pub fn decode_batches(bytes: &[u8]) -> Result<Vec<Batch>, swarm_types::msgpack::DecodeError> {
    rmp_serde::from_slice(bytes)
}

/// A complete new object or a deletion, with the version that it replaces.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Applying sets the version inside the object.
    Put {
        /// The stored version, or zero if the object must not exist yet.
        replaces: Version,
        object: Object,
    },
    Delete {
        replaces: Version,
        key: Key,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Object {
    Cluster(Arc<Cluster>),
    Node(Arc<Node>),
    Service(Arc<Service>),
    /// Appears only in snapshots. Applying derives it from the changes of its service.
    ServiceHistory(Arc<ServiceHistory>),
    Task(Arc<Task>),
    /// A task template. Templates are immutable and always have version zero.
    Spec(Arc<SharedSpec>),
    Network(Arc<Network>),
    Secret(Arc<Secret>),
    Config(Arc<Config>),
    PayloadVersion(Arc<PayloadVersion>),
    Certificate(Arc<Certificate>),
    AlertSettings(Arc<AlertSettings>),
    AlertLog(Arc<AlertLog>),
    User(Arc<User>),
    RegistryLogin(Arc<RegistryLogin>),
    SsoProvider(Arc<SsoProvider>),
    SpentToken(Arc<SpentToken>),
    BrowserSession(Arc<BrowserSession>),
    StackPolicy(Arc<StackPolicy>),
    Stack(Arc<Stack>),
    StackRevision(Arc<StackRevision>),
    Volume(Arc<Volume>),
    VolumeMove(Arc<VolumeMove>),
    BackupSettings(Arc<BackupSettings>),
    BackupSource(Arc<BackupSource>),
    BackupRun(Arc<BackupRun>),
    /// Can only be created. Applying sets its sequence number.
    AuditRecord(Arc<AuditRecord>),
}

/// Identifies an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    ServiceHistory(ServiceId),
    Task(TaskId),
    Spec(SpecId),
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
    PayloadVersion(PayloadVersionId),
    Certificate(CertificateId),
    AlertSettings,
    AlertLog,
    User(UserId),
    RegistryLogin(RegistryLoginId),
    SsoProvider(SsoProviderId),
    SpentToken(SpentTokenId),
    BrowserSession(BrowserSessionId),
    StackPolicy(StackPolicyId),
    Stack(StackId),
    StackRevision(StackRevisionId),
    Volume(VolumeId),
    VolumeMove(VolumeMoveId),
    BackupSettings,
    BackupSource(BackupSourceId),
    BackupRun(BackupRunId),
    /// The next record of the audit log. It never exists, so records never conflict.
    AuditRecord,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Table {
    Cluster,
    Nodes,
    Services,
    Tasks,
    Specs,
    Networks,
    Secrets,
    Configs,
    Certificates,
    Users,
    StackPolicies,
    AuditLog,
    BrowserSessions,
    PayloadVersions,
    Stacks,
    Volumes,
    Alerts,
    RegistryLogins,
    Backups,
    Sso,
}

/// A precondition of a batch, in addition to the versions of the objects that it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// The object exists at exactly this version.
    At(Key, Version),
    /// Nothing in the table changed after this log index: for rules over many objects, such as "no
    /// service uses it".
    Unchanged(Table, u64),
}

/// The reason why a batch was rejected. No part of the batch was stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Conflict {
    /// The object was changed, created or deleted concurrently. Version zero stands for an absent
    /// object.
    #[error("update out of sequence")]
    Version { key: Key, expected: Version, stored: Version },
    #[error("name conflicts with an existing object")]
    NameTaken { holder: Key },
    #[error("the state changed in between")]
    Guard(Guard),
    /// The transition of the observed or the desired state is not allowed.
    #[error("task {task} may not move from {from} to {to}")]
    Transition { task: TaskId, from: TaskState, to: TaskState },
    #[error("port '{port}' is already in use by service '{holder}'")]
    PortTaken { port: u32, protocol: PortProtocol, holder: ServiceId },
    #[error("address {address} of network {network} is in use")]
    AddressTaken { network: NetworkId, address: std::net::IpAddr, holder: Key },
    /// An address belongs to a network that is not stored, or the batch deletes a network in use.
    #[error("network {0} is missing or in use")]
    Network(NetworkId),
    /// A task or service refers to a template that is not stored, or the batch deletes a template
    /// in use.
    #[error("template {0} is missing or in use")]
    Spec(SpecId),
}

impl Object {
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Cluster(_) => Key::Cluster,
            Self::Node(n) => Key::Node(n.api.id),
            Self::Service(s) => Key::Service(s.id),
            Self::ServiceHistory(h) => Key::ServiceHistory(h.service),
            Self::Task(t) => Key::Task(t.id),
            Self::Spec(s) => Key::Spec(s.id),
            Self::Network(n) => Key::Network(n.id),
            Self::Secret(s) => Key::Secret(s.id),
            Self::Config(c) => Key::Config(c.id),
            Self::PayloadVersion(v) => Key::PayloadVersion(v.id),
            Self::Certificate(c) => Key::Certificate(c.id),
            Self::AlertSettings(_) => Key::AlertSettings,
            Self::AlertLog(_) => Key::AlertLog,
            Self::User(u) => Key::User(u.api.id),
            Self::RegistryLogin(l) => Key::RegistryLogin(l.id),
            Self::SsoProvider(p) => Key::SsoProvider(p.id),
            Self::SpentToken(t) => Key::SpentToken(t.id),
            Self::BrowserSession(s) => Key::BrowserSession(s.id),
            Self::StackPolicy(p) => Key::StackPolicy(p.id),
            Self::Stack(s) => Key::Stack(s.id),
            Self::StackRevision(r) => Key::StackRevision(r.id),
            Self::Volume(v) => Key::Volume(v.id),
            Self::VolumeMove(v) => Key::VolumeMove(v.id),
            Self::BackupSettings(_) => Key::BackupSettings,
            Self::BackupSource(s) => Key::BackupSource(s.id),
            Self::BackupRun(r) => Key::BackupRun(r.id),
            Self::AuditRecord(_) => Key::AuditRecord,
        }
    }

    #[must_use]
    pub fn version(&self) -> Version {
        match self {
            Self::Cluster(c) => c.api.version,
            Self::Node(n) => n.api.version,
            Self::Service(s) => s.version,
            Self::Task(t) => t.version,
            Self::Spec(_) | Self::ServiceHistory(_) | Self::AuditRecord(_) => Version::default(),
            Self::Network(n) => n.version,
            Self::Secret(s) => s.version,
            Self::Config(c) => c.version,
            Self::PayloadVersion(v) => v.version,
            Self::Certificate(c) => c.version,
            Self::AlertSettings(a) => a.version,
            Self::AlertLog(a) => a.version,
            Self::User(u) => u.api.version,
            Self::RegistryLogin(l) => l.version,
            Self::SsoProvider(p) => p.version,
            Self::SpentToken(t) => t.version,
            Self::BrowserSession(s) => s.version,
            Self::StackPolicy(p) => p.version,
            Self::Stack(s) => s.version,
            Self::StackRevision(r) => r.version,
            Self::Volume(v) => v.version,
            Self::VolumeMove(v) => v.version,
            Self::BackupSettings(b) => b.version,
            Self::BackupSource(b) => b.version,
            Self::BackupRun(b) => b.version,
        }
    }

    /// Returns the stack that owns a service, a network, a secret or a config.
    #[must_use]
    pub fn stack(&self) -> Option<&str> {
        match self {
            Self::Service(service) => stack_of(&service.current.spec.labels),
            Self::Network(network) => stack_of(&network.spec.labels),
            Self::Secret(secret) => stack_of(&secret.spec.labels),
            Self::Config(config) => stack_of(&config.spec.labels),
            _ => None,
        }
    }

    #[must_use]
    pub fn as_node(&self) -> Option<&Arc<Node>> {
        if let Self::Node(node) = self { Some(node) } else { None }
    }

    #[must_use]
    pub fn as_service(&self) -> Option<&Arc<Service>> {
        if let Self::Service(service) = self { Some(service) } else { None }
    }

    #[must_use]
    pub fn as_task(&self) -> Option<&Arc<Task>> {
        if let Self::Task(task) = self { Some(task) } else { None }
    }
}

impl Key {
    #[must_use]
    pub fn table(&self) -> Table {
        match self {
            Self::Cluster => Table::Cluster,
            Self::Node(_) => Table::Nodes,
            Self::Service(_) | Self::ServiceHistory(_) => Table::Services,
            Self::Task(_) => Table::Tasks,
            Self::Spec(_) => Table::Specs,
            Self::Network(_) => Table::Networks,
            Self::Secret(_) => Table::Secrets,
            Self::Config(_) => Table::Configs,
            Self::PayloadVersion(_) => Table::PayloadVersions,
            Self::Certificate(_) => Table::Certificates,
            Self::AlertSettings | Self::AlertLog => Table::Alerts,
            Self::User(_) => Table::Users,
            Self::RegistryLogin(_) => Table::RegistryLogins,
            Self::SsoProvider(_) | Self::SpentToken(_) => Table::Sso,
            Self::BrowserSession(_) => Table::BrowserSessions,
            Self::StackPolicy(_) => Table::StackPolicies,
            Self::Stack(_) | Self::StackRevision(_) => Table::Stacks,
            Self::Volume(_) | Self::VolumeMove(_) => Table::Volumes,
            Self::BackupSettings | Self::BackupSource(_) | Self::BackupRun(_) => Table::Backups,
            Self::AuditRecord => Table::AuditLog,
        }
    }
}

impl Table {
    /// Returns the first release that has the table.
    pub(crate) fn since(self) -> Release {
        match self {
            Self::RegistryLogins => Release::V0_2,
            Self::Cluster
            | Self::Nodes
            | Self::Services
            | Self::Tasks
            | Self::Specs
            | Self::Networks
            | Self::Secrets
            | Self::Configs
            | Self::PayloadVersions
            | Self::Certificates
            | Self::Users
            | Self::BrowserSessions
            | Self::StackPolicies
            | Self::Stacks
            | Self::Volumes
            | Self::AuditLog => Release::FIRST,
            Self::Alerts | Self::Backups => Release::V0_2,
            Self::Sso => Release::V0_3,
        }
    }
}

impl Change {
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Put { object, .. } => object.key(),
            Self::Delete { key, .. } => *key,
        }
    }

    #[must_use]
    pub fn create(object: Object) -> Self {
        Self::Put { replaces: Version::default(), object }
    }

    /// `object` must still carry the version at which it was read.
    #[must_use]
    pub fn update(object: Object) -> Self {
        Self::Put { replaces: object.version(), object }
    }

    #[must_use]
    pub fn delete(object: &Object) -> Self {
        Self::Delete { replaces: object.version(), key: object.key() }
    }
}

//! Defines the cluster object and the requests that create, join and update a cluster.

use crate::{
    Availability, ClusterId, Driver, Labels, Nanos, NodeId, Timestamp, TlsInfo, Version, is_default,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The cluster as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Swarm {
    #[serde(rename = "ID")]
    pub id: ClusterId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: SwarmSpec,
    #[serde(rename = "TLSInfo", default)]
    pub tls_info: TlsInfo,
    #[serde(default)]
    pub root_rotation_in_progress: bool,
    /// UDP port of VXLAN.
    #[serde(default)]
    pub data_path_port: u32,
    /// The pools from which network subnets are allocated.
    #[serde(default)]
    pub default_addr_pool: Vec<String>,
    /// The prefix length of allocated subnets.
    #[serde(default)]
    pub subnet_size: u32,
    /// Left out of `/info`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_tokens: Option<JoinTokens>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens(redacted)")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmSpec {
    /// Always `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub labels: Labels,
    pub orchestration: OrchestrationConfig,
    pub raft: RaftConfig,
    pub dispatcher: DispatcherConfig,
    #[serde(rename = "CAConfig")]
    pub ca_config: CaConfig,
    pub task_defaults: TaskDefaults,
    pub encryption_config: EncryptionConfig,
    /// Whether the clients of a manager reach the containers of other nodes; `None` is on. Docker's
    /// clients do not know this field, so an update without it keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote_access: Option<bool>,
    /// Whether services may have devices and privileges; `None` is off. An update without this
    /// field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_access: Option<bool>,
    /// Whether all packets of cluster networks cross between hosts in WireGuard; `None` is off. An
    /// update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypt_data_path: Option<bool>,
    /// `None` is `managers`. An update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_sharing: Option<ImageSharing>,
    /// Whether a manager pulls an image with a registry's digest, and the others fetch it from that
    /// node; `None` is off. An update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share_pulled_images: Option<bool>,
    /// The default of the label `swarm.volume.sticky`; `None` is off. An update without this field
    /// keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky_volumes: Option<bool>,
    /// `None` is off. An update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Box<crate::ProxySpec>>,
    /// `None` is off. An update without this field keeps the stored value.
    #[serde(rename = "API", skip_serializing_if = "Option::is_none")]
    pub api: Option<Box<ApiSpec>>,
    /// Whether the managers write the audit log. `None` is on once `api` is set. An update without
    /// this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<bool>,
}

impl SwarmSpec {
    /// Returns the flag and the release of the newest setting that an older manager must not drop.
    #[must_use]
    pub fn newest_setting(&self) -> Option<(&'static str, crate::Release)> {
        if self.encrypt_data_path == Some(true) {
            Some(("--encrypt=on", crate::Release::DATA_PATH_ENCRYPTION))
        } else if self.proxy.as_ref().is_some_and(|proxy| proxy.has_guard_or_redirect()) {
            Some(("of an entry point or a middleware", crate::Release::ENTRY_POINTS))
        } else {
            None
        }
    }
}

/// The settings of the API port, which every manager serves with TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiSpec {
    pub enabled: bool,
    /// The TCP port.
    pub port: u16,
    /// The host names and addresses under which clients reach the managers, beside the managers'
    /// own.
    pub hosts: Vec<String>,
    /// The DNS name under which the proxy serves the web UI. Empty for none.
    #[serde(rename = "UIHost", skip_serializing_if = "String::is_empty")]
    pub ui_host: String,
}

impl Default for ApiSpec {
    fn default() -> Self {
        Self { enabled: false, port: 2376, hosts: Vec::new(), ui_host: String::new() }
    }
}

crate::text_enum::text_enum! {
    /// Whether a node fetches a missing image from other nodes.
    #[derive(Default)]
    ImageSharing as "ImageSharing" {
        /// The engines of workers also decide which image a tag names, unless the name has the host
        /// of a registry.
        On = "on",
        /// Only the engine of a manager decides which image a tag names.
        #[default] Managers = "managers",
        Off = "off",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OrchestrationConfig {
    /// The number of tasks kept per slot; `None` is 5, negative is unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_history_retention_limit: Option<i64>,
}

/// Settings for the log and snapshots. The ticks are stored only for clients: elections use the
/// manager's own timing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftConfig {
    /// Log entries between snapshots; zero is 10000.
    #[serde(skip_serializing_if = "is_default")]
    pub snapshot_interval: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_snapshots: Option<u64>,
    /// Entries kept after a snapshot for slow followers; zero is 500.
    #[serde(skip_serializing_if = "is_default")]
    pub log_entries_for_slow_followers: u64,
    pub election_tick: i64,
    pub heartbeat_tick: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DispatcherConfig {
    /// Zero is 5 s.
    #[serde(skip_serializing_if = "is_default")]
    pub heartbeat_period: Nanos,
    /// The leader removes a node that has not registered within this time after its join; `None` is
    /// a day, zero keeps all. Docker's clients do not know this field, so an update without it
    /// keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_timeout: Option<Nanos>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CaConfig {
    /// Validity of node certificates; zero is 90 days.
    #[serde(rename = "NodeCertExpiry", skip_serializing_if = "is_default")]
    pub node_cert_expiry: Nanos,
    #[serde(rename = "ExternalCAs", skip_serializing_if = "Vec::is_empty")]
    pub external_cas: Vec<ExternalCa>,
    /// A new root certificate, PEM; never returned.
    #[serde(rename = "SigningCACert", skip_serializing_if = "String::is_empty")]
    pub signing_ca_cert: String,
    /// A new root key, PEM; never returned.
    #[serde(rename = "SigningCAKey", skip_serializing_if = "String::is_empty")]
    pub signing_ca_key: String,
    /// An increase starts a root CA rotation.
    #[serde(rename = "ForceRotate", skip_serializing_if = "is_default")]
    pub force_rotate: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalCa {
    /// `cfssl`.
    #[serde(rename = "Protocol")]
    pub protocol: String,
    #[serde(rename = "URL")]
    pub url: String,
    #[serde(rename = "Options", skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// The root certificate of the external CA, PEM.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskDefaults {
    /// Applies to tasks that set no log driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<Driver>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EncryptionConfig {
    /// Whether the managers' keys are sealed with the unlock key.
    pub auto_lock_managers: bool,
}

/// Body of `POST /swarm/init`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InitRequest {
    /// `ADDR[:PORT]` or interface to listen on; empty is `0.0.0.0:2377`.
    pub listen_addr: String,
    /// `ADDR[:PORT]` or interface that other nodes connect to; empty is detected.
    pub advertise_addr: String,
    /// Address or interface of VXLAN; empty is the advertise address.
    pub data_path_addr: String,
    /// UDP port of VXLAN; zero is 4789.
    pub data_path_port: u32,
    /// Pools for network subnets; empty is `10.0.0.0/8`.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of subnets; zero is 24.
    pub subnet_size: u32,
    /// Creates a single-manager cluster from the local state.
    pub force_new_cluster: bool,
    pub auto_lock_managers: bool,
    pub availability: Availability,
    pub spec: SwarmSpec,
}

/// Body of `POST /swarm/join`. The local addresses have the same form as in [`InitRequest`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinRequest {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    /// The managers to contact, in order.
    pub remote_addrs: Vec<String>,
    /// The token determines the node's role.
    pub join_token: String,
    pub availability: Availability,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest")
            .field("remote_addrs", &self.remote_addrs)
            .finish_non_exhaustive()
    }
}

crate::text_enum::text_enum! {
    /// The swarm membership of this host.
    #[derive(Default)]
    LocalNodeState as "LocalNodeState" {
        #[default] Inactive = "inactive",
        /// The node is joining.
        Pending = "pending",
        Active = "active",
        Error = "error",
        /// The node waits for the unlock key.
        Locked = "locked",
    }
}

/// The `Swarm` part of `/info`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SwarmInfo {
    /// This node; empty outside a swarm.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The advertise address, without a port.
    #[serde(rename = "NodeAddr")]
    pub node_addr: String,
    #[serde(rename = "LocalNodeState")]
    pub local_node_state: LocalNodeState,
    /// Whether this node serves the cluster API.
    #[serde(rename = "ControlAvailable")]
    pub control_available: bool,
    #[serde(rename = "Error")]
    pub error: String,
    #[serde(rename = "RemoteManagers")]
    pub remote_managers: Option<Vec<RemoteManager>>,
    /// Nodes in the cluster; managers only.
    #[serde(rename = "Nodes", skip_serializing_if = "is_default")]
    pub nodes: u64,
    /// Managers in the cluster; managers only.
    #[serde(rename = "Managers", skip_serializing_if = "is_default")]
    pub managers: u64,
    /// The cluster without tokens; managers only.
    #[serde(rename = "Cluster", skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Swarm>,
    #[serde(rename = "Warnings", skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteManager {
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The `host:port` of the manager's cluster port (2377).
    #[serde(rename = "Addr")]
    pub addr: String,
}

crate::schema::inline_schema!(JoinRequest: {"type": "object", "description": "The body of Docker's `POST /swarm/join`."});

/// Whether the certificate of the API port can name this host.
#[must_use]
pub fn is_api_host(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let ends_in_number =
        host.rsplit('.').next().is_some_and(|label| label.chars().all(|c| c.is_ascii_digit()));

    host.parse::<std::net::IpAddr>().is_ok()
        || (host.len() <= 253 && host.split('.').all(is_label) && !ends_in_number)
}

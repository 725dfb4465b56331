//! Defines nodes: the operator's spec, the agent's description of its host, and the status that
//! managers observe.

use crate::{Labels, NodeId, Timestamp, Version, is_default, text_enum::text_enum};
use serde::{Deserialize, Serialize};

/// The label of a node in which `swarm host reboot` records its progress. From its drain until the
/// host is back, the value is the availability to restore, a comma, and the former boot id.
pub const REBOOT_LABEL: &str = "swarm.reboot";

text_enum! {
    #[derive(Default)]
    Role as "Role" {
        #[default] Worker = "worker",
        Manager = "manager",
    }
}

text_enum! {
    #[derive(Default)]
    Availability as "Availability" {
        #[default] Active = "active",
        /// The node keeps its tasks and gets no new ones.
        Pause = "pause",
        /// The node's tasks move to other nodes.
        Drain = "drain",
    }
}

text_enum! {
    /// The state of the node's session.
    #[derive(Default)]
    NodeState as "NodeState" {
        /// The state of a new node.
        #[default] Unknown = "unknown",
        /// The node has had no session for longer than its grace period.
        Down = "down",
        /// The node has a session.
        Ready = "ready",
        /// The session ended, and the agent is reconnecting.
        Disconnected = "disconnected",
    }
}

text_enum! {
    /// Whether a manager responds to its Raft peers.
    #[derive(Default)]
    Reachability as "Reachability" {
        #[default] Unknown = "unknown",
        Unreachable = "unreachable",
        Reachable = "reachable",
    }
}

/// A node as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    /// The CN of the node's certificate.
    #[serde(rename = "ID")]
    pub id: NodeId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: NodeSpec,
    #[serde(default)]
    pub description: NodeDescription,
    #[serde(default)]
    pub status: NodeStatus,
    /// Only for managers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSpec {
    /// Shown instead of the hostname when set.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Node labels (`node.labels.K` in constraints).
    #[serde(default)]
    pub labels: Labels,
    /// Desired role.
    #[serde(default)]
    pub role: Role,
    #[serde(default)]
    pub availability: Availability,
}

impl NodeSpec {
    /// Whether the node is drained only until `swarm host reboot` has brought it back.
    #[must_use]
    pub fn is_rebooting(&self) -> bool {
        let record = self.labels.get(REBOOT_LABEL);
        self.availability == Availability::Drain
            && record.is_some_and(|record| record_lasting_drain(record).is_some())
    }
}

/// Returns the value of [`REBOOT_LABEL`] that leaves the node drained after its unfinished reboot.
/// Returns `None` if `record` ends no drain.
#[must_use]
pub fn record_lasting_drain(record: &str) -> Option<String> {
    let (restored, boot_id) = record.split_once(',')?;
    match restored.parse::<Availability>().ok()? {
        Availability::Drain => None,
        _ => Some(format!("{},{boot_id}", Availability::Drain)),
    }
}

/// The properties of a host, as its agent reports them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDescription {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    pub platform: Platform,
    /// The total resources available to tasks.
    pub resources: Resources,
    pub engine: EngineDescription,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// The addresses of the host's interfaces. Only agents send them; the managers store them
    /// outside the description.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<std::net::IpAddr>,
    /// The subnets that the host routes. Only agents send them; the managers store them outside the
    /// description.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subnets: Vec<ipnet::IpNet>,
    /// Only agents send them; the managers store them outside the description.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<NodeDevice>,
}

impl NodeDescription {
    /// Every node may receive the addresses of all nodes. Further ones are dropped.
    pub const ADDRESSES_MAX: usize = 32;
    /// A router may have thousands of routes. Further ones are dropped.
    pub const SUBNETS_MAX: usize = 64;

    /// Returns every text that describes the host, each with the name of its field. Certificates
    /// come line by line.
    pub fn texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let platform = [&self.platform.os, &self.platform.architecture]
            .map(|text| ("platform", text.as_str()));
        let labels = self
            .engine
            .labels
            .iter()
            .flat_map(|(key, value)| [("label", key.as_str()), ("label", value.as_str())]);
        let plugins = self.engine.plugins.iter().flat_map(|plugin| {
            [("plugin", plugin.kind.as_str()), ("plugin", plugin.name.as_str())]
        });
        let resources =
            self.resources.generic_resources.iter().flat_map(|resource| match resource {
                GenericResource::Named { kind, value } => {
                    vec![("generic resource", kind.as_str()), ("generic resource", value.as_str())]
                }
                GenericResource::Discrete { kind, .. } => vec![("generic resource", kind.as_str())],
            });
        let names = [
            ("host name", self.hostname.as_str()),
            ("engine version", self.engine.engine_version.as_str()),
        ];

        let tls = [
            &self.tls_info.trust_root,
            &self.tls_info.cert_issuer_subject,
            &self.tls_info.cert_issuer_public_key,
        ];
        let certificates = tls
            .into_iter()
            .flat_map(|text| text.split(['\n', '\r', '\t']))
            .map(|line| ("certificate", line));

        names
            .into_iter()
            .chain(platform)
            .chain(labels)
            .chain(plugins)
            .chain(resources)
            .chain(certificates)
    }
}

/// A device that one task at a time gets. Each of its names is a path or a CDI name.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDevice {
    /// The most stable name.
    pub name: String,
    pub aliases: Vec<String>,
}

impl NodeDevice {
    /// A task holds each device as a named generic resource of this kind. No service may reserve
    /// the kind itself.
    pub const KIND: &str = "swarm.device";
    /// The CDI name for all devices of a kind.
    pub const ALL: &str = "all";
    /// Eight GPUs have up to 56 partitions.
    pub const PER_NODE_MAX: usize = 64;
    const ALIASES_MAX: usize = 5;
    const NAME_BYTES_MAX: usize = 200;

    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Drops the devices and aliases beyond the limits, and those with an unprintable or a repeated
    /// name.
    pub fn enforce_limits(devices: &mut Vec<Self>) {
        let mut names = std::collections::BTreeSet::new();
        let mut is_valid = |name: &String| {
            (1..=Self::NAME_BYTES_MAX).contains(&name.len())
                && !name.contains(char::is_control)
                && names.insert(name.clone())
        };

        devices.truncate(Self::PER_NODE_MAX);
        devices.retain(|device| is_valid(&device.name));
        for device in devices {
            device.aliases.truncate(Self::ALIASES_MAX);
            device.aliases.retain(&mut is_valid);
        }
    }
}

/// An operating system and architecture, as the engine names them.
#[derive(
    Debug,
    Clone,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    /// Such as `x86_64`; empty matches all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    /// Such as `linux`; empty matches all.
    #[serde(rename = "OS", skip_serializing_if = "String::is_empty")]
    pub os: String,
}

/// An amount of each resource: a node's total or a task's reservation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Resources {
    /// CPU in billionths of a core.
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_default")]
    pub nano_cpus: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub memory_bytes: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub generic_resources: Vec<GenericResource>,
}

/// A user-defined resource such as a GPU: either a count or one named unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GenericResource {
    #[serde(rename = "NamedResourceSpec")]
    Named {
        #[serde(rename = "Kind", default)]
        kind: String,
        #[serde(rename = "Value", default)]
        value: String,
    },
    #[serde(rename = "DiscreteResourceSpec")]
    Discrete {
        #[serde(rename = "Kind", default)]
        kind: String,
        #[serde(rename = "Value", default)]
        value: i64,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineDescription {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub engine_version: String,
    /// Engine labels (`engine.labels.K` in constraints).
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<PluginDescription>,
    /// The engine does not respond, but its containers keep running (`live-restore`). The node gets
    /// no new tasks. Docker has no such field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unresponsive: bool,
    /// The disk of the engine's data directory is nearly full. New tasks avoid the node. Docker
    /// has no such field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
}

impl EngineDescription {
    /// `name` may omit the tag `latest`.
    #[must_use]
    pub fn has_plugin(&self, kind: &str, name: &str) -> bool {
        self.plugins.iter().any(|p| {
            p.kind == kind && (p.name == name || p.name.strip_suffix(":latest") == Some(name))
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginDescription {
    /// `Volume`, `Network`, `Log` or `Authorization`.
    #[serde(rename = "Type", skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// The trusted root and the issuer of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsInfo {
    /// Root certificate, PEM.
    #[serde(rename = "TrustRoot", skip_serializing_if = "String::is_empty")]
    pub trust_root: String,
    /// DER of the issuer's subject, base64.
    #[serde(rename = "CertIssuerSubject", skip_serializing_if = "String::is_empty")]
    pub cert_issuer_subject: String,
    /// DER of the issuer's public key, base64.
    #[serde(rename = "CertIssuerPublicKey", skip_serializing_if = "String::is_empty")]
    pub cert_issuer_public_key: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeStatus {
    pub state: NodeState,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The node's address as the managers see it, without a port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManagerStatus {
    #[serde(skip_serializing_if = "is_default")]
    pub leader: bool,
    pub reachability: Reachability,
    /// The `host:port` of the manager's cluster port (2377).
    pub addr: String,
}

/// The epoch of a node that gets no session, because it knows a newer state than the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochClaim {
    /// The newest epoch that the node reports or proves. A compromised node may report any number.
    pub epoch: u64,
    /// The epoch in the node's certificate.
    pub certified_epoch: u64,
}

//! Defines the grants and the quota of a stack.

use crate::{
    NetworkCreate, PayloadSpec, ServiceSpec, StackPolicyId, Version, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What an admin has decided for the stack of this name. It outlives the objects of the stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StackPolicy {
    #[serde(rename = "ID")]
    pub id: StackPolicyId,
    pub version: Version,
    pub name: String,
    /// Set once the stack has a deployer who is no admin of the cluster. The nodes and the proxy
    /// then isolate all its services.
    pub restricted: bool,
    pub grants: Grants,
    /// The paths of the binds that a node mounts for a restricted task only if root alone can
    /// replace their components. Each new grant of a bind adds its path.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub protected_binds: BTreeSet<String>,
    /// The limits. A resource without an entry is unlimited.
    pub quota: Amounts,
    /// The limit for the backups of the stack. Absent for the built-in default. The largest value
    /// stands for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_bytes: Option<u64>,
    pub default_limits: DefaultLimits,
    /// The placement constraints that admission adds to the services of a deployer.
    pub constraints: BTreeSet<String>,
}

impl StackPolicy {
    /// Returns a policy without effect.
    #[must_use]
    pub fn new(id: StackPolicyId, name: &str) -> Self {
        Self {
            id,
            version: Version::default(),
            name: name.to_owned(),
            restricted: false,
            grants: Grants::default(),
            protected_binds: BTreeSet::new(),
            quota: Amounts::new(),
            backup_bytes: None,
            default_limits: DefaultLimits::default(),
            constraints: BTreeSet::new(),
        }
    }
}

text_enum!(
    /// Each word is also a flag of `swarm stack grant`. `docs/reference/admission.md` describes the
    /// values.
    #[derive(Default)]
    GrantKind as "kind of grant" {
        #[default]
        Network = "network",
        Secret = "secret",
        Config = "config",
        Volume = "volume",
        Bind = "bind",
        Host = "host",
        ForwardAuth = "forwardauth",
        Middleware = "middleware",
        Port = "port",
        HostPort = "host-port",
        Registry = "registry",
        Image = "image",
        Capability = "capability",
        Sysctl = "sysctl",
        LogDriver = "log-driver",
        Dns = "dns",
        GenericResource = "generic-resource",
        Label = "label",
        Api = "api",
        Field = "field",
        HostOption = "host-option",
        Global = "global",
        Managers = "managers",
        HostAccess = "host-access",
    }
);

impl GrantKind {
    #[must_use]
    pub fn has_value(self) -> bool {
        !matches!(self, Self::Global | Self::Managers | Self::HostAccess)
    }
}

/// One exception from admission.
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
#[serde(rename_all = "PascalCase")]
pub struct Grant {
    /// A flag of `swarm stack grant`.
    pub kind: GrantKind,
    /// Empty for a kind without a value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
}

impl Grant {
    pub fn new(kind: GrantKind, value: impl Into<String>) -> Self {
        Self { kind, value: value.into() }
    }
}

/// Writes the flag, quoted for a shell: a deployer chooses the value, and an admin copies the
/// command.
impl std::fmt::Display for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, value } = self;
        let is_plain = value.starts_with(|c| c != '-')
            && value.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@".contains(c));

        match kind.has_value() {
            false => write!(f, "--{kind}"),
            true if is_plain => write!(f, "--{kind} {value}"),
            true => {
                let escaped = value.replace(char::is_control, "?").replace('\'', r"'\''");
                write!(f, "--{kind}='{escaped}'")
            }
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(transparent)]
pub struct Grants(pub BTreeSet<Grant>);

impl Grants {
    pub fn values(&self, kind: GrantKind) -> impl Iterator<Item = &str> {
        self.0
            .range(Grant::new(kind, "")..)
            .take_while(move |grant| grant.kind == kind)
            .map(|grant| grant.value.as_str())
    }

    /// Compares the value literally. It is empty for a kind without a value.
    #[must_use]
    pub fn has(&self, kind: GrantKind, value: &str) -> bool {
        self.values(kind).any(|granted| granted == value)
    }

    /// Returns the command with which an admin grants all of these.
    #[must_use]
    pub fn command(&self, stack: &str) -> String {
        self.0.iter().fold(format!("swarm stack grant {stack}"), |command, grant| {
            format!("{command} {grant}")
        })
    }
}

text_enum!(
    /// What a quota limits. Each word is also a flag of `swarm stack quota`.
    #[derive(Default)]
    QuotaResource as "resource" {
        #[default]
        Replicas = "replicas",
        /// In billionths of a core.
        Cpu = "cpu",
        /// In bytes.
        Memory = "memory",
        /// Published ports.
        Ports = "ports",
        Networks = "networks",
        SecretBytes = "secret-bytes",
        ConfigBytes = "config-bytes",
        /// Only a [`StackPolicyUpdate`] names it. A policy has it in [`StackPolicy::backup_bytes`].
        BackupBytes = "backup-bytes",
    }
);

impl QuotaResource {
    /// The resources that specs take. They are the keys of [`StackPolicy::quota`] and
    /// [`StackStatus::usage`].
    pub const OF_SPECS: &[Self] = &[
        Self::Replicas,
        Self::Cpu,
        Self::Memory,
        Self::Ports,
        Self::Networks,
        Self::SecretBytes,
        Self::ConfigBytes,
    ];
}

/// What the backups of a stack take in the target.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase")]
pub struct BackupShare {
    /// Includes retired data, and what failed backups have left.
    pub used_bytes: u64,
    /// The quota, or the default of a restricted stack. Null without a limit.
    pub limit_bytes: Option<u64>,
}

pub type Amounts = BTreeMap<QuotaResource, u64>;

/// The limits of a task whose service sets none. `None` stands for the built-in default.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct DefaultLimits {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub pids: Option<u64>,
}

/// The body of `POST /swarm/stacks/{id}/update`. It changes only what it names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackPolicyUpdate {
    pub grant: Grants,
    pub revoke: Grants,
    pub quota: Amounts,
    /// The resources whose limit ends.
    pub unlimited: BTreeSet<QuotaResource>,
    /// Zero restores the built-in default.
    pub default_limits: DefaultLimits,
    pub add_constraints: BTreeSet<String>,
    pub remove_constraints: BTreeSet<String>,
}

/// An entry of `GET /swarm/stacks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StackStatus {
    pub name: String,
    pub services: u64,
    pub usage: Amounts,
    /// Absent if the stack has no quota for backups, and they were never enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupShare>,
    pub policy: Option<StackPolicy>,
    /// Whether the last deployment had `--compose`. The next one then has it by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compose: bool,
    /// The `FileNote` of the last deployment.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file_note: String,
}

/// The body of `POST /swarm/stacks/{id}/check`: the objects of a stack file. Services refer to the
/// others by name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackCheck {
    pub services: Vec<ServiceSpec>,
    pub networks: Vec<NetworkCreate>,
    /// Without their data.
    pub secrets: Vec<PayloadSpec>,
    /// Without their data.
    pub configs: Vec<PayloadSpec>,
}

/// A part of a spec that a deployer may not use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Violation {
    /// For example `service shop_web`.
    pub object: String,
    /// The field in the API, such as `Mounts`.
    pub field: String,
    pub message: String,
    /// The grant that allows it. `None` if the spec must change.
    pub grant: Option<Grant>,
}

/// Lists the violations by object, and the command that grants what can be granted.
#[must_use]
pub fn format_violations(mut violations: Vec<Violation>, stack: &str) -> String {
    violations.sort_by(|one, other| one.object.cmp(&other.object));
    let mut lines = vec![format!("A deployer of stack {stack} may not use:")];
    for of_object in violations.chunk_by(|one, other| one.object == other.object) {
        lines.push(format!("  {}", of_object[0].object));
        for Violation { field, message, grant, .. } in of_object {
            let hint = if grant.is_some() { "" } else { " (change the file)" };
            lines.push(format!("    {field}: {message}{hint}"));
        }
    }

    let extent = if violations.iter().all(|violation| violation.grant.is_some()) {
        "this"
    } else {
        "the rest"
    };
    let grants = Grants(violations.into_iter().filter_map(|violation| violation.grant).collect());
    if !grants.0.is_empty() {
        lines.push(format!("\nAn admin grants {extent} with:\n  {}", grants.command(stack)));
    }

    lines.join("\n")
}

//! Defines users and service accounts, with their rights and credentials.

use super::SsoIdentity;
use crate::{
    CredentialId, Labels, Nanos, STACK_LABEL, Timestamp, UserId, Version, is_default,
    text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The label of a service that gives its tasks a socket. Its value is a [`ServiceAccount`].
pub const API_LABEL: &str = "swarm.api";
/// Every text that advises or confirms this role includes these words.
pub const CLUSTER_ADMIN_WARNING: &str = "an admin of the cluster is root on every host";

text_enum!(
    /// Each role includes those before it.
    #[derive(Default)]
    UserRole as "role" { #[default] Viewer = "viewer", Operator = "operator", Deployer = "deployer", Admin = "admin" }
);

text_enum!(
    /// What a request needs.
    #[derive(Default)]
    Right as "right" {
        /// Lists and inspects objects.
        #[default]
        Read = "read",
        /// Reads the values of environment variables.
        Env = "env",
        /// Reads the data of configs.
        Configs = "configs",
        Logs = "logs",
        /// Reaches the processes and the files of a task.
        Exec = "exec",
        /// Scales and restarts services.
        Scale = "scale",
        /// Creates, changes and removes services, secrets, configs and networks.
        Deploy = "deploy",
        /// Reads the audit log.
        Audit = "audit",
        /// Manages the users that have no more rights than the caller.
        Users = "users",
        /// Manages nodes, settings, grants and quotas. It equals root on every host.
        Cluster = "cluster",
    }
);

impl Right {
    /// The rights that a user may have in addition to a role.
    pub const OPTIONAL: [Self; 3] = [Self::Env, Self::Configs, Self::Logs];

    /// Returns the lowest role that has the right.
    #[must_use]
    pub fn role(self) -> UserRole {
        match self {
            Self::Read => UserRole::Viewer,
            Self::Logs | Self::Exec | Self::Scale => UserRole::Operator,
            Self::Env | Self::Configs | Self::Deploy => UserRole::Deployer,
            Self::Audit | Self::Users | Self::Cluster => UserRole::Admin,
        }
    }
}

/// A role and its scope. The default reaches no stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rights {
    pub role: UserRole,
    pub stacks: BTreeSet<String>,
    /// Whether the role applies to all stacks, and to the objects without a stack.
    pub cluster: bool,
    /// Some of [`Right::OPTIONAL`].
    pub allow: BTreeSet<Right>,
}

impl Rights {
    #[must_use]
    pub fn has(&self, right: Right) -> bool {
        // An admin of some stacks does not manage the cluster.
        if right == Right::Cluster && !self.cluster {
            return false;
        }

        let is_allowed = Right::OPTIONAL.contains(&right) && self.allow.contains(&right);
        self.role >= right.role() || is_allowed
    }

    /// `None` stands for an object without a stack.
    #[must_use]
    pub fn covers(&self, stack: Option<&str>) -> bool {
        self.cluster || stack.is_some_and(|stack| self.stacks.contains(stack))
    }

    /// Whether these rights allow everything that `other` allows.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let has_scope = self.cluster || (!other.cluster && other.stacks.is_subset(&self.stacks));
        has_scope && Right::ALL.iter().all(|right| self.has(*right) || !other.has(*right))
    }

    /// Returns what both allow, or `None` if they share no stack.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        let cluster = self.cluster && other.cluster;
        let is_shared = |stack: &&String| self.covers(Some(stack)) && other.covers(Some(stack));
        let stacks: BTreeSet<_> =
            self.stacks.union(&other.stacks).filter(is_shared).cloned().collect();
        if !cluster && stacks.is_empty() {
            return None;
        }

        let role = self.role.min(other.role);
        let allow = self
            .allow
            .union(&other.allow)
            .copied()
            .filter(|right| self.has(*right) && other.has(*right))
            .collect();
        Some(Self { role, stacks, cluster, allow })
    }
}

/// Writes for example `viewer of blog shop, allow logs`.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.cluster {
            "the cluster".to_owned()
        } else {
            Vec::from_iter(self.stacks.iter().map(String::as_str)).join(" ")
        };

        write!(f, "{} of {scope}", self.role)?;
        self.allow.iter().try_for_each(|right| write!(f, ", allow {right}"))
    }
}

/// Returns the stack that owns a service, a network, a secret or a config with these labels.
#[must_use]
pub fn stack_of(labels: &Labels) -> Option<&str> {
    labels.get(STACK_LABEL).map(String::as_str)
}

/// The value of [`API_LABEL`]: `ROLE` for the service's stack, or `ROLE:cluster`. The role is never
/// `admin`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceAccount {
    pub role: UserRole,
    pub cluster: bool,
}

impl ServiceAccount {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (role, cluster) = match text.strip_suffix(":cluster") {
            Some(role) => (role, true),
            None => (text, false),
        };

        let role: UserRole = role.parse().ok()?;
        (role < UserRole::Admin).then_some(Self { role, cluster })
    }

    /// Returns the rights that the labels of a service give its tasks, or `None` without a valid
    /// label.
    #[must_use]
    pub fn rights(service_labels: &Labels) -> Option<Rights> {
        let Self { role, cluster } = Self::parse(service_labels.get(API_LABEL)?)?;

        let stacks = match stack_of(service_labels) {
            Some(stack) if !cluster => BTreeSet::from([stack.to_owned()]),
            // The role applies to the whole cluster, or the service has no stack to reach.
            _ => BTreeSet::new(),
        };
        Some(Rights { role, stacks, cluster, allow: BTreeSet::new() })
    }
}

impl fmt::Display for ServiceAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.role, if self.cluster { ":cluster" } else { "" })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct User {
    #[serde(rename = "ID")]
    pub id: UserId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub name: String,
    pub rights: Rights,
    pub credentials: Vec<Credential>,
    /// Absent for a user that an admin has created.
    #[serde(rename = "SSO", default, skip_serializing_if = "Option::is_none")]
    pub sso: Option<SsoIdentity>,
}

impl User {
    /// Returns a warning that names those of `users` who have a credential from this one, and the
    /// `effect` of a change on it.
    pub fn describe_dependents<'a>(
        &self,
        users: impl IntoIterator<Item = &'a Self>,
        effect: &str,
        now: Timestamp,
    ) -> Option<String> {
        let is_issued = |credential: &Credential| {
            credential.origin.issuers.iter().any(|issuer| issuer.id == self.id)
        };
        let dependents =
            users.into_iter().filter(|user| user.unexpired_credentials(now).any(is_issued));
        let mut names: Vec<_> = dependents.map(|user| user.name.as_str()).collect();
        if names.is_empty() {
            return None;
        }

        names.sort_unstable();
        Some(format!(
            "the credentials that user {} has issued to {} {effect}; `swarm user rotate` replaces \
             them",
            self.name,
            names.join(", ")
        ))
    }

    pub fn unexpired_credentials(&self, now: Timestamp) -> impl Iterator<Item = &Credential> {
        self.credentials.iter().filter(move |credential| credential.expires_at > now)
    }
}

text_enum!(
    #[derive(Default)]
    CredentialKind as "kind of credential" { #[default] Certificate = "certificate", Token = "token" }
);

/// Describes a credential without revealing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Credential {
    #[serde(rename = "ID")]
    pub id: CredentialId,
    pub kind: CredentialKind,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin: CredentialOrigin,
    /// Set by a restore or a forced cluster, whose state may lack a revocation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub suspended: bool,
}

/// The other users who may have a copy of a credential.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CredentialOrigin {
    /// The issuer, and the issuers of its credential. The credential has only the rights that all
    /// of them have now.
    pub issuers: Vec<Issuer>,
    /// False if the chain starts at a credential whose issuer is unknown.
    pub complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Issuer {
    #[serde(rename = "ID")]
    pub id: UserId,
    pub name: String,
}

/// The body of `POST /swarm/users/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct UserCreate {
    pub name: String,
    pub rights: Rights,
    pub credential: CredentialRequest,
}

/// The body of `POST /swarm/users/{id}/rotate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CredentialRequest {
    pub kind: CredentialKind,
    /// The validity in nanoseconds. Zero stands for 90 days.
    pub expiry: Nanos,
    /// Whether the earlier credentials of the user stay valid.
    pub keep: bool,
}

/// A new credential. The API shows it once, and stores only its digest.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IssuedCredential {
    pub user: User,
    pub expires_at: Timestamp,
    /// The `host:port` of each way to the API port, the preferred one first.
    pub addresses: Vec<String>,
    /// The root that verifies the API port, PEM.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
    /// PEM. Empty for a token.
    pub certificate: String,
    /// PEM. Empty for a token.
    pub key: String,
    /// The value for `Authorization: Bearer`. Empty for a certificate.
    pub token: String,
    pub warnings: Vec<String>,
}

/// The body of `POST /swarm/login-links`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoginLinkRequest {
    /// Empty for the client itself.
    pub user: String,
}

/// Logs one browser in. The API shows it once, and stores only its digest.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LoginLink {
    /// The same code at each address, the preferred one first.
    #[serde(rename = "URLs")]
    pub urls: Vec<String>,
    pub expires_at: Timestamp,
    /// The name of the session in the audit log.
    pub user: String,
    /// Whether the first URL leads to the proxy, which has its own certificates.
    pub uses_proxy: bool,
    /// The SHA-256 of the certificate of the API port, in hexadecimal.
    pub fingerprint: String,
}

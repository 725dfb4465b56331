//! Defines the records of the audit log.

use crate::{Timestamp, is_default, text_enum::text_enum};
use serde::{Deserialize, Serialize};

/// One write, exec, copy or login. It has no data of a secret or a config, and no value of an
/// environment variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditRecord {
    /// Increases by one with each record of the cluster. Zero until the record is stored.
    #[serde(skip_serializing_if = "is_default")]
    pub sequence: u64,
    pub time: Timestamp,
    /// A user, `service:NAME` for a service account, `(local)` for the sockets of an agent,
    /// `(local-ui)` for their login links, or `(unknown)`.
    pub user: String,
    /// The clients with which the user shares its space in the log, such as `admins` or
    /// `users:shop`. Empty if it is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The client's IP address, its uid on a local socket, or its task.
    pub address: String,
    /// For example `service.update`, `task.exec` or `login`.
    pub action: String,
    /// The name of the object.
    pub object: String,
    /// Empty if the object belongs to no stack.
    pub stack: String,
    pub verdict: Verdict,
    /// What changed, or why the request was refused.
    pub detail: String,
}

impl AuditRecord {
    /// The group of the admins of the cluster.
    pub const ADMINS: &str = "admins";

    /// Returns the name under which the limits of the log count the record within its group. The
    /// service accounts of a stack share one. The name of a user has no `_`.
    #[must_use]
    pub fn author(&self) -> &str {
        self.user.split_once('_').map_or(&self.user, |(author, _)| author)
    }
}

text_enum!(
    #[derive(Default)]
    Verdict as "verdict" { #[default] Allowed = "allowed", Denied = "denied" }
);

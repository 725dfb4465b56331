//! Defines the response of `GET /swarm/doctor`, which is a list of findings. Docker has no such
//! endpoint.

use crate::{NodeId, Timestamp, text_enum::text_enum};
use serde::{Deserialize, Serialize};

text_enum! {
    #[derive(Default)]
    Severity as "Severity" {
        #[default] Ok = "ok",
        /// The cluster works, but a failure is near or a feature is unavailable.
        Warning = "warning",
        Error = "error",
    }
}

/// The result of one check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Finding {
    /// With `warning` the cluster works, but a failure is near or a feature is unavailable.
    pub severity: Severity,
    /// `None` for the whole cluster, and for a host outside a swarm.
    #[serde(rename = "NodeID")]
    pub node_id: Option<NodeId>,
    /// Empty for the whole cluster.
    pub hostname: String,
    /// A stable name for scripts. `docs/reference/doctor.md` lists the names.
    pub check: String,
    /// What the check observed.
    pub message: String,
    /// The action that the operator should take. A check that has passed has one only if it is a
    /// note.
    pub advice: String,
    /// The key of the problem in the web UI and in the metrics. Only the leader sets it, like the
    /// start of the problem.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The address that a failed check `manager-path` could not reach.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub manager_addr: String,
}

impl Finding {
    /// A service lacks tasks, or its update has failed.
    pub const TASKS: &str = "tasks";
    pub const ROUTE_CERTIFICATE: &str = "route-certificate";
    /// A node connects to each manager.
    pub const MANAGER_PATH: &str = "manager-path";
    /// The leader merges the findings of this check into one.
    pub const ADOPTION: &str = "adoption";
    /// The leader turns encryption on only if every node passes this check and
    /// [`Self::WIREGUARD_PATH`].
    pub const WIREGUARD: &str = "wireguard";
    pub const WIREGUARD_PATH: &str = "wireguard-path";

    #[must_use]
    pub fn ok(check: &str, message: impl Into<String>) -> Self {
        Self { check: check.to_owned(), message: message.into(), ..Self::default() }
    }

    /// Returns a remark that the doctor prints by default. It changes no exit code and raises no
    /// alert.
    #[must_use]
    pub fn note(check: &str, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), ..Self::ok(check, message) }
    }

    #[must_use]
    pub fn is_note(&self) -> bool {
        self.severity == Severity::Ok && !self.advice.is_empty()
    }

    #[must_use]
    pub fn warning(check: &str, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, advice: advice.into(), ..Self::ok(check, message) }
    }

    #[must_use]
    pub fn error(check: &str, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { severity: Severity::Error, ..Self::warning(check, message, advice) }
    }

    #[must_use]
    pub fn unfinished_adoption(message: impl Into<String>) -> Self {
        const ADVICE: &str = "On a manager, run `swarm adopt` to move Docker's services, and then \
                              `swarm adopt finish` or `swarm adopt undo`";
        Self::warning(Self::ADOPTION, message, ADVICE)
    }

    #[must_use]
    pub fn on_node(self, node_id: Option<NodeId>, hostname: &str) -> Self {
        Self { node_id, hostname: hostname.to_owned(), ..self }
    }
}

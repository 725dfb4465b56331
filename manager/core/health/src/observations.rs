//! Defines the input of the rules.

use crate::{repair::RollbackTargets, tally::Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use swarm_access::View;
use swarm_types::{BackupSourceId, Finding, ServiceId, Timestamp, routes::RouteList};

/// The state, and what a manager knows beside it.
pub struct Observations<'a> {
    pub view: &'a View,
    pub now: Timestamp,
    /// It must come from the same view, like `routes`.
    pub tally: &'a Tally,
    pub routes: &'a RouteList,
    /// The results of the checks that need a host or Raft.
    pub findings: &'a [Finding],
    /// The autoscaler's message for each service that cannot follow its load.
    pub autoscale_obstacles: &'a BTreeMap<ServiceId, String>,
    pub login_failures: &'a [LoginFailure],
    pub slow_backups: &'a [SlowBackup],
    pub rollbacks: &'a dyn RollbackTargets,
}

/// A source whose step is overdue on the leader, or has waited long for its start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SlowBackup {
    pub source: BackupSourceId,
    pub since: Timestamp,
    pub cause: String,
}

/// Credentials for a registry that have failed the leader's last check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LoginFailure {
    pub owner: LoginOwner,
    pub registry: String,
    pub error: String,
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginOwner {
    Cluster,
    Stack(String),
    /// A client has sent the credentials with the service.
    Service(ServiceId),
}

impl LoginOwner {
    #[must_use]
    pub fn of(login: &swarm_state::RegistryLogin) -> Self {
        login.stack.clone().map_or(Self::Cluster, Self::Stack)
    }
}

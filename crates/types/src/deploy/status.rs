//! Defines the progress and the history of deployments.

use super::{ObjectChange, ServiceProgress};
use crate::{Timestamp, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response to an accepted deployment or rollback of a stack.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeployStarted {
    /// The [`Deployment::number`].
    pub number: u64,
    /// The revision to which a rollback returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    pub changes: Vec<ObjectChange>,
    /// What becomes true with this deployment. It needs no action.
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deployment {
    /// Rises with each deployment, also with one that makes no revision.
    pub number: u64,
    pub revision: u64,
    pub outcome: Outcome,
    /// Explains a failure, or what the whole deployment waits for.
    pub message: String,
    pub services: Vec<ServiceProgress>,
}

text_enum! {
    /// How the deployment of a revision ended. `superseded` means that a newer one began before the
    /// end.
    #[derive(Default)]
    Outcome as "Outcome" {
        #[default] Deploying = "deploying",
        RollingBack = "rolling back",
        Succeeded = "succeeded",
        Failed = "failed",
        RolledBack = "rolled back",
        Superseded = "superseded",
    }
}

impl Outcome {
    #[must_use]
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Deploying | Self::RollingBack)
    }
}

/// An entry in the history of a stack or a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Revision {
    /// Counts from 1.
    pub number: u64,
    pub created_at: Timestamp,
    /// The client, as the audit log names it. Empty if the managers made the revision.
    pub created_by: String,
    pub outcome: Outcome,
    /// Summarizes the change, such as "rollback to 3".
    pub description: String,
    /// The revision to which this one has returned, if it is a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
}

/// A canary that waits for its promotion.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CanaryStatus {
    pub stable: CanaryGroup,
    pub canary: CanaryGroup,
    /// The share of the proxy's requests that the canary tasks get. `None` without a route.
    pub share_percent: Option<u8>,
    /// The earliest time of an automatic promotion.
    pub promotes_at: Option<Timestamp>,
    /// The canary tasks, including those that have ended.
    pub tasks: Vec<crate::TaskId>,
    /// Whether the leader promotes the canary without a client.
    pub is_automatic: bool,
    /// Says what the canary waits for.
    pub message: String,
}

/// The old or the new tasks of a service with a canary.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CanaryGroup {
    /// The image of these tasks.
    pub image: String,
    pub running: u64,
    /// The desired number of tasks.
    pub desired: u64,
    /// The requests that the proxies have reported during the canary.
    pub requests: u64,
    /// The failed connections and the responses with a status from 500 to 599.
    pub failed_requests: u64,
}

/// The versions of a secret or config that services run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PayloadUsage {
    #[serde(rename = "ID")]
    pub id: String,
    /// The version that a new service gets.
    pub current: u64,
    /// The versions by the name of a service, in ascending order. A service has several during an
    /// update.
    pub services: BTreeMap<String, Vec<u64>>,
}

//! Defines what a client sends to plan or deploy a stack.

use crate::{NetworkCreate, PayloadSpec, ServiceSpec, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The desired objects of a stack. Each has its full name and the label of the stack.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackSpec {
    pub networks: Vec<NetworkCreate>,
    pub secrets: Vec<PayloadSpec>,
    pub configs: Vec<PayloadSpec>,
    pub services: Vec<StackServiceSpec>,
    /// The full names of the services that the file has in profiles that are off. A prune keeps
    /// them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub disabled_services: BTreeSet<String>,
    /// With it, the manager searches the nodes for the data of the mounts, and adapts the services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<super::ComposeProject>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackServiceSpec {
    /// Refers to networks, secrets and configs by name.
    pub spec: ServiceSpec,
    pub depends_on: Vec<Dependency>,
}

/// An entry of `depends_on`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Dependency {
    /// The full name of a service of the same stack.
    pub service: String,
    pub condition: DependencyCondition,
    /// Whether the deployment continues after a failure of that service, as with `required: false`.
    pub optional: bool,
}

text_enum! {
    #[derive(Default)]
    DependencyCondition as "DependencyCondition" {
        #[default] Started = "service_started",
        Healthy = "service_healthy",
        CompletedSuccessfully = "service_completed_successfully",
    }
}

/// The body of a plan and of a deployment.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeployRequest {
    pub stack: StackSpec,
    /// Whether the services that `stack` lacks are removed.
    pub prune: bool,
    pub rollback: RollbackScope,
    /// The deployment fails after this many seconds without progress. Zero selects the default.
    pub timeout_seconds: u64,
    /// The [`StackPlan::base`](super::StackPlan::base) of a plan. The manager refuses the
    /// deployment if the stack has changed since.
    pub base: Option<String>,
    /// A value of `X-Registry-Auth` by the name of a service.
    pub registry_auth: BTreeMap<String, String>,
    /// The stack file for the editor of the web UI.
    pub source: Option<StackSource>,
    /// What the client has said about its reading of the files. The stack keeps it, so that the next
    /// command need not repeat it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file_note: String,
}

impl DeployRequest {
    /// Whether the deployment removes `unlisted`, a service of the stack that the request lacks.
    #[must_use]
    pub fn prunes(&self, unlisted: &str) -> bool {
        self.prune && !self.stack.disabled_services.contains(unlisted)
    }
}

impl std::fmt::Debug for DeployRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DeployRequest").field("stack", &self.stack).finish_non_exhaustive()
    }
}

text_enum! {
    /// What a failed update takes back. With `service`, only the update policy of the failed
    /// service applies.
    #[derive(Default)]
    RollbackScope as "RollbackScope" {
        #[default] Service = "service",
        Stack = "stack",
    }
}

/// A stack file before interpolation. The managers keep it for the editor of the web UI.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackSource {
    pub text: String,
    /// The client that has sent the text. The manager sets it. Empty if it is unknown.
    pub author: String,
    /// False if a deployer other than the reader may have chosen the text, which need not match the
    /// deployed services. The manager sets it.
    pub is_trusted: bool,
}

/// A stack file, and everything that it may read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConvertRequest {
    pub text: String,
    /// The contents of other files, by their path relative to the stack file.
    pub files: BTreeMap<String, crate::Payload>,
    pub variables: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConvertResponse {
    /// `None` if a diagnostic is an error.
    pub stack: Option<StackSpec>,
    /// The [`DeployRequest::source`]. `None` if the text holds the value of a secret.
    pub source: Option<StackSource>,
    pub diagnostics: Vec<Diagnostic>,
}

/// An error or a warning about a stack file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Diagnostic {
    pub message: String,
    pub is_error: bool,
    /// Counts from 1.
    pub line: Option<usize>,
}

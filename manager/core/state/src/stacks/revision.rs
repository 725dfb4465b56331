//! Defines a revision of a stack.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use swarm_types::{
    RegistryAuth, ServiceSpec, StackRevisionId, Version,
    deploy::{Dependency, PayloadVersions, Revision, StackSource},
};

/// An entry in the history of a stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RevisionEntry {
    pub api: Revision,
    pub id: StackRevisionId,
    /// The approximate size of the [`StackRevision`].
    pub bytes: usize,
}

/// All services of a stack. It holds no data of a secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackRevision {
    pub id: StackRevisionId,
    pub version: Version,
    /// Sorted by name.
    pub services: Vec<RevisionService>,
    /// The versions of the stack's own secrets and configs, including each version 1. They become
    /// current when the deployment succeeds.
    pub payload_versions: PayloadVersions,
    pub source: Option<StackSource>,
}

impl StackRevision {
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&RevisionService> {
        self.services
            .binary_search_by_key(&name, |service| &service.spec.name)
            .ok()
            .map(|index| &self.services[index])
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RevisionService {
    /// As admission has completed it, but with the names of its networks.
    pub spec: Arc<ServiceSpec>,
    pub payload_versions: PayloadVersions,
    /// The API never returns them.
    pub registry_auth: Option<Arc<RegistryAuth>>,
    pub depends_on: Vec<Dependency>,
    /// See [`StoredSpec::limited_author`](crate::StoredSpec::limited_author).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_author: Option<String>,
}

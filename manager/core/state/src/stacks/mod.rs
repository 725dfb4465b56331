//! Stores the stacks that the leader deploys. A [`Stack`] is small and changes with each step. Its
//! specs are in [`StackRevision`]s.

mod deployment;
mod revision;

pub use deployment::{
    DeploymentAuthor, DeploymentStep, DisplacedService, ReturnPhase, ServiceBaseline,
    StackDeployment,
};
pub use revision::{RevisionEntry, RevisionService, StackRevision};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, sync::Arc};
use swarm_types::{StackId, StackRevisionId, Version, deploy::Deployment};

/// Invariant: every revision that the stack names is stored, and is deleted in the batch that drops
/// it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stack {
    pub id: StackId,
    pub version: Version,
    pub name: String,
    /// Oldest first. The last one belongs to `deployment`.
    pub revisions: Vec<RevisionEntry>,
    pub deployment: StackDeployment,
    /// The verdicts of the last deployments before this one, for the clients that still wait for
    /// them. They list no services.
    pub former_deployments: Vec<Deployment>,
    /// The registry's images that the last deployment has announced and not taken, as the start of
    /// a digest by the name of the service. A plan does not name them again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub offered_images: BTreeMap<String, String>,
    /// What the client of the last deployment has said about its reading of the files.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file_note: String,
}

impl Stack {
    /// The name determines the id, so that two first deployments conflict. Its case counts, as it
    /// does in the label of an object.
    #[must_use]
    pub fn id_of(name: &str) -> StackId {
        StackId::from_random(*Sha256::digest(name).first_chunk().expect("a digest has 32 bytes"))
    }
}

/// See [`State::stacks`](crate::State::stacks).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StackTables {
    pub(crate) stacks: OrdMap<StackId, Arc<Stack>>,
    pub(crate) revisions: OrdMap<StackRevisionId, Arc<StackRevision>>,
}

impl StackTables {
    /// Returns `None` for a stack that only Docker's endpoints have deployed.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Arc<Stack>> {
        self.stacks.get(&Stack::id_of(name))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Stack>> {
        self.stacks.values()
    }

    #[must_use]
    pub fn revision(&self, id: StackRevisionId) -> Option<&Arc<StackRevision>> {
        self.revisions.get(&id)
    }

    /// Returns the revisions of all stacks.
    pub fn revisions(&self) -> impl Iterator<Item = &Arc<StackRevision>> {
        self.revisions.values()
    }
}

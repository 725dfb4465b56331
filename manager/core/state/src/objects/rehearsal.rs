//! Marks a cluster as the copy of another one that still runs. `manager/src/recovery/rehearsal.rs`
//! separates the two.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Nothing removes the mark, so a rehearsal never becomes production.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The stacks that the operator has named.
    pub stacks: BTreeSet<String>,
    /// Their services that would share storage or addresses with the original cluster.
    pub omitted_services: BTreeSet<String>,
}

/// A change of something that a rehearsal still shares with the original cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExternalEffect {
    BackupWrite,
    /// Includes the records of its challenges in DNS.
    CertificateOrder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this swarm is a rehearsal, and {}", .0.describe_absence())]
pub struct ForbiddenInRehearsal(pub ExternalEffect);

impl ExternalEffect {
    fn describe_absence(self) -> &'static str {
        match self {
            Self::BackupWrite => "does not change the backups",
            Self::CertificateOrder => "orders no certificates",
        }
    }
}

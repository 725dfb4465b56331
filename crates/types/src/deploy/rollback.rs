//! Defines the target of a service's rollback.

use crate::text_enum::text_enum;
use serde::{Deserialize, Serialize};

/// What `swarm service rollback` does if it names no revision.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRollback {
    pub method: RollbackMethod,
    /// `None` for a previous spec that the history lacks.
    pub revision: Option<u64>,
    /// The number of replicas, if the rollback changes it.
    pub replicas: Option<u64>,
}

impl ServiceRollback {
    /// For example "revision 3 with 5 replicas".
    #[must_use]
    pub fn describe_target(&self) -> String {
        let target = match self.revision {
            Some(number) => format!("revision {number}"),
            None => "its previous spec".to_owned(),
        };

        match self.replicas {
            Some(1) => format!("{target} with 1 replica"),
            Some(count) => format!("{target} with {count} replicas"),
            None => target,
        }
    }
}

text_enum! {
    /// How a client reaches the target. `previous` is Docker's update with `rollback=previous`.
    /// `restore` and `resume` are `POST /swarm/services/{id}/rollback` without `to`, which takes a
    /// revision from the history, or continues a paused rollback. `stay` needs no request, because
    /// a rollback has already chosen the current spec.
    #[derive(Default)]
    RollbackMethod as "RollbackMethod" {
        #[default] Previous = "previous",
        Restore = "restore",
        Resume = "resume",
        Stay = "stay",
    }
}

//! Keeps the last revisions of each service.
//!
//! A writer only raises the number of [`Service::revision`]. Applying then moves the replaced spec
//! into the history, so the log carries no copy of it and the history cannot fall behind its
//! service.

use crate::{RevisionOrigin, Service, StoredSpec};
use serde::{Deserialize, Serialize};
use swarm_types::{
    ServiceId,
    deploy::{Outcome, Revision},
};

/// The oldest revision beyond this number is dropped, unless it is the only one that succeeded.
const FORMER_REVISIONS_MAX: usize = 10;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceRevision {
    pub api: Revision,
    /// The template of this spec may no longer be stored.
    pub stored: StoredSpec,
}

/// The former revisions of a service, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceHistory {
    pub service: ServiceId,
    pub revisions: Vec<ServiceRevision>,
}

impl Service {
    #[must_use]
    pub fn current_revision(&self, outcome: Outcome) -> ServiceRevision {
        let RevisionOrigin { index, created_at, created_by, description, restores, .. } =
            self.revision.clone();
        let created_at = if created_at.is_zero() { self.created_at } else { created_at };
        ServiceRevision {
            api: Revision {
                number: index + 1,
                created_at,
                created_by,
                outcome,
                description,
                restores,
            },
            stored: self.current.clone(),
        }
    }
}

impl ServiceHistory {
    /// Returns `None` unless `new` starts a revision.
    pub(crate) fn after_change(
        former: &[ServiceRevision],
        old: &Service,
        new: &Service,
    ) -> Option<Self> {
        if new.revision.index <= old.revision.index {
            return None;
        }

        let mut revisions = former.to_vec();
        revisions.push(old.current_revision(new.revision.replaced_outcome));

        if revisions.len() > FORMER_REVISIONS_MAX {
            let last_success =
                revisions.iter().rposition(|revision| revision.api.outcome == Outcome::Succeeded);
            let is_oldest_the_only_success = last_success == Some(0);
            revisions.remove(usize::from(is_oldest_the_only_success));
        }

        Some(Self { service: old.id, revisions })
    }
}

//! Supplies the fields that the backup sources and the runs of release 0.2 lack.

use crate::{RepositoryUsage, Requester};
use swarm_types::Timestamp;

/// Release 0.2 has measured no repository, so a measurement is due at once.
#[must_use]
pub fn unmeasured_usage() -> RepositoryUsage {
    RepositoryUsage {
        inherited_bytes: None,
        measure_at: Some(Timestamp::default()),
        ..RepositoryUsage::EMPTY
    }
}

/// Release 0.2 checked the client at its request, and ran each backup with the cluster's rights.
pub(crate) fn run_requester() -> Requester {
    Requester::Cluster
}

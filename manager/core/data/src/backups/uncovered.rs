//! Describes data that a backup lacks.

use super::needs::CoverageGap;
use std::collections::BTreeSet;
use swarm_state::DataLocation;
use swarm_types::ServiceId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncoveredData {
    /// The name of an anonymous volume is `SERVICE:TARGET`.
    pub location: DataLocation,
    pub gap: CoverageGap,
    /// The services whose mounts have this gap.
    pub services: BTreeSet<ServiceId>,
}

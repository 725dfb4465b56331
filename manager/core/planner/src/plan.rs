//! Defines the result of one pass and limits its size.

use std::time::Duration;
use swarm_state::{Batch, Change};
use swarm_types::{Actor, ServiceId};

/// Limits the changes of one pass, so that its log entry reaches a follower well within a
/// heartbeat. The last slot may exceed the limit. The next pass follows at once and plans the rest.
pub const CHANGES_PER_PASS_MAX: usize = 1000;

/// The decisions of one pass. Applying them involves no further choice.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Propose as one batch by `Actor::Planner`.
    pub changes: Vec<Change>,
    /// The time until the next pass if the state does not change. Zero if this pass was full.
    pub next_pass_in: Option<Duration>,
    pub placement_failures: Vec<PlacementFailure>,
}

/// The tasks of one service that this pass could not place. Each task also has the reason in its
/// status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementFailure {
    pub service: ServiceId,
    pub tasks: usize,
    /// For example `no suitable node (insufficient resources on 2 nodes)`.
    pub reason: String,
}

impl Plan {
    /// Returns `None` if the plan has no changes.
    #[must_use]
    pub fn into_batch(self) -> Option<Batch> {
        if self.changes.is_empty() {
            return None;
        }

        Some(Batch { by: Actor::Planner, guards: Vec::new(), changes: self.changes })
    }
}

/// How much of its work a stage finished before the pass reached [`CHANGES_PER_PASS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    Complete,
    /// The dirty slots are reconciled, but scaling or the update is unfinished.
    SlotsOnly,
    Partial,
}

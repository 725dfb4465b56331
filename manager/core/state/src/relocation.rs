//! Defines the record of a replica's move to another node, for a rebalance or for a rule about
//! another service.

use serde::{Deserialize, Serialize};
use swarm_types::{NodeId, placement::TaskMoveState};

/// The old task holds the record until it gives up its slot. Its successor then holds it, in the
/// state `moved`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relocation {
    pub(crate) state: TaskMoveState,
    /// `None` if the task leaves a node that a `swarm.placement` label forbids.
    pub(crate) rebalance: Option<RebalanceMove>,
    /// Why the move failed or was cancelled.
    pub(crate) error: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceMove {
    /// The log index of the state for which the rebalance was planned. It identifies the rebalance.
    pub planned_at: u64,
    pub from: NodeId,
    pub to: NodeId,
}

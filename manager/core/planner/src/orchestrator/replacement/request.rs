//! Describes the replacement that a cause wants. The causes differ only in these values.

use crate::slots::SlotKey;
use swarm_state::RebalanceMove;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Replacement {
    pub(crate) key: SlotKey,
    pub(crate) urgency: Urgency,
    /// The replacement begins only while fewer slots are busy.
    pub(crate) parallelism: usize,
    /// Otherwise the old task stops as soon as the new one is ready, and the new one starts after
    /// that.
    pub(crate) start_first: bool,
    pub(crate) on_failure: OnFailure,
}

/// A slot that only waits holds back no replacement of a higher urgency. For example, a drain
/// ignores the delay of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// The old task may stay.
    Optional,
    Update,
    /// The old task must leave its node.
    Eviction,
}

/// What happens if the new task fails or does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnFailure {
    /// The running update counts the failure, and its failure action applies.
    FailUpdate,
    /// The restart policy replaces the new task. The old one stops at the progress deadline.
    Retry,
    /// The old task stays, and records the error. Holds the planned nodes of a rebalance.
    KeepOld(Option<RebalanceMove>),
}

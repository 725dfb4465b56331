//! Pairs the error of a pending task with its kind.

use swarm_types::{CauseKind, causes::Filter};

/// Why a task gets no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WaitReason {
    pub(crate) kind: CauseKind,
    pub(crate) text: String,
}

impl WaitReason {
    /// `filters` have rejected the nodes, the most frequent one first.
    pub(crate) fn no_node(filters: Vec<Filter>, text: String) -> Self {
        Self { kind: CauseKind::NoNode { filters }, text }
    }

    /// `filter` rejects the node of the data.
    pub(crate) fn volume(filter: Option<Filter>, text: String) -> Self {
        Self { kind: CauseKind::Volume { filter }, text }
    }

    pub(crate) fn network(text: String) -> Self {
        Self { kind: CauseKind::Network, text }
    }
}

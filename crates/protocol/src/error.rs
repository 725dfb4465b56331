//! Error responses. The body has Docker's form and is for operators. Programs read the status and
//! the [`ErrorCode`], never the text.

use serde::{Deserialize, Serialize};

/// Docker's error text for a swarm without a leader.
pub const NO_LEADER: &str = "rpc error: code = Unknown desc = The swarm does not have a leader. \
    It's possible that too few managers are online. Make sure more than half of the managers are \
    online.";

#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    pub message: String,
}

/// An error that the caller acts on. It is sent in the header
/// [`ERROR_CODE`](crate::headers::ERROR_CODE).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// The calling node was removed from the cluster.
    NodeRemoved,
    /// The node cannot join Raft because its desired role is worker.
    NodeDemoted,
    /// The only manager cannot leave Raft.
    LastManager,
    /// The remaining managers would have no quorum.
    QuorumLoss,
    /// The manager is a copy or an old snapshot, and lacks what the calling node has seen.
    IncompleteHistory,
}

impl ErrorCode {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NodeRemoved => "node-removed",
            Self::NodeDemoted => "node-demoted",
            Self::LastManager => "last-manager",
            Self::QuorumLoss => "quorum-loss",
            Self::IncompleteHistory => "incomplete-history",
        }
    }

    /// Returns `None` for an unknown code, which a newer version may send.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [
            Self::NodeRemoved,
            Self::NodeDemoted,
            Self::LastManager,
            Self::QuorumLoss,
            Self::IncompleteHistory,
        ]
        .into_iter()
        .find(|code| code.as_str() == text)
    }
}

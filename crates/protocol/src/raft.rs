//! Raft membership and read-index messages.
//!
//! Appends and votes use openraft's own types, except for the manager's `AppendResponse`.

use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use swarm_types::NodeId;

/// A manager in Raft's membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node_id: NodeId,
    /// The manager's advertised `host:port`.
    pub addr: String,
}

/// openraft requires a default. No real member has this value.
impl Default for Member {
    fn default() -> Self {
        Self { node_id: NodeId::from_random([0; 16]), addr: String::new() }
    }
}

/// The length-prefixed header of a snapshot stream. The state follows it. Both fields have types of
/// openraft.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotHeader<Vote, Meta> {
    pub vote: Vote,
    pub meta: Meta,
}

/// The query that names the receiver of a Raft message. Any other member responds with 410.
///
/// A rebuilt manager has a new Raft id and its old address. It has lost its vote and its log, so it
/// must not act under the old id.
#[derive(Debug, Deserialize)]
pub struct TargetMember {
    pub to: u64,
}

impl TargetMember {
    #[must_use]
    pub fn append_to(&self, path: &str) -> String {
        format!("{path}?to={}", self.to)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RaftJoinRequest {
    /// Must be the CN of the caller's certificate.
    pub node_id: NodeId,
    pub raft_id: u64,
    /// `host:port`. The leader replaces an unspecified host with the source address of the
    /// connection.
    pub addr: String,
}

/// The identity of a member, and whether it is fit to lead.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberStatus {
    pub node_id: NodeId,
    pub raft_id: u64,
    #[serde(default)]
    pub has_disk_space: bool,
    /// The last log index; `None` for an empty log.
    pub log_end: Option<u64>,
    pub clock: Option<SystemTime>,
    /// Whether the clocks of the other managers contradict this member's clock.
    #[serde(default)]
    pub has_clock_fault: bool,
    /// The member's full version. The leader's version gate reads it.
    #[serde(default)]
    pub version: String,
    /// Whether the member is about to restart for an upgrade.
    #[serde(default)]
    pub is_restarting: bool,
    /// Random for each start of the manager, so it tells a member from its copy.
    #[serde(default)]
    pub instance: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// The caller. The leader responds to a removed member with 410, because its log would never
    /// reach the index.
    pub raft_id: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AnnounceResponse {
    /// The newest addresses of all members that the receiver knows. The caller announces itself
    /// there too.
    pub contacts: Vec<String>,
}

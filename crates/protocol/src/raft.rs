//! Raft membership and read-index messages.
//!
//! Appends and votes use openraft's own types. The snapshot stream embeds openraft types, so `manager/src/raft/network.rs` defines it.

use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use swarm_types::NodeId;

/// The query that names the receiver of a Raft message. Any other member responds with 410.
///
/// A rebuilt manager has a new Raft id and its old address. It has lost its vote and its log, so it must not act under the old id.
#[derive(Debug, Deserialize)]
pub struct TargetMember {
    pub to: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RaftJoinRequest {
    /// Must be the CN of the caller's certificate.
    pub node_id: NodeId,
    pub raft_id: u64,
    /// `host:port`. The leader replaces an unspecified host with the source address of the connection.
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
    /// The member's release, such as `0.1.0`. A later release must not store new fields until every member reports that release.
    #[serde(default)]
    pub version: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// The caller. The leader responds to a removed member with 410, because its log would never reach the index.
    pub raft_id: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AnnounceResponse {
    /// The newest addresses of all members that the receiver knows. The caller announces itself there too.
    pub contacts: Vec<String>,
}

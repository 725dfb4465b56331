//! Replicates the cluster state with openraft, over the encrypted log and HTTP/2 between managers.
//!
//! For example, the API proposes a new service through the store of a [`RaftNode`]. The leader
//! appends the batch to its log, and sends it to the other two managers. Once two of the three have
//! synced it, each applies it, and the proposal returns.
//!
//! Invariants:
//! - All proposals go through one [`replication::proposer`], which packs queued batches into one
//!   log entry.
//! - The state lives in memory. A restart restores it from the newest snapshot and the log.
//! - A snapshot is sent as a stream of objects, so neither side holds it twice.
//! - The leader sends entries while its own disk writes them, so a restarted leader never continues
//!   its term.
//! - The messages have the encoding of openraft 0.9, which all releases share.
//! - Raft ids are never reused, because a member that lost its disk could otherwise vote twice. A
//!   node gets a new one each time it becomes a manager.
//! - A member is its Raft id and its certificate, so its address may change at any time.
//!
//! # Where to look
//!
//! - `replication/proposer.rs` compresses a large entry. Under many concurrent writes it waits up
//!   to 40 ms for more batches.
//! - `replication/pipeline.rs` sends an entry without waiting for the previous one, from a round
//!   trip of 50 ms on.
//! - The election timer, the lease (`election/`, `leadership.rs`) and the read index
//!   (`store_backend.rs`) replace those of openraft, because our timeouts grow with the round trip.
//! - `election/clock_check.rs` compares the wall clocks of the managers.
//! - `state_machine.rs` applies the entries, and `snapshot/` compacts the log and sends snapshots.
//! - `membership/removed_member.rs` detects a removal that this manager missed, and
//!   `membership/announce.rs` reports a new address.
//! - `disk_space.rs` rejects additions when the disk is nearly full, and removals only when the
//!   log's reserve is used up.

pub mod disk_space;
mod election;
mod leadership;
mod log_store;
pub mod membership;
pub mod node;
pub mod replication;
pub mod routes;
mod single_flight;
mod snapshot;
mod startup;
pub mod state_machine;
mod store_backend;
mod tuning;
mod vote_requests;

pub use election::clock_check::check_clock_for_signing;
pub use membership::MembershipError;
pub use node::{OpenError, RaftNode};
pub use replication::{
    network::{AppendEntries, AppendResponse, RequestVote},
    proposal::Proposal,
};
pub use tuning::{QUORUM_TIMEOUT, Tuning};

use openraft::type_config::alias;
pub use swarm_protocol::raft::Member;
use swarm_state::{Conflict, State};
use swarm_store::now;
use swarm_types::{Version, error_chain::chain};

/// One result per batch of a [`Proposal`]; empty for entries without batches.
pub type Outcome = Vec<Result<Version, Conflict>>;

/// openraft's snapshot data: a complete state.
#[derive(Debug, Clone)]
pub struct StateSnapshot(pub State);

openraft::declare_raft_types!(
    /// The type parameters of openraft.
    pub TypeConfig:
        D = Proposal,
        R = Outcome,
        NodeId = u64,
        Node = Member,
);

pub type Raft = openraft::Raft<TypeConfig, state_machine::StateMachine>;
pub type Entry = alias::DefaultEntryOf<TypeConfig>;
type Metrics = openraft::RaftMetrics<TypeConfig>;
type Snapshot = alias::SnapshotOf<TypeConfig, StateSnapshot>;
type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
type StoredMembership = alias::StoredMembershipOf<TypeConfig>;

#[cfg(test)]
mod tests;

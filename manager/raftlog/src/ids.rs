//! Fixes the types of openraft whose encoding is on the disk.

use openraft::RaftTypeConfig;

/// A term and a Raft id.
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub type LogId = openraft::LogId<LeaderId>;
pub type Vote = openraft::Vote<LeaderId>;

/// A type configuration with these ids and any entries.
pub trait LogTypes:
    RaftTypeConfig<NodeId = u64, Term = u64, LeaderId = LeaderId, Vote = Vote>
{
}

impl<C: RaftTypeConfig<NodeId = u64, Term = u64, LeaderId = LeaderId, Vote = Vote>> LogTypes for C {}

/// Returns the id of the entry that the member `raft_id` has appended as the leader of `term`.
#[must_use]
pub fn log_id(term: u64, raft_id: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: raft_id }, index)
}

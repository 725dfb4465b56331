//! Lets a manager vote while its own removal is not committed.
//!
//! A leader that removes itself can crash when only its own log has the new membership. openraft 0.9 does not let it stand for election
//! then. The other managers are still in the joint membership and may need its vote, which it refuses because its log is longer. No
//! leader would ever be elected (Ongaro, *Consensus: Bridging Theory and Practice*, section 4.2.2).
//!
//! So this manager does not compare logs with a candidate that has the joint membership. That is safe: such a candidate also needs a
//! majority of the remaining voters, and no entry after the joint membership was committed without one.

use crate::raft::RaftNode;
use openraft::{
    LogId,
    error::RaftError,
    raft::{VoteRequest, VoteResponse},
};

/// Handles the request of a candidate.
pub(crate) async fn vote(node: &RaftNode, mut request: VoteRequest<u64>) -> Result<VoteResponse<u64>, RaftError<u64>> {
    if !node.is_voter() {
        let raft_id = node.raft_id;
        let memberships = node.raft.with_raft_state(move |state| {
            let joint = state.membership_state.committed();
            let new = state.membership_state.effective();
            joint.log_id().zip(*new.log_id()).filter(|_| new.voter_ids().all(|id| id != raft_id))
        });
        if let (Some((joint, new)), Some(log_end)) = (memberships.await?, request.last_log_id)
            && ends_between(log_end, joint, new)
        {
            request.last_log_id = node.raft.data_metrics().borrow().last_log;
        }
    }
    node.raft.vote(request).await
}

/// Whether a log has the entry `joint` and ends before `new`. The same leader makes it a prefix of the log that has `new`.
fn ends_between(log_end: LogId<u64>, joint: LogId<u64>, new: LogId<u64>) -> bool {
    log_end.leader_id == new.leader_id && (joint.index..new.index).contains(&log_end.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        peer::Peers,
        raft::{Member, Tuning, TypeConfig, tests::StalledPeer},
    };
    use openraft::{
        CommittedLeaderId, Entry, EntryPayload, Membership, Vote,
        storage::{RaftLogStorage, RaftLogStorageExt},
    };
    use std::{
        collections::{BTreeMap, BTreeSet},
        sync::Arc,
    };
    use swarm_raftlog::{Keys, RaftLog};

    #[tokio::test]
    async fn a_leader_that_crashed_while_it_removed_itself_votes_for_the_other_manager() {
        let log_id = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
        let entry = |index, voters: Vec<BTreeSet<u64>>| {
            let members: BTreeMap<_, _> = voters.iter().flatten().map(|id| (*id, Member::default())).collect();
            Entry { log_id: log_id(index), payload: EntryPayload::Membership(Membership::new(voters, members)) }
        };
        let dir = tempfile::tempdir().expect("a directory");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let mut log = RaftLog::<TypeConfig>::open(dir.path(), &keys).await.expect("opens");
        log.save_vote(&Vote::new_committed(1, 1)).await.expect("is stored");
        let entries = [entry(0, vec![[1, 2].into()]), entry(1, vec![[1, 2].into(), [2].into()]), entry(2, vec![[2].into()])];
        log.blocking_append(entries).await.expect("are stored");
        let peers = Arc::new(Peers::with_transport(Arc::new(StalledPeer)));
        let node = RaftNode::open_on(log, dir.path(), &keys, 1, peers, &Tuning::default()).await.expect("opens");
        let is_granted =
            async |index| vote(&node, VoteRequest::new(Vote::new(2, 2), Some(log_id(index)))).await.expect("runs").vote_granted;
        assert!(!is_granted(0).await, "the candidate lacks a committed entry");
        assert!(is_granted(1).await);
        node.shutdown().await;
    }
}

//! Implements the [`Store`] on Raft: proposals, linearizable reads, and the list of members.

use super::{
    Member, QUORUM_TIMEOUT, Raft,
    election::leadership::leadership_of,
    replication::{
        network::status_path,
        proposer::Proposer,
        single_flight::{ReadIndexQuery, SingleFlight},
    },
};
use crate::{
    peer::Peers,
    store::{Leadership, Log, LogFuture, Peer, ProposeError, Publisher, ReadError, Store},
};
use http::StatusCode;
use openraft::{
    RaftMetrics, ServerState,
    error::{CheckIsLeaderError, RaftError},
};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{MemberStatus, ReadIndexRequest, paths};
use swarm_rpc::RpcError;
use swarm_state::Batch;
use swarm_types::Version;
use tokio::sync::{Notify, watch};

/// The longest delay before a failed read-index request is retried.
const READ_INDEX_RETRY: Duration = Duration::from_millis(100);
/// Membership changes and the client wait for this query.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn create_store(
    leadership_rx: watch::Receiver<Leadership>,
    raft: &Raft,
    raft_id: u64,
    publisher: &Publisher,
    peers: Arc<Peers>,
    removal_hint: Arc<Notify>,
    proposer: Proposer,
) -> (Store, Arc<ReadIndexQuery>) {
    let reads = leader_reads(raft.clone(), leadership_rx.clone());
    let log = RaftBackedLog {
        proposer,
        raft: raft.clone(),
        raft_id,
        peers,
        removal_hint,
        leadership: leadership_rx.clone(),
        reads: Arc::clone(&reads),
    };
    (Store::new(publisher, leadership_rx, Arc::new(log)), reads)
}

struct RaftBackedLog {
    raft: Raft,
    raft_id: u64,
    proposer: Proposer,
    peers: Arc<Peers>,
    removal_hint: Arc<Notify>,
    leadership: watch::Receiver<Leadership>,
    reads: Arc<ReadIndexQuery>,
}

impl Log for RaftBackedLog {
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
        Box::pin(async move {
            // A leader without a quorum must not append, because the entry could commit after the client received an error.
            if !self.leadership.borrow().is_own() {
                let leader = match leadership_of(&self.raft.metrics().borrow(), self.raft_id) {
                    Leadership::Other(leader) => Some(leader),
                    Leadership::Local { .. } | Leadership::None => None,
                };
                return Err(ProposeError::NotLeader(leader));
            }
            tokio::time::timeout(QUORUM_TIMEOUT, self.proposer.propose(batch)).await.unwrap_or(Err(ProposeError::Unconfirmed))
        })
    }

    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + QUORUM_TIMEOUT;
            loop {
                match tokio::time::timeout_at(deadline, self.read_index_once()).await {
                    Ok(Ok(index)) => return Ok(index),
                    Ok(Err(ReadError::Closed(reason))) => return Err(ReadError::Closed(reason)),
                    Err(_) => return Err(ReadError::NoLeader),
                    // An election may be in progress. Retries when the metrics change, or after the delay.
                    Ok(Err(ReadError::NoLeader)) => {
                        let mut metrics = self.raft.metrics();
                        metrics.borrow_and_update();
                        let _ = tokio::time::timeout(READ_INDEX_RETRY, metrics.changed()).await;
                        if tokio::time::Instant::now() >= deadline {
                            return Err(ReadError::NoLeader);
                        }
                    }
                }
            }
        })
    }

    fn peers(&self) -> Vec<Peer> {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let leads = metrics.state == ServerState::Leader;
        let voters: Vec<u64> = membership.voter_ids().collect();
        let peer = |(id, member): (&u64, &Member)| Peer {
            node_id: member.node_id,
            raft_id: *id,
            addr: member.addr.clone(),
            voter: voters.contains(id),
            leader: metrics.current_leader == Some(*id),
            reachable: if *id == self.raft_id {
                Some(true)
            } else if leads {
                Some(self.peers.is_reachable(&member.addr).unwrap_or(false))
            } else {
                None
            },
        };
        membership.nodes().map(peer).collect()
    }

    fn member_version<'a>(&'a self, peer: &'a Peer) -> LogFuture<'a, Option<String>> {
        Box::pin(async move {
            if peer.raft_id == self.raft_id {
                return Some(env!("CARGO_PKG_VERSION").to_owned());
            }
            let path = status_path(peer.raft_id);
            let response = tokio::time::timeout(VERSION_TIMEOUT, self.peers.call::<_, MemberStatus>(&peer.addr, &path, &())).await.ok()?;
            response.inspect_err(|error| tracing::debug!(%error, "the version query failed")).ok().map(|status| status.version)
        })
    }
}

impl RaftBackedLog {
    async fn read_index_once(&self) -> Result<u64, ReadError> {
        let own = self.raft.metrics().borrow().current_leader == Some(self.raft_id);
        if own {
            return self.reads.get().await;
        }
        let leader = leadership_of(&self.raft.metrics().borrow(), self.raft_id);
        let Leadership::Other(leader) = leader else { return Err(ReadError::NoLeader) };
        let mut metrics = self.raft.metrics();
        let queried_leader = metrics.borrow().current_leader;
        let has_moved =
            |m: &RaftMetrics<u64, Member>| m.membership_config.nodes().any(|(_, n)| n.node_id == leader.node_id && n.addr != leader.addr);
        let request = ReadIndexRequest { raft_id: Some(self.raft_id) };
        let response = tokio::select! {
            response = self.peers.call::<_, u64>(&leader.addr, paths::RAFT_READ_INDEX, &request) => response,
            // An unresponsive leader is replaced long before its connection breaks.
            _ = metrics.wait_for(|m| m.current_leader != queried_leader || has_moved(m)) => return Err(ReadError::NoLeader),
        };
        response.map_err(|error| {
            tracing::debug!(%error, "the read-index request failed");
            match error {
                RpcError::Status { status: StatusCode::GONE, message, .. } => {
                    self.removal_hint.notify_one();
                    ReadError::Closed(message)
                }
                _ => ReadError::NoLeader,
            }
        })
    }
}

/// Each read yields a quorum-confirmed index that covers all writes acknowledged before it. It fails with [`ReadError::NoLeader`] on a
/// follower or without a quorum.
fn leader_reads(raft: Raft, leadership: watch::Receiver<Leadership>) -> Arc<ReadIndexQuery> {
    SingleFlight::new(move || Box::pin(leader_read_index(raft.clone(), leadership.borrow().is_own())))
}

/// openraft's commit index may lag behind acknowledged writes right after a restart. So this also requires `leads`, which becomes true only
/// after those writes are applied.
async fn leader_read_index(raft: Raft, leads: bool) -> Result<u64, ReadError> {
    if !leads {
        return Err(ReadError::NoLeader);
    }
    match raft.get_read_log_id().await {
        Ok((read, _applied)) => Ok(read.map_or(0, |l| l.index)),
        Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_) | CheckIsLeaderError::QuorumNotEnough(_))) => {
            Err(ReadError::NoLeader)
        }
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Closed(fatal.to_string())),
    }
}

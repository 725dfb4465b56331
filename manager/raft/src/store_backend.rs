//! Implements the [`Store`] on Raft: proposals, linearizable reads, and the list of members.

use crate::{
    Member, Metrics, QUORUM_TIMEOUT, Raft,
    election::quorum_check::ask_quorum,
    leadership::leadership_of,
    replication::{network::Network, proposer::Proposer},
    single_flight::{ReadIndexQuery, SingleFlight},
};
use http::StatusCode;
use openraft::{ServerState, async_runtime::WatchReceiver};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{ReadIndexRequest, calls};
use swarm_rpc::RpcError;
use swarm_state::Batch;
use swarm_store::{
    Leadership, Log, LogFuture, Peer, ProposeError, Publisher, ReadError, Store, peer::Peers,
};
use swarm_types::Version;
use tokio::sync::{Notify, watch};

/// The longest delay before a failed read-index request is retried.
const READ_INDEX_RETRY: Duration = Duration::from_millis(100);
/// Membership changes and the client wait for this query.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn create_store(
    leadership_rx: watch::Receiver<Leadership>,
    raft: &Raft,
    raft_id: u64,
    publisher: &Publisher,
    network: Network,
    removal_hint: Arc<Notify>,
    proposer: Proposer,
) -> (Store, Arc<ReadIndexQuery>) {
    let peers = Arc::clone(&network.peers);
    let reads = leader_reads(raft.clone(), network, leadership_rx.clone());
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
            // A leader without a quorum must not append, because the entry could commit after the
            // client received an error.
            if !self.leadership.borrow().is_own() {
                let leader =
                    match leadership_of(&self.raft.metrics().borrow_watched(), self.raft_id) {
                        Leadership::Other(leader) => Some(leader),
                        Leadership::Local { .. } | Leadership::None => None,
                    };
                return Err(ProposeError::NotLeader(leader));
            }

            tokio::time::timeout(QUORUM_TIMEOUT, self.proposer.propose(batch))
                .await
                .unwrap_or(Err(ProposeError::Unconfirmed))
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
                    // An election may be in progress. Retries when the metrics change, or after the
                    // delay.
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
        let metrics = self.raft.metrics().borrow_watched().clone();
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

            let response = tokio::time::timeout(
                VERSION_TIMEOUT,
                self.peers.call_member::<calls::GetMemberStatus>(&peer.addr, peer.raft_id, &()),
            )
            .await
            .ok()?;

            response
                .inspect_err(|error| tracing::debug!(%error, "the version query failed"))
                .ok()
                .map(|status| status.version)
        })
    }
}

impl RaftBackedLog {
    async fn read_index_once(&self) -> Result<u64, ReadError> {
        let is_leader = self.raft.metrics().borrow_watched().current_leader == Some(self.raft_id);
        if is_leader {
            return self.reads.get().await;
        }

        let leader = leadership_of(&self.raft.metrics().borrow_watched(), self.raft_id);
        let Leadership::Other(leader) = leader else { return Err(ReadError::NoLeader) };

        let mut metrics = self.raft.metrics();
        let queried_leader = metrics.borrow_watched().current_leader;
        let has_moved = |m: &Metrics| {
            m.membership_config
                .nodes()
                .any(|(_, n)| n.node_id == leader.node_id && n.addr != leader.addr)
        };

        let request = ReadIndexRequest { raft_id: Some(self.raft_id) };
        let response = tokio::select! {
            response = self.peers.call::<calls::GetReadIndex>(&leader.addr, &request) => response,
            // An unresponsive leader is replaced long before its connection breaks.
            _ = metrics.wait_until(|m| m.current_leader != queried_leader || has_moved(m)) => return Err(ReadError::NoLeader),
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

/// Each read yields a quorum-confirmed index that covers all writes acknowledged before it. It
/// fails with [`ReadError::NoLeader`] on a follower or without a quorum.
fn leader_reads(
    raft: Raft,
    network: Network,
    leadership: watch::Receiver<Leadership>,
) -> Arc<ReadIndexQuery> {
    SingleFlight::new(move || {
        Box::pin(leader_read_index(raft.clone(), network.clone(), leadership.borrow().is_own()))
    })
}

/// Implements the read index of Raft (Ongaro, *Consensus*, section 6.4). That of openraft waits for
/// the pending heartbeat before it sends another one, which doubles the time between distant
/// managers.
async fn leader_read_index(raft: Raft, network: Network, leads: bool) -> Result<u64, ReadError> {
    if !leads {
        return Err(ReadError::NoLeader);
    }

    let observed = raft.with_raft_state(|state| {
        let vote = *state.vote_ref();
        let committed = state.local_committed()?;

        // Until an entry of its own is committed, a leader does not know how far its predecessors
        // have committed.
        let is_own_entry = committed.leader_id == vote.leader_id;
        if state.server_state != ServerState::Leader || !is_own_entry {
            return None;
        }

        Some((vote, committed.index, Arc::clone(state.membership_state.effective())))
    });
    let (vote, index, membership) = observed
        .await
        .map_err(|fatal| ReadError::Closed(fatal.to_string()))?
        .ok_or(ReadError::NoLeader)?;

    let confirmed = ask_quorum(&membership, vote.leader_id.node_id, |raft_id, member| {
        network.confirms_leader(raft_id, member, vote)
    });
    if confirmed.await { Ok(index) } else { Err(ReadError::NoLeader) }
}

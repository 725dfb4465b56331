//! Sends Raft messages to other managers.
//!
//! openraft 0.9 sends a follower one request at a time. While that request is pending, the client sends heartbeats beside it, so neither
//! distance nor a large entry causes an election. It never repeats pending entries, because the copies would congest a slow link.

use super::pipeline::{AppendResult, Pipeline};
use crate::{
    peer::Peers,
    raft::{
        Member, TypeConfig,
        election::VoteRequests,
        message_check::ResponseVote,
        runtime::RPC_TIMEOUT_MAX,
        snapshot::stream::{SnapshotHeader, send_snapshot},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{
    OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot, Vote,
    error::{Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    future::Future,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::paths;
use swarm_rpc::RpcError;
use tokio::time::{Instant, MissedTickBehavior};

/// The retry interval for an unreachable peer. A restarted manager is reached within two heartbeats.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A follower confirms a heartbeat or a read only after its current sync, which can be slow.
const EMPTY_APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Allows for megabytes on a lossy link. A dead connection fails much earlier.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates a [`PeerClient`] per member.
#[derive(Clone)]
pub struct Network {
    pub raft_id: u64,
    pub peers: Arc<Peers>,
    pub pipeline: Arc<Pipeline>,
    pub(crate) vote_requests: VoteRequests,
    /// Set while this leader reaches no quorum. It then sends no appends.
    pub(crate) is_paused: Arc<AtomicBool>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerClient {
        let peers = Arc::clone(&self.peers);
        let client = PeerClient {
            raft_id: self.raft_id,
            target,
            addr: node.addr.clone(),
            peers,
            pipeline: Arc::downgrade(&self.pipeline),
            vote_requests: self.vote_requests.clone(),
            is_paused: Arc::clone(&self.is_paused),
            replicates: false,
        };
        self.pipeline.add_follower(target, client.clone());
        client
    }
}

/// Sends Raft messages to one member.
#[derive(Clone)]
pub struct PeerClient {
    raft_id: u64,
    target: u64,
    addr: String,
    peers: Arc<Peers>,
    pipeline: Weak<Pipeline>,
    vote_requests: VoteRequests,
    is_paused: Arc<AtomicBool>,
    /// Whether this client has sent entries. openraft also creates clients that only confirm a read.
    replicates: bool,
}

fn path_to(path: &str, target: u64) -> String {
    format!("{path}?to={target}")
}

/// Returns the path at which the member `raft_id` reports its status.
pub(crate) fn status_path(raft_id: u64) -> String {
    path_to(paths::RAFT_STATUS, raft_id)
}

type RaftRpcError<E> = RPCError<u64, Member, E>;

impl PeerClient {
    async fn call<Q, A, E>(&self, kind: RPCTypes, path: &str, message: &Q, timeout: Duration) -> Result<A, RaftRpcError<RaftError<u64, E>>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let encoded = Self::encode(message).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        self.call_encoded(kind, path, encoded, timeout).await
    }

    pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, rmp_serde::encode::Error> {
        rmp_serde::to_vec_named(message).map(Bytes::from)
    }

    pub(super) fn may_overlap_appends(&self) -> bool {
        self.peers.latency().is_distant() && !self.is_paused.load(Ordering::Relaxed)
    }

    /// Sends an encoded `AppendEntries` request.
    pub(super) async fn append_encoded(&self, message: Bytes) -> AppendResult {
        self.call_encoded(RPCTypes::AppendEntries, paths::RAFT_APPEND, message, ENTRIES_TIMEOUT).await
    }

    async fn call_encoded<A, E>(
        &self,
        kind: RPCTypes,
        path: &str,
        message: Bytes,
        timeout: Duration,
    ) -> Result<A, RaftRpcError<RaftError<u64, E>>>
    where
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let addr = self.peers.current_addr(self.target, &self.addr);
        let path = path_to(path, self.target);
        let call = self.peers.call_encoded::<Result<A, RaftError<u64, E>>>(&addr, &path, message);
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(Ok(response))) => Ok(response),
            Ok(Ok(Err(refused))) => Err(RPCError::RemoteError(RemoteError::new(self.target, refused))),
            Ok(Err(error)) => Err(rpc_error(&error)),
            Err(_) => Err(Timeout { action: kind, id: self.raft_id, target: self.target, timeout }.into()),
        }
    }

    /// Sends `heartbeat` after each interval, until the follower accepts one or names a higher vote.
    async fn send_heartbeats(&self, heartbeat: &AppendEntriesRequest<TypeConfig>, interval: Duration) -> AppendEntriesResponse<u64> {
        let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut responses = FuturesUnordered::new();
        loop {
            // Both are cancel-safe.
            tokio::select! {
                biased;
                Some(response) = responses.next() => match response {
                    // A report of no progress needs a previous log id.
                    Ok(Ok(response @ AppendEntriesResponse::Success)) if heartbeat.prev_log_id.is_some() => return response,
                    Ok(Ok(response @ AppendEntriesResponse::HigherVote(_))) => return response,
                    // The pending request reports conflicts and errors.
                    _ => {}
                },
                _ = ticks.tick() => if !self.is_paused.load(Ordering::Relaxed) {
                    let client = self.clone();
                    let heartbeat = heartbeat.clone();
                    // The request outlives this call, because HTTP/2 closes a connection with many cancelled requests.
                    responses.push(tokio::spawn(async move { client.send_empty_append(&heartbeat).await }));
                },
            }
        }
    }

    async fn send_empty_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> AppendResult {
        self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, request, EMPTY_APPEND_TIMEOUT + self.peers.latency().margin()).await
    }
}

/// Rejects a response with an impossible term, which this manager would otherwise adopt.
fn require_possible<A: ResponseVote>(sent: &Vote<u64>, response: A) -> Result<A, Unreachable> {
    match response.check_response(sent) {
        Ok(()) => Ok(response),
        Err(error) => {
            tracing::warn!(%error, "rejected a Raft response");
            Err(Unreachable::new(&error))
        }
    }
}

fn rpc_error<E: std::error::Error>(error: &RpcError) -> RaftRpcError<E> {
    if must_back_off(error) { RPCError::Unreachable(Unreachable::new(error)) } else { RPCError::Network(NetworkError::new(error)) }
}

/// Whether the peer is unreachable, has another Raft id, rejects this member, is starting, or has a full disk. Other errors, such as a
/// broken connection, are retried at once.
fn must_back_off(error: &RpcError) -> bool {
    use http::StatusCode;
    const WAIT: [StatusCode; 4] =
        [StatusCode::GONE, StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE, StatusCode::INSUFFICIENT_STORAGE];
    error.is_unreachable() || matches!(error, RpcError::Status { status, .. } if WAIT.contains(status))
}

impl PeerClient {
    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>, heartbeat_interval: Duration) -> AppendResult {
        let vote = rpc.vote;
        let before = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let Some(pipeline) = self.pipeline.upgrade() else {
            return self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &rpc, RPC_TIMEOUT_MAX).await;
        };
        self.replicates |= last.is_some();
        let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..rpc };
        let request = async {
            match last {
                Some(last) => loop {
                    let pending = pipeline.begin_append(self.target, self, &rpc, last).map_err(|e| NetworkError::new(&e))?;
                    let overlaps = pending.overlaps;
                    match pending.response(last).await {
                        // The request may have overtaken an earlier one. Its repetition overlaps none.
                        Ok(AppendEntriesResponse::Conflict) if overlaps => {}
                        response => break response,
                    }
                },
                None if self.replicates && pipeline.can_skip_empty_append(self.target, vote, before).await => {
                    Ok(AppendEntriesResponse::Success)
                }
                None => self.send_empty_append(&rpc).await,
            }
        };
        let response = tokio::select! {
            biased;
            response = request => response,
            response = self.send_heartbeats(&heartbeat, heartbeat_interval), if self.replicates => match response {
                // openraft counts the follower for the quorum, and its next request joins the entries in flight.
                AppendEntriesResponse::Success if last.is_some() => return Ok(AppendEntriesResponse::PartialSuccess(before)),
                response => Ok(response),
            },
        };
        pipeline.finish_append(self.target, vote, before, last, &response);
        response
    }
}

impl RaftNetwork<TypeConfig> for PeerClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RaftRpcError<RaftError<u64>>> {
        if self.is_paused.load(Ordering::Relaxed) {
            return Err(RPCError::Unreachable(Unreachable::new(&std::io::Error::other("this leader reaches no quorum"))));
        }
        let vote = rpc.vote;
        // openraft passes its heartbeat interval as the timeout.
        let response = self.append(rpc, option.hard_ttl()).await?;
        require_possible(&vote, response).map_err(RPCError::Unreachable)
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> Result<VoteResponse<u64>, RaftRpcError<RaftError<u64>>> {
        let request = self.call(RPCTypes::Vote, paths::RAFT_VOTE, &rpc, RPC_TIMEOUT_MAX);
        let response = self.vote_requests.observe(&rpc, request).await?;
        require_possible(&rpc.vote, response).map_err(RPCError::Unreachable)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let header = SnapshotHeader { vote, meta: snapshot.meta };
        let path = path_to(paths::RAFT_SNAPSHOT, self.target);
        let send =
            send_snapshot(Arc::clone(&self.peers), self.peers.current_addr(self.target, &self.addr), path, header, snapshot.snapshot);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => match sent {
                Ok(Ok(response)) => require_possible(&vote, response).map_err(StreamingError::Unreachable),
                Ok(Err(fatal)) => Err(StreamingError::RemoteError(RemoteError::new(self.target, fatal))),
                Err(error) if must_back_off(&error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
                Err(error) => Err(StreamingError::Network(NetworkError::new(&error))),
            },
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}

#[cfg(test)]
mod tests;

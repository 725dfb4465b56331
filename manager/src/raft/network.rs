//! Sends Raft messages to other managers, and encodes and decodes snapshot streams.

use super::{
    Member, StateSnapshot, TypeConfig,
    elections::VoteRequests,
    message_check::ResponseVote,
    pipeline::{AppendResult, PendingAppend, Pipeline},
    runtime::RPC_TIMEOUT_MAX,
};
use crate::{blocking, peer::Peers};
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use openraft::{
    LogId, OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot, SnapshotMeta, Vote,
    error::{Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    future::Future,
    io,
    sync::{Arc, Weak},
    time::Duration,
};
use swarm_protocol::paths;
use swarm_rpc::RpcError;
use tokio::sync::mpsc;

/// The retry interval for an unreachable peer. A restarted manager is reached within two heartbeats.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A follower confirms a read only after its current sync, which can be slow.
const READ_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The chunk size of a snapshot stream.
const CHUNK_BYTES: usize = 256 << 10;
/// Limits the chunks between the codec thread and the connection.
const CHUNKS_QUEUED_MAX: usize = 4;

/// Creates a [`PeerClient`] per member.
#[derive(Clone)]
pub struct Network {
    pub raft_id: u64,
    pub peers: Arc<Peers>,
    pub pipeline: Arc<Pipeline>,
    pub(super) vote_requests: VoteRequests,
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
    /// Whether this client has sent entries. openraft also creates clients that only confirm a read.
    replicates: bool,
}

fn path_to(path: &str, target: u64) -> String {
    format!("{path}?to={target}")
}

/// Where a member says what it is.
pub(super) fn status_path(raft_id: u64) -> String {
    path_to(paths::RAFT_STATUS, raft_id)
}

type RaftRpcError<E> = RPCError<u64, Member, E>;

/// The length-prefixed header of a snapshot stream. The state follows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotHeader {
    pub vote: Vote<u64>,
    pub meta: SnapshotMeta<u64, Member>,
}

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

    /// Sends an encoded `AppendEntries` request.
    pub(super) async fn append_encoded(&self, message: Bytes, timeout: Duration) -> AppendResult {
        self.call_encoded(RPCTypes::AppendEntries, paths::RAFT_APPEND, message, timeout).await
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
        let path = path_to(path, self.target);
        let call = self.peers.call_encoded::<Result<A, RaftError<u64, E>>>(&self.addr, &path, message);
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(Ok(response))) => Ok(response),
            Ok(Ok(Err(refused))) => Err(RPCError::RemoteError(RemoteError::new(self.target, refused))),
            Ok(Err(error)) => Err(rpc_error(&error)),
            Err(_) => Err(self.timed_out(kind, timeout).into()),
        }
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<u64> {
        Timeout { action, id: self.raft_id, target: self.target, timeout }
    }

    /// Waits for the response to entries in flight. While large entries are pending, also sends a heartbeat so that the follower starts no
    /// election.
    ///
    /// Returns `None` if the heartbeat succeeds first. The caller then reports no progress, and openraft requests the entries again.
    async fn response_or_heartbeat(
        &self,
        pending: PendingAppend,
        last: LogId<u64>,
        heartbeat: AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> Option<AppendResult> {
        // A report of no progress needs a previous log id.
        let may_take_long = pending.is_large && heartbeat.prev_log_id.is_some();
        let response = pending.response(last);
        tokio::pin!(response);
        if !may_take_long {
            return Some(response.await);
        }
        if let Ok(response) = tokio::time::timeout(timeout / 4, &mut response).await {
            return Some(response);
        }
        tokio::select! {
            biased;
            response = &mut response => Some(response),
            heartbeat_result = self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &heartbeat, timeout) => match heartbeat_result {
                Ok(AppendEntriesResponse::Success) => None,
                Ok(AppendEntriesResponse::HigherVote(_)) => Some(heartbeat_result),
                // This result says nothing about the entries.
                Ok(AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::Conflict) | Err(_) => Some(response.await),
            },
        }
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
    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>, timeout: Duration) -> AppendResult {
        let (vote, before) = (rpc.vote, rpc.prev_log_id);
        let (Some(pipeline), last) = (self.pipeline.upgrade(), rpc.entries.last().map(|entry| entry.log_id)) else {
            return self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &rpc, timeout).await;
        };
        let response = if let Some(last) = last {
            self.replicates = true;
            let pending =
                pipeline.begin_append((self.target, self), &rpc, last).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
            let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..rpc };
            match self.response_or_heartbeat(pending, last, heartbeat, timeout).await {
                Some(response) => response,
                None => return Ok(AppendEntriesResponse::PartialSuccess(before)),
            }
        } else if self.replicates && pipeline.can_skip_empty_append(self.target, vote, before).await {
            return Ok(AppendEntriesResponse::Success);
        } else {
            self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &rpc, timeout).await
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
        let vote = rpc.vote;
        // Replication messages also serve as heartbeats, so they time out after one heartbeat interval and are resent.
        let timeout = if self.replicates || !rpc.entries.is_empty() { option.hard_ttl() } else { READ_CONFIRMATION_TIMEOUT };
        let response = tokio::time::timeout(timeout, self.append(rpc, timeout))
            .await
            .map_err(|_| self.timed_out(RPCTypes::AppendEntries, timeout))??;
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
        let send = send_snapshot(Arc::clone(&self.peers), self.addr.clone(), path, header, snapshot.snapshot);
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

async fn send_snapshot(
    peers: Arc<Peers>,
    addr: String,
    path: String,
    header: SnapshotHeader,
    snapshot: Box<StateSnapshot>,
) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, RpcError> {
    if blocking::is_inline() {
        let mut bytes = Vec::new();
        let encoded = write_snapshot(&header, &snapshot, &mut bytes);
        encoded.map_err(|e| RpcError::codec(&addr, e))?;
        return post_snapshot(&peers, &addr, path, Body::from(bytes)).await;
    }
    let (sender, receiver) = mpsc::channel::<Result<Bytes, io::Error>>(CHUNKS_QUEUED_MAX);
    // The encoder runs on a blocking thread; when the request ends early, its channel closes and it stops.
    let encoder = tokio::task::spawn_blocking(move || encode_snapshot(&header, &snapshot, sender));
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let response = post_snapshot(&peers, &addr, path, Body::from_stream(stream)).await?;
    if let Ok(Err(error)) = encoder.await {
        tracing::debug!(%addr, %error, "the snapshot stream ended early");
    }
    Ok(response)
}

async fn post_snapshot(peers: &Peers, addr: &str, path: String, body: Body) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, RpcError> {
    let request = http::Request::post(path).body(body).map_err(|e| RpcError::codec(addr, e))?;
    let response = peers.send(addr, request).await?;
    let bytes = swarm_rpc::read_response(addr, response, CHUNK_BYTES).await?;
    rmp_serde::from_slice(&bytes).map_err(|e| RpcError::codec(addr, e))
}

fn encode_snapshot(header: &SnapshotHeader, snapshot: &StateSnapshot, sender: mpsc::Sender<Result<Bytes, io::Error>>) -> io::Result<()> {
    let mut out = io::BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter { sender });
    let result = write_snapshot(header, snapshot, &mut out);
    let result = result.and_then(|()| io::Write::flush(&mut out));
    if let Err(error) = &result {
        // The receiver must not mistake a truncated stream for a complete one.
        let cut = io::Error::new(error.kind(), error.to_string());
        let _ = out.get_ref().sender.blocking_send(Err(cut));
    }
    result
}

fn write_snapshot(header: &SnapshotHeader, snapshot: &StateSnapshot, out: &mut impl io::Write) -> io::Result<()> {
    let encoded = rmp_serde::to_vec_named(header).map_err(io::Error::other)?;
    let length = u32::try_from(encoded.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(&encoded)?;
    snapshot.0.write_to(out).map_err(io::Error::other)
}

fn read_snapshot(input: &mut impl io::Read) -> io::Result<(SnapshotHeader, StateSnapshot)> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut header = vec![0; (u32::from_be_bytes(length) as usize).min(CHUNK_BYTES)];
    input.read_exact(&mut header)?;
    let header: SnapshotHeader = rmp_serde::from_slice(&header).map_err(io::Error::other)?;
    let state = swarm_state::State::read_from(input).map_err(io::Error::other)?;
    Ok((header, StateSnapshot(state)))
}

struct ChunkWriter {
    sender: mpsc::Sender<Result<Bytes, io::Error>>,
}

impl io::Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sender.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes a snapshot stream from the leader.
pub async fn receive_snapshot(body: Body) -> io::Result<ReceivedSnapshot> {
    if blocking::is_inline() {
        let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
        let (header, state) = read_snapshot(&mut &bytes[..])?;
        return Ok(ReceivedSnapshot { header, state, bytes: bytes.len() as u64 });
    }
    let (sender, receiver) = mpsc::channel::<io::Result<Bytes>>(CHUNKS_QUEUED_MAX);
    let decoder = tokio::task::spawn_blocking(move || {
        let mut input = io::BufReader::with_capacity(CHUNK_BYTES, ChunkReader { receiver, chunk: Bytes::new() });
        read_snapshot(&mut input)
    });
    let mut stream = body.into_data_stream();
    let mut bytes = 0;
    while let Some(chunk) = stream.next().await {
        bytes += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if sender.send(chunk.map_err(io::Error::other)).await.is_err() {
            break;
        }
    }
    drop(sender);
    let (header, state) = decoder.await.map_err(io::Error::other)??;
    Ok(ReceivedSnapshot { header, state, bytes })
}

pub struct ReceivedSnapshot {
    pub header: SnapshotHeader,
    pub state: StateSnapshot,
    /// The size on the wire.
    pub bytes: u64,
}

struct ChunkReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl io::Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                None => return Ok(0),
                Some(chunk) => self.chunk = chunk?,
            }
        }
        let length = out.len().min(self.chunk.len());
        out[..length].copy_from_slice(&self.chunk.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests;

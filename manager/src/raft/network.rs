//! Raft's messages to other managers, over the shared connections.

use super::{
    Member, StateSnapshot, TypeConfig,
    elections::VoteRequests,
    message_check::NamesVote,
    pipeline::{Ahead, Appended, Taken},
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

/// An unreachable peer is tried again this often: a restarted manager is back in the group within two beats.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A follower confirms a read within this time. It responds only after the sync that is under way.
const READ_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// A snapshot's bytes on the wire come in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;
/// Pieces that may wait between the encoder and the wire.
const PIECES_WAITING_MAX: usize = 4;

/// Makes a [`PeerClient`] per member.
#[derive(Clone)]
pub struct Network {
    /// Own id, named in errors.
    pub raft_id: u64,
    /// The connections.
    pub peers: Arc<Peers>,
    /// What is sent before openraft asks for it.
    pub ahead: Arc<Ahead>,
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
            ahead: Arc::downgrade(&self.ahead),
            vote_requests: self.vote_requests.clone(),
            replicates: false,
        };
        self.ahead.enter(target, client.clone());
        client
    }
}

/// Raft's messages to one member.
#[derive(Clone)]
pub struct PeerClient {
    raft_id: u64,
    target: u64,
    addr: String,
    peers: Arc<Peers>,
    ahead: Weak<Ahead>,
    vote_requests: VoteRequests,
    /// It has sent entries, so it is not one of those that openraft makes to confirm a single read.
    replicates: bool,
}

fn path_to(path: &str, target: u64) -> String {
    format!("{path}?to={target}")
}

/// Where a member says what it is.
pub(super) fn hello_path(raft_id: u64) -> String {
    path_to(paths::RAFT_STATUS, raft_id)
}

type Rpc<E> = RPCError<u64, Member, E>;

/// What a snapshot stream starts with, framed by its length; the state follows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The leader's vote.
    pub vote: Vote<u64>,
    /// What the snapshot holds.
    pub meta: SnapshotMeta<u64, Member>,
}

impl PeerClient {
    async fn call<Q, A, E>(&self, kind: RPCTypes, path: &str, message: &Q, ttl: Duration) -> Result<A, Rpc<RaftError<u64, E>>>
    where
        Q: Serialize,
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let encoded = Self::encode(message).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        self.call_encoded(kind, path, encoded, ttl).await
    }

    /// A message as it goes over the wire.
    pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, rmp_serde::encode::Error> {
        rmp_serde::to_vec_named(message).map(Bytes::from)
    }

    /// Sends an encoded message of entries.
    pub(super) async fn append_encoded(&self, message: Bytes, ttl: Duration) -> Appended {
        self.call_encoded(RPCTypes::AppendEntries, paths::RAFT_APPEND, message, ttl).await
    }

    async fn call_encoded<A, E>(&self, kind: RPCTypes, path: &str, message: Bytes, ttl: Duration) -> Result<A, Rpc<RaftError<u64, E>>>
    where
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let path = path_to(path, self.target);
        let call = self.peers.call_encoded::<Result<A, RaftError<u64, E>>>(&self.addr, &path, message);
        match tokio::time::timeout(ttl, call).await {
            Ok(Ok(Ok(answer))) => Ok(answer),
            Ok(Ok(Err(refused))) => Err(RPCError::RemoteError(RemoteError::new(self.target, refused))),
            Ok(Err(error)) => Err(rpc_error(&error)),
            Err(_) => Err(self.timed_out(kind, ttl).into()),
        }
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<u64> {
        Timeout { action, id: self.raft_id, target: self.target, timeout }
    }

    /// Waits for the answer to entries that are under way. When large ones take their time the member gets a heartbeat beside them,
    /// or it would stand for election. `None` if it has answered that one first: the entries are still under way, openraft is told
    /// that the member holds what it held, and asks for them again.
    async fn answer_or_beat(
        &self,
        taken: Taken,
        last: LogId<u64>,
        beat: AppendEntriesRequest<TypeConfig>,
        ttl: Duration,
    ) -> Option<Appended> {
        // Without a place that the member is known to hold openraft has nothing to be told.
        let may_take_long = taken.is_large && beat.prev_log_id.is_some();
        let answer = taken.answer(last);
        tokio::pin!(answer);
        if !may_take_long {
            return Some(answer.await);
        }
        if let Ok(answer) = tokio::time::timeout(ttl / 4, &mut answer).await {
            return Some(answer);
        }
        tokio::select! {
            biased;
            answer = &mut answer => Some(answer),
            beaten = self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &beat, ttl) => match beaten {
                Ok(AppendEntriesResponse::Success) => None,
                Ok(AppendEntriesResponse::HigherVote(_)) => Some(beaten),
                // It says nothing of the entries.
                Ok(AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::Conflict) | Err(_) => Some(answer.await),
            },
        }
    }
}

/// The answer, unless it names a term that no member can know: this manager would take that term over.
fn require_possible<A: NamesVote>(sent: &Vote<u64>, answer: A) -> Result<A, Unreachable> {
    match answer.check_answer(sent) {
        Ok(()) => Ok(answer),
        Err(error) => {
            tracing::warn!(%error, "refused the answer to a Raft message");
            Err(Unreachable::new(&error))
        }
    }
}

fn rpc_error<E: std::error::Error>(error: &RpcError) -> Rpc<E> {
    if must_back_off(error) { RPCError::Unreachable(Unreachable::new(error)) } else { RPCError::Network(NetworkError::new(error)) }
}

/// A refused dial must back off, and so must a call to a member that is not there any more, has just started, has no room or does not
/// take this manager for a member; a broken connection is worth one retry at once.
fn must_back_off(error: &RpcError) -> bool {
    use http::StatusCode;
    const WAIT: [StatusCode; 4] =
        [StatusCode::GONE, StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE, StatusCode::INSUFFICIENT_STORAGE];
    error.is_unreachable() || matches!(error, RpcError::Status { status, .. } if WAIT.contains(status))
}

impl PeerClient {
    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>, ttl: Duration) -> Appended {
        let (vote, before) = (rpc.vote, rpc.prev_log_id);
        let (Some(ahead), last) = (self.ahead.upgrade(), rpc.entries.last().map(|entry| entry.log_id)) else {
            return self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &rpc, ttl).await;
        };
        let answer = if let Some(last) = last {
            self.replicates = true;
            let taken = ahead.begin((self.target, self), &rpc, last).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
            let beat = AppendEntriesRequest { entries: Vec::new(), ..rpc };
            match self.answer_or_beat(taken, last, beat, ttl).await {
                Some(answer) => answer,
                None => return Ok(AppendEntriesResponse::PartialSuccess(before)),
            }
        } else if self.replicates && ahead.is_needless(self.target, vote, before).await {
            return Ok(AppendEntriesResponse::Success);
        } else {
            self.call(RPCTypes::AppendEntries, paths::RAFT_APPEND, &rpc, ttl).await
        };
        ahead.end(self.target, vote, before, last, &answer);
        answer
    }
}

impl RaftNetwork<TypeConfig> for PeerClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Rpc<RaftError<u64>>> {
        let vote = rpc.vote;
        // Replication gives up after one heartbeat and sends again: its messages are the heartbeats of the follower.
        let ttl = if self.replicates || !rpc.entries.is_empty() { option.hard_ttl() } else { READ_CONFIRMATION_TIMEOUT };
        let answer = tokio::time::timeout(ttl, self.append(rpc, ttl)).await.map_err(|_| self.timed_out(RPCTypes::AppendEntries, ttl))??;
        require_possible(&vote, answer).map_err(RPCError::Unreachable)
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> Result<VoteResponse<u64>, Rpc<RaftError<u64>>> {
        let request = self.call(RPCTypes::Vote, paths::RAFT_VOTE, &rpc, RPC_TIMEOUT_MAX);
        let answer = self.vote_requests.observe(&rpc, request).await?;
        require_possible(&rpc.vote, answer).map_err(RPCError::Unreachable)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let head = SnapshotHead { vote, meta: snapshot.meta };
        let path = path_to(paths::RAFT_SNAPSHOT, self.target);
        let send = send_snapshot(Arc::clone(&self.peers), self.addr.clone(), path, head, snapshot.snapshot);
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
        Backoff::new(std::iter::repeat(RETRY_EVERY))
    }
}

async fn send_snapshot(
    peers: Arc<Peers>,
    addr: String,
    path: String,
    head: SnapshotHead,
    snapshot: Box<StateSnapshot>,
) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, RpcError> {
    if blocking::is_in_place() {
        let mut bytes = Vec::new();
        let encoded = write_snapshot(&head, &snapshot, &mut bytes);
        encoded.map_err(|e| RpcError::codec(&addr, e))?;
        return post_snapshot(&peers, &addr, path, Body::from(bytes)).await;
    }
    let (sender, receiver) = mpsc::channel::<Result<Bytes, io::Error>>(PIECES_WAITING_MAX);
    // The encoder runs on a blocking thread; when the request ends early, its channel closes and it stops.
    let encoder = tokio::task::spawn_blocking(move || encode_snapshot(&head, &snapshot, sender));
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let answer = post_snapshot(&peers, &addr, path, Body::from_stream(stream)).await?;
    if let Ok(Err(error)) = encoder.await {
        tracing::debug!(%addr, %error, "snapshot stream was not sent to its end");
    }
    Ok(answer)
}

async fn post_snapshot(peers: &Peers, addr: &str, path: String, body: Body) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, RpcError> {
    let request = http::Request::post(path).body(body).map_err(|e| RpcError::codec(addr, e))?;
    let response = peers.send(addr, request).await?;
    let bytes = swarm_rpc::read_response(addr, response, PIECE_BYTES).await?;
    rmp_serde::from_slice(&bytes).map_err(|e| RpcError::codec(addr, e))
}

fn encode_snapshot(head: &SnapshotHead, snapshot: &StateSnapshot, sender: mpsc::Sender<Result<Bytes, io::Error>>) -> io::Result<()> {
    let mut out = io::BufWriter::with_capacity(PIECE_BYTES, PieceWriter { sender });
    let result = write_snapshot(head, snapshot, &mut out);
    let result = result.and_then(|()| io::Write::flush(&mut out));
    if let Err(error) = &result {
        // The receiver must not take a cut stream for a whole one.
        let cut = io::Error::new(error.kind(), error.to_string());
        let _ = out.get_ref().sender.blocking_send(Err(cut));
    }
    result
}

fn write_snapshot(head: &SnapshotHead, snapshot: &StateSnapshot, out: &mut impl io::Write) -> io::Result<()> {
    let encoded = rmp_serde::to_vec_named(head).map_err(io::Error::other)?;
    let length = u32::try_from(encoded.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(&encoded)?;
    snapshot.0.write_to(out).map_err(io::Error::other)
}

fn read_snapshot(input: &mut impl io::Read) -> io::Result<(SnapshotHead, StateSnapshot)> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut head = vec![0; (u32::from_be_bytes(length) as usize).min(PIECE_BYTES)];
    input.read_exact(&mut head)?;
    let head: SnapshotHead = rmp_serde::from_slice(&head).map_err(io::Error::other)?;
    let state = swarm_state::State::read_from(input).map_err(io::Error::other)?;
    Ok((head, StateSnapshot(state)))
}

struct PieceWriter {
    sender: mpsc::Sender<Result<Bytes, io::Error>>,
}

impl io::Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sender.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads what [`send_snapshot`] streams.
///
/// # Errors
/// When the stream breaks, or is no snapshot.
pub async fn receive_snapshot(body: Body) -> io::Result<Received> {
    if blocking::is_in_place() {
        let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
        let (head, state) = read_snapshot(&mut &bytes[..])?;
        return Ok(Received { head, state, bytes: bytes.len() as u64 });
    }
    let (sender, receiver) = mpsc::channel::<io::Result<Bytes>>(PIECES_WAITING_MAX);
    let decoder = tokio::task::spawn_blocking(move || {
        let mut input = io::BufReader::with_capacity(PIECE_BYTES, PieceReader { receiver, piece: Bytes::new() });
        read_snapshot(&mut input)
    });
    let mut stream = body.into_data_stream();
    let mut bytes = 0;
    while let Some(piece) = stream.next().await {
        bytes += piece.as_ref().map_or(0, |piece| piece.len() as u64);
        if sender.send(piece.map_err(io::Error::other)).await.is_err() {
            break;
        }
    }
    drop(sender);
    let (head, state) = decoder.await.map_err(io::Error::other)??;
    Ok(Received { head, state, bytes })
}

/// A snapshot that arrived whole.
pub struct Received {
    /// What it starts with.
    pub head: SnapshotHead,
    /// The state.
    pub state: StateSnapshot,
    /// Its bytes on the wire.
    pub bytes: u64,
}

struct PieceReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl io::Read for PieceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.receiver.blocking_recv() {
                None => return Ok(0),
                Some(piece) => self.piece = piece?,
            }
        }
        let length = out.len().min(self.piece.len());
        out[..length].copy_from_slice(&self.piece.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests;

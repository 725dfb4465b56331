//! Sends Raft messages to other managers.
//!
//! openraft sends a follower one heartbeat at a time. The client repeats it while it is pending, so
//! that distance causes no election. It never repeats pending entries, because the copies would
//! congest a slow link.
//!
//! openraft cancels no request at the TTLs of `RPCOption`, and allows an append only one heartbeat
//! interval. So the calls have timeouts of their own. A snapshot has none: the pings of the
//! connection end it if the follower is gone.
//!
//! The client has no `pre_vote`, and openraft's default grants without asking. Never set
//! `enable_pre_vote`, or call `elect(true)`.

use super::pipeline;
use crate::{
    Member, Snapshot, StateSnapshot, TypeConfig,
    replication::message_check::ResponseVote,
    snapshot::stream::{SnapshotHeader, send_snapshot},
    vote_requests::VoteRequests,
};
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered},
};
use http::StatusCode;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::{Call, TargetMember, declare_calls, paths};
use swarm_raftlog::Vote;
use swarm_rpc::RpcError;
use swarm_store::peer::Peers;

/// The retry interval for an unreachable peer. A restarted manager is reached within two
/// heartbeats.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A follower may confirm a heartbeat or a read only after its current sync, which can be slow.
const EMPTY_APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// A manager syncs its vote before it responds.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// Allows for megabytes on a lossy link. A dead connection fails much earlier.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type AppendRequest = AppendEntriesRequest<TypeConfig>;
pub(super) type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

// Both need the query `TargetMember`.
declare_calls! {
    /// Entries or a heartbeat of the leader.
    AppendEntries: POST paths::RAFT_APPEND,
        Msgpack(AppendEntriesRequest<TypeConfig>)
        => Msgpack(Result<AppendResponse, RaftError<TypeConfig>>);

    /// A candidate asks for a vote.
    RequestVote: POST paths::RAFT_VOTE,
        Msgpack(VoteRequest<TypeConfig>)
        => Msgpack(Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>>);
}

/// A follower's response to entries or to a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    /// All entries are on its disk.
    Success,
    /// Its log lacks the entry before the first one.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// Creates a [`PeerClient`] per member.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) vote_requests: VoteRequests,
    /// Set while this leader reaches no quorum. It then sends no appends.
    pub(crate) is_paused: Arc<AtomicBool>,
}

impl Network {
    pub(crate) fn new(peers: Arc<Peers>) -> Self {
        Self { peers, vote_requests: VoteRequests::default(), is_paused: Arc::default() }
    }

    fn client(&self, target: u64, member: &Member) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            addr: member.addr.clone(),
            sends_heartbeats: false,
        }
    }

    /// Whether the member still follows the leader with this vote.
    pub(crate) async fn confirms_leader(&self, target: u64, member: &Member, vote: Vote) -> bool {
        let request =
            AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        matches!(self.client(target, member).start_append(request).await, Ok(Ok(_)))
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, member: &Member) -> PeerClient {
        self.client(target, member)
    }

    async fn new_heartbeat_client(&mut self, target: u64, member: &Member) -> PeerClient {
        PeerClient { sends_heartbeats: true, ..self.client(target, member) }
    }
}

/// Sends Raft messages to one member.
#[derive(Clone)]
pub(crate) struct PeerClient {
    network: Network,
    target: u64,
    addr: String,
    sends_heartbeats: bool,
}

impl PeerClient {
    pub(super) fn is_quorum_distant(&self) -> bool {
        self.network.peers.latency().is_distant()
    }

    async fn call<C: Call<Response = Result<A, RaftError<TypeConfig>>>, A>(
        &self,
        message: &C::Request,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let addr = self.network.peers.current_addr(self.target, &self.addr);
        let call = self.network.peers.call_member::<C>(&addr, self.target, message);
        let response = tokio::time::timeout(timeout, call)
            .await
            .map_err(|elapsed| NetworkError::new(&elapsed))?;

        if C::PATH == RequestVote::PATH
            && matches!(response, Err(RpcError::Status { status: StatusCode::FORBIDDEN, .. }))
        {
            self.network.vote_requests.record_removal();
        }

        match response {
            Ok(response) => Ok(response.map_err(|stopped| Unreachable::new(&stopped))?),
            Err(error) if must_back_off(&error) => Err(Unreachable::new(&error).into()),
            Err(error) => Err(NetworkError::new(&error).into()),
        }
    }

    /// The request outlives the returned future, because HTTP/2 closes a connection with many
    /// cancelled requests.
    pub(super) fn start_append(
        &self,
        request: AppendRequest,
    ) -> impl Future<Output = AppendOutcome> + use<> {
        tokio::spawn(self.clone().append(request))
            .map(|joined| joined.map_err(|error| NetworkError::new(&error))?)
    }

    async fn append(self, request: AppendRequest) -> AppendOutcome {
        if self.network.is_paused.load(Ordering::Relaxed) {
            return Err(Unreachable::from_string("this leader reaches no quorum").into());
        }

        let timeout = if request.entries.is_empty() {
            EMPTY_APPEND_TIMEOUT + self.network.peers.latency().margin()
        } else {
            ENTRIES_TIMEOUT
        };
        let response = self.call::<AppendEntries, _>(&request, timeout).await?;

        Ok(match require_possible(&request.vote, response)? {
            AppendResponse::Success => Ok(request.last_log_id()),
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
            AppendResponse::Conflict => {
                let log_id = request.prev_log_id.ok_or_else(|| {
                    Unreachable::from_string("the start of a log cannot conflict")
                })?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
        })
    }

    /// Sends `heartbeat` after each interval, until one of the requests ends.
    async fn repeat_heartbeat(
        &self,
        heartbeat: AppendRequest,
        interval: Duration,
    ) -> AppendOutcome {
        let mut outcomes = FuturesUnordered::new();
        loop {
            outcomes.push(self.start_append(heartbeat.clone()));
            if let Ok(Some(outcome)) = tokio::time::timeout(interval, outcomes.next()).await {
                return outcome;
            }
        }
    }
}

/// Rejects a response with an impossible term, which this manager would otherwise adopt.
fn require_possible<A: ResponseVote>(
    sent: &Vote,
    response: A,
) -> Result<A, Unreachable<TypeConfig>> {
    match response.check_response(sent) {
        Ok(()) => Ok(response),
        Err(error) => {
            tracing::warn!(%error, "rejected a Raft response");
            Err(Unreachable::new(&error))
        }
    }
}

/// Whether the peer is unreachable, has another Raft id, rejects this member, is starting, or has a
/// full disk. openraft retries other errors, such as a broken connection, ten times at once before
/// it backs off too.
fn must_back_off(error: &RpcError) -> bool {
    const WAIT: [StatusCode; 4] = [
        StatusCode::GONE,
        StatusCode::FORBIDDEN,
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::INSUFFICIENT_STORAGE,
    ];
    error.is_unreachable()
        || matches!(error, RpcError::Status { status, .. } if WAIT.contains(status))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = StateSnapshot;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _option: RPCOption,
    ) -> AppendOutcome {
        self.start_append(request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let client = &*self;
        let outcomes = if client.sends_heartbeats {
            // openraft passes its heartbeat interval as the timeout.
            requests
                .then(move |heartbeat| client.repeat_heartbeat(heartbeat, option.hard_ttl()))
                .boxed()
        } else {
            pipeline::send_all(client.clone(), requests.boxed()).boxed()
        };
        Box::pin(std::future::ready(Ok(outcomes)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self
            .network
            .vote_requests
            .observe(&rpc, self.call::<RequestVote, _>(&rpc, VOTE_TIMEOUT))
            .await?;
        Ok(require_possible(&rpc.vote, response)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let header = SnapshotHeader { vote, meta: snapshot.meta };
        let path = TargetMember { to: self.target }.append_to(paths::RAFT_SNAPSHOT);
        let peers = &self.network.peers;
        let send = send_snapshot(
            Arc::clone(peers),
            peers.current_addr(self.target, &self.addr),
            path,
            header,
            snapshot.snapshot,
        );

        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => match sent {
                Ok(Ok(response)) => require_possible(&vote, response).map_err(StreamingError::Unreachable),
                Ok(Err(stopped)) => Err(StreamingError::Unreachable(Unreachable::new(&stopped))),
                Err(error) if must_back_off(&error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
                Err(error) => Err(StreamingError::Network(NetworkError::new(&error))),
            },
        }
    }

    /// A demoted leader asks for this. The protocol has no such message, so the followers elect
    /// its successor after their timeout. openraft only logs the result.
    async fn transfer_leader(
        &mut self,
        _request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

#[cfg(test)]
mod tests;

//! Handles the Raft requests on port 2377. The route table in `manager/src/server` admits only
//! managers. Raft messages must also come from the member that their vote names.

use crate::{
    AppendResponse, Entry, MembershipError, RaftNode, TypeConfig,
    disk_space::{DiskFull, WriteClass},
    election,
    membership::Membership,
    node::is_membership_committed,
    replication::{
        message_check::{ImpossibleMessage, LogPosition},
        proposal::Proposal,
    },
    snapshot::stream::receive_snapshot,
};
use axum::{
    Extension,
    body::Body,
    extract::{Query, State},
};
use http::StatusCode;
use openraft::{
    EntryPayload, Snapshot,
    async_runtime::WatchReceiver,
    errors::{Fatal, RaftError},
    raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse},
};
use std::{net::SocketAddr, time::SystemTime};
use swarm_pki::{Peer, PermissionDenied, RoleInState};
use swarm_protocol::{
    AnnounceResponse, ErrorCode, MemberStatus, RaftJoinRequest, ReadIndexRequest, TargetMember,
};
use swarm_raftlog::Vote;
use swarm_store::{
    Leadership, authorization, blocking,
    call::{CallError, INLINE_DECODE_BYTES_MAX, Msgpack, PeerAddr, caller, node_of},
};
use swarm_types::NodeId;

#[derive(Clone)]
pub struct RaftRoutes {
    pub node: RaftNode,
    pub membership: Membership,
    pub node_id: NodeId,
}

type RaftResponse<T> = Result<Msgpack<Result<T, RaftError<TypeConfig>>>, CallError>;

/// Rejects a request for an earlier Raft id of this node. The new member must not vote or
/// acknowledge entries for the old one.
fn require_raft_id(routes: &RaftRoutes, to: &TargetMember) -> Result<(), CallError> {
    if to.to != routes.node.raft_id {
        // The error omits the current id, so that only managers that received the join request can
        // address a new member.
        return Err(CallError::new(StatusCode::GONE, format!("member {} is not here", to.to)));
    }
    Ok(())
}

/// Also rejects all requests until the membership check after a restart has finished.
fn require_active_target(routes: &RaftRoutes, to: &TargetMember) -> Result<(), CallError> {
    require_raft_id(routes, to)?;
    if routes.node.is_suspended() {
        return Err(CallError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "this manager is starting and has not confirmed its membership",
        ));
    }
    Ok(())
}

/// Rejects a message unless its sender is the manager that its vote names.
///
/// A message with an outdated vote has no effect and is always accepted. The response informs a
/// removed leader of its successor.
fn require_member(routes: &RaftRoutes, peer: &Peer, vote: &Vote) -> Result<(), CallError> {
    let raft_id = vote.leader_id.node_id;
    let (own_vote, known, is_committed) = {
        let metrics = routes.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let member = metrics.membership_config.get_node(&raft_id).cloned();
        (metrics.vote, member, is_membership_committed(&metrics))
    };

    if *vote < own_vote {
        return Ok(());
    }

    let forbidden = |text: String| Err(CallError::new(StatusCode::FORBIDDEN, text));
    let identity = caller(peer)?;
    let store = routes.node.store();
    if authorization::role_in_state(&store, identity) != RoleInState::Manager {
        return forbidden(
            PermissionDenied::Demoted { node_id: identity.node_id.clone() }.to_string(),
        );
    }

    let sender = node_of(identity)?;
    let is_member = match known {
        Some(member) => member.node_id == sender,
        // The sender's removal may still be overwritten, and the sender may then lead.
        None if !is_committed => true,
        // The sender may have joined recently. The state records a Raft id only after the join, so
        // a recorded id means a removed member.
        None => store.state().node(sender).is_none_or(|node| node.raft_id != Some(raft_id)),
    };

    if is_member {
        Ok(())
    } else {
        forbidden(format!("node {sender} is not the Raft member {raft_id}"))
    }
}

fn log_position(routes: &RaftRoutes) -> LogPosition {
    LogPosition::of(&routes.node.raft.metrics().borrow_watched())
}

impl From<ImpossibleMessage> for CallError {
    fn from(error: ImpossibleMessage) -> Self {
        tracing::warn!(%error, "refused a Raft message");
        Self::new(StatusCode::BAD_REQUEST, error.to_string())
    }
}

/// Checks that all entries can be applied. Any other entry would stop this manager once it commits.
/// Returns their size in bytes.
async fn decode_entries(entries: &[Entry]) -> Result<usize, CallError> {
    let proposals = entries.iter().filter_map(|entry| {
        if let EntryPayload::Normal(proposal) = &entry.payload { Some(proposal) } else { None }
    });
    let proposals: Vec<Proposal> = proposals.cloned().collect();
    let bytes = proposals.iter().map(Proposal::byte_count).sum();
    let is_slow = proposals.iter().any(Proposal::is_compressed) || bytes > INLINE_DECODE_BYTES_MAX;

    let decode = move || proposals.iter().try_for_each(Proposal::decode).map(|()| bytes);
    let bad =
        |error: &dyn std::fmt::Display| CallError::new(StatusCode::BAD_REQUEST, error.to_string());
    let decoded =
        if is_slow { blocking::run(decode).await.map_err(|error| bad(&error))? } else { decode() };
    decoded.map_err(|error| bad(&error))
}

/// Handles entries and heartbeats from the leader.
///
/// # Errors
/// 400 for an impossible message, 403 for a wrong sender, 410 for another Raft id, 503 during
/// startup, 507 on a full disk.
pub async fn append(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Query(to): Query<TargetMember>,
    Msgpack(rpc): Msgpack<AppendEntriesRequest<TypeConfig>>,
) -> RaftResponse<AppendResponse> {
    require_active_target(&routes, &to)?;
    require_member(&routes, &peer, &rpc.vote)?;

    let bytes = decode_entries(&rpc.entries).await?;
    log_position(&routes).check_append(&rpc)?;

    match routes.node.disk_space.check_entries(WriteClass::Removal, bytes as u64) {
        Err(error) if !rpc.entries.is_empty() => {
            Err(append_as_heartbeat(&routes.node, rpc, &error).await)
        }
        _ => Ok(Msgpack(routes.node.raft.append_entries(rpc).await.map(AppendResponse::from))),
    }
}

/// Handles the request as a heartbeat and drops its entries, because a failed write would stop the
/// log. The leader retries after a delay.
async fn append_as_heartbeat(
    node: &RaftNode,
    rpc: AppendEntriesRequest<TypeConfig>,
    error: &DiskFull,
) -> CallError {
    if let Err(stopped) =
        node.raft.append_entries(AppendEntriesRequest { entries: Vec::new(), ..rpc }).await
    {
        tracing::debug!(%stopped, "could not handle an append as a heartbeat");
    }

    CallError::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string())
}

/// Handles a vote request. Fails like [`append`].
pub async fn vote(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Query(to): Query<TargetMember>,
    Msgpack(rpc): Msgpack<VoteRequest<TypeConfig>>,
) -> RaftResponse<VoteResponse<TypeConfig>> {
    require_active_target(&routes, &to)?;
    require_member(&routes, &peer, &rpc.vote)?;
    log_position(&routes).check_vote_request(&rpc)?;

    Ok(Msgpack(election::vote(&routes.node, rpc).await))
}

/// Receives and installs a snapshot stream. Fails like [`append`], and with 400 for a broken
/// stream.
pub async fn snapshot(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Query(to): Query<TargetMember>,
    body: Body,
) -> Result<Msgpack<Result<SnapshotResponse<TypeConfig>, Fatal<TypeConfig>>>, CallError> {
    require_active_target(&routes, &to)?;

    let disk_full =
        |e: &dyn std::fmt::Display| CallError::new(StatusCode::INSUFFICIENT_STORAGE, e.to_string());
    routes.node.check_space_for_snapshot().map_err(|e| disk_full(&e))?;

    let received = receive_snapshot(body)
        .await
        .map_err(|e| CallError::new(StatusCode::BAD_REQUEST, e.to_string()))?;
    require_member(&routes, &peer, &received.header.vote)?;
    log_position(&routes).check_snapshot(&received.header.vote, &received.header.meta)?;

    // The size is known now, and the second check includes it.
    routes.node.record_snapshot_size(received.bytes, false);
    routes.node.check_space_for_snapshot().map_err(|e| disk_full(&e))?;

    let snapshot = Snapshot { meta: received.header.meta, snapshot: received.state };
    let installed = routes.node.install_snapshot(received.header.vote, snapshot).await;
    routes.node.record_snapshot_size(received.bytes, installed.is_ok());
    if installed.is_ok() {
        tracing::info!(bytes = received.bytes, "installed a snapshot from the leader");
    }

    installed.map(Msgpack).map_err(|e| {
        tracing::warn!(error = crate::chain(&e), "a leader's snapshot could not be stored");
        disk_full(&e)
    })
}

/// Returns the read index. Fails with 503 on a follower, and with 410 for a removed member.
pub async fn read_index(
    State(routes): State<RaftRoutes>,
    Msgpack(ReadIndexRequest { raft_id }): Msgpack<ReadIndexRequest>,
) -> Result<Msgpack<u64>, CallError> {
    let index = routes.node.reads.get().await;
    let is_out = |id: u64| routes.node.store().peers().iter().all(|peer| peer.raft_id != id);
    if index.is_ok() && raft_id.is_some_and(is_out) {
        return Err(CallError::new(
            StatusCode::GONE,
            "this manager was removed from the Raft group",
        ));
    }

    index.map(Msgpack).map_err(|e| CallError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()))
}

/// Reports this member's identity and health. Fails with 410 for another Raft id.
pub async fn status(
    State(routes): State<RaftRoutes>,
    Query(to): Query<TargetMember>,
    Msgpack(()): Msgpack<()>,
) -> Result<Msgpack<MemberStatus>, CallError> {
    require_raft_id(&routes, &to)?;

    let has_disk_space = routes.node.disk_space.check(WriteClass::Addition, 0).is_ok();
    let log_end = routes.node.log_end();
    let clock = Some(SystemTime::now());
    let has_clock_fault = routes.node.clock_fault().is_some();
    let version = env!("CARGO_PKG_VERSION").to_owned();

    Ok(Msgpack(MemberStatus {
        node_id: routes.node_id,
        raft_id: routes.node.raft_id,
        has_disk_space,
        log_end,
        clock,
        has_clock_fault,
        version,
        is_restarting: routes.node.is_restarting(),
        instance: routes.node.instance,
    }))
}

/// Returns whether the group has a member with this id. Fails with 503 without a quorum or on a
/// follower, which names the leader if it can.
pub async fn is_member(
    State(routes): State<RaftRoutes>,
    Msgpack(raft_id): Msgpack<u64>,
) -> Result<Msgpack<bool>, CallError> {
    let known = routes.node.has_member(raft_id).await;
    known.map(Msgpack).map_err(|e| {
        let leader = match &*routes.node.store().leadership().borrow() {
            Leadership::Other(leader) => Some(leader.addr.clone()),
            Leadership::Local { .. } | Leadership::None => None,
        };
        CallError {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: e.to_string(),
            leader,
            code: None,
        }
    })
}

/// Handles the notification that a member was removed.
pub async fn member_removed(
    State(routes): State<RaftRoutes>,
    Msgpack(raft_id): Msgpack<u64>,
) -> Msgpack<()> {
    if raft_id == routes.node.raft_id {
        routes.node.notify_removed();
    }
    Msgpack(())
}

/// Adds the calling manager to the group, and returns its recorded address.
///
/// # Errors
/// 403 for a request about another node or from too old a release, 421 with the leader's address on
/// a follower.
pub async fn join(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Extension(PeerAddr(from)): Extension<PeerAddr>,
    Msgpack(mut request): Msgpack<RaftJoinRequest>,
) -> Result<Msgpack<String>, CallError> {
    if peer.identity().is_none_or(|i| i.node_id != request.node_id.as_str()) {
        return Err(CallError::new(StatusCode::FORBIDDEN, "a node can join only for itself"));
    }

    request.addr = reachable_addr(&request.addr, from);
    let now = crate::now();
    routes.membership.join(&request, now).await.map_err(membership_status)?;
    Ok(Msgpack(request.addr))
}

/// Accepts the current address of the calling member. Fails with 403 for a request about another
/// node.
pub async fn announce(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<RaftJoinRequest>,
) -> Result<Msgpack<AnnounceResponse>, CallError> {
    if node_of(caller(&peer)?)? != request.node_id {
        return Err(CallError::new(
            StatusCode::FORBIDDEN,
            "a node can announce only its own address",
        ));
    }

    Ok(Msgpack(AnnounceResponse {
        contacts: routes.membership.accept_address(&request).await.map_err(membership_status)?,
    }))
}

/// Removes the calling manager from the group. Fails like [`join`].
pub async fn leave(
    State(routes): State<RaftRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(node_id): Msgpack<NodeId>,
) -> Result<Msgpack<()>, CallError> {
    if peer.identity().is_none_or(|i| i.node_id != node_id.as_str()) {
        return Err(CallError::new(StatusCode::FORBIDDEN, "a node can leave only for itself"));
    }

    let now = crate::now();
    routes.membership.leave(node_id, now).await.map(Msgpack).map_err(membership_status)
}

/// Replaces an unspecified IP in the advertised address with the source address of the connection.
fn reachable_addr(advertised: &str, from: SocketAddr) -> String {
    match advertised.parse::<SocketAddr>() {
        Ok(addr) if addr.ip().is_unspecified() => {
            SocketAddr::new(from.ip(), addr.port()).to_string()
        }
        _ => advertised.to_owned(),
    }
}

fn membership_status(error: MembershipError) -> CallError {
    let status = match &error {
        MembershipError::NotLeader(_) => StatusCode::MISDIRECTED_REQUEST,
        MembershipError::UnknownNode(_) => StatusCode::NOT_FOUND,
        MembershipError::TooOld(_) => StatusCode::FORBIDDEN,
        MembershipError::Demoted(_) | MembershipError::Copied { .. } => StatusCode::CONFLICT,
        MembershipError::Unreachable { .. }
        | MembershipError::LastManager
        | MembershipError::LosesQuorum => StatusCode::BAD_REQUEST,
        MembershipError::CatchUpTimeout
        | MembershipError::DemotedVoter(_)
        | MembershipError::NoQuorum
        | MembershipError::Raft(_)
        | MembershipError::Record(_) => StatusCode::SERVICE_UNAVAILABLE,
    };

    let leader = match &error {
        MembershipError::NotLeader(leader) => leader.as_ref().map(|l| l.addr.clone()),
        _ => None,
    };
    let code = match &error {
        MembershipError::Demoted(_) => Some(ErrorCode::NodeDemoted),
        MembershipError::LastManager => Some(ErrorCode::LastManager),
        MembershipError::LosesQuorum => Some(ErrorCode::QuorumLoss),
        _ => None,
    };

    CallError { status, message: crate::chain(&error), leader, code }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_raftlog::log_id;

    #[tokio::test]
    async fn a_follower_refuses_an_entry_that_it_cannot_decode() {
        const BINARY_OF_ONE_BYTE: [u8; 2] = [0xc4, 1];
        const EMPTY_ARRAY: u8 = 0x90;
        const NEVER_USED: u8 = 0xc1;
        for (content, is_accepted) in [(EMPTY_ARRAY, true), (NEVER_USED, false)] {
            let proposal =
                rmp_serde::from_slice(&[&BINARY_OF_ONE_BYTE[..], &[content]].concat()).unwrap();
            let entry = Entry { log_id: log_id(1, 1, 0), payload: EntryPayload::Normal(proposal) };
            assert_eq!(decode_entries(&[entry]).await.is_ok(), is_accepted);
        }
    }
}

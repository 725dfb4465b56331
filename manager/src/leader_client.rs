//! Routes the requests of the API and the dispatcher to the leader. A request to this manager is a
//! direct call. All others use port 2377.

use axum::body::Body;
use futures_util::{StreamExt, stream::FuturesUnordered};
use http::Request;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use swarm_dispatcher::{Dispatcher, LeaderLink, LinkError, LinkFuture};
use swarm_nodes::relay::{NO_TIME_LIMIT, OtherManagers};
use swarm_protocol::{
    EndpointsRemoved, ErrorCode, LeaderMessage, LeaderResponse, calls,
    history::ManagerHistory,
    paths,
    questions::{EncodedValue, QuestionRelay},
};
use swarm_raft::{MembershipError, membership::Membership};
use swarm_rpc::RpcError;
use swarm_store::{Leadership, Store, peer::Peers};
use swarm_types::{NodeId, RemoteManager, Timestamp};

/// The time that a former leader has to respond to a forwarded request.
const DEPOSED_GRACE: Duration = Duration::from_millis(300);
/// Callers retry after each of these timeouts.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const HISTORY_TIMEOUT: Duration = Duration::from_secs(1);
const HAS_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

pub struct LeaderClient {
    store: Store,
    peers: Arc<Peers>,
    node_id: NodeId,
    others: OtherManagers,
    membership: Membership,
    /// Set after construction, because the dispatcher is created with this client.
    dispatcher: OnceLock<Dispatcher>,
}

impl LeaderClient {
    #[must_use]
    pub fn new(store: Store, peers: Arc<Peers>, node_id: NodeId, membership: Membership) -> Self {
        let others = OtherManagers::new(store.clone(), Arc::clone(&peers), node_id);
        Self { store, peers, node_id, others, membership, dispatcher: OnceLock::new() }
    }

    /// Sets the dispatcher that receives the requests to this manager.
    pub fn set_dispatcher(&self, dispatcher: Dispatcher) {
        if self.dispatcher.set(dispatcher).is_err() {
            tracing::error!("the dispatcher was set twice");
        }
    }

    /// Removes a manager from the Raft membership through the leader.
    pub async fn leave_raft(&self, node_id: NodeId) -> Result<(), MembershipError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Local { .. } => {
                let now = crate::now();
                self.membership.leave(node_id, now).await
            }
            Leadership::Other(leader) => {
                let response = self.peers.call::<calls::LeaveRaft>(&leader.addr, &node_id).await;
                response.map_err(|error| match error {
                    RpcError::Status { code: Some(ErrorCode::LastManager), .. } => {
                        MembershipError::LastManager
                    }
                    RpcError::Status { code: Some(ErrorCode::QuorumLoss), .. } => {
                        MembershipError::LosesQuorum
                    }
                    error => MembershipError::Raft(crate::chain(&error)),
                })
            }
            Leadership::None => Err(MembershipError::NotLeader(None)),
        }
    }

    /// Completes [`DEPOSED_GRACE`] after `leader` has lost the leadership or moved. Raft replaces a
    /// hung leader long before its connection fails.
    async fn wait_until_deposed(&self, leader: &RemoteManager) {
        let mut leadership = self.store.leadership();
        let is_still_leader =
            |l: &Leadership| matches!(l, Leadership::Other(other) if other == leader);
        // An error means that Raft has stopped, so there is no leader either.
        let _ = leadership.wait_for(|l| !is_still_leader(l)).await;
        tokio::time::sleep(DEPOSED_GRACE).await;
    }

    async fn send_to_leader(&self, message: LeaderMessage) -> Result<LeaderResponse, LinkError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::None => Err(LinkError::NoLeader),
            Leadership::Local { .. } => {
                let dispatcher = self.dispatcher.get().ok_or(LinkError::NoLeader)?;
                Ok(dispatcher.handle_leader_message(self.node_id, message).await)
            }
            Leadership::Other(leader) => {
                let call = self.peers.call::<calls::ReportToLeader>(&leader.addr, &message);
                match tokio::time::timeout(SEND_TIMEOUT, call).await {
                    Ok(Ok(response)) => Ok(response),
                    Ok(Err(error)) => Err(LinkError::Failed(crate::chain(&error))),
                    Err(_) => {
                        Err(LinkError::Failed(format!("{} did not respond in time", leader.addr)))
                    }
                }
            }
        }
    }

    /// Returns whether a quorum of voters knows no leader. Any two quorums overlap, so one of these
    /// voters would know an existing leader.
    async fn has_no_leader(&self) -> bool {
        let voters: Vec<_> = self.store.peers().into_iter().filter(|p| p.voter).collect();
        let quorum = voters.len() / 2 + 1;
        let has_leader = *self.store.leadership().borrow() != Leadership::None;
        let (local, others): (Vec<_>, Vec<_>) =
            voters.into_iter().partition(|p| p.node_id == self.node_id);
        let mut responses: FuturesUnordered<_> =
            others.into_iter().map(|p| self.query_has_leader(p.addr)).collect();

        let mut response_count = local.len();
        let mut is_leader_known = has_leader;
        while response_count < quorum && !is_leader_known {
            match responses.next().await {
                Some(Some(has_leader)) => {
                    response_count += 1;
                    is_leader_known = has_leader;
                }
                Some(None) => {}
                None => return false,
            }
        }

        !is_leader_known
    }

    /// Returns `None` if the manager does not respond.
    async fn query_has_leader(&self, addr: String) -> Option<bool> {
        let request = self.peers.call::<calls::HasLeader>(&addr, &());
        let time_limit = HAS_LEADER_TIMEOUT + self.peers.latency().margin();

        match tokio::time::timeout(time_limit, request).await {
            Ok(Ok(has_leader)) => Some(has_leader),
            Ok(Err(error)) => {
                tracing::debug!(
                    error = crate::chain(&error),
                    "could not query whether a manager knows a leader"
                );
                None
            }
            Err(_) => None,
        }
    }
}

impl LeaderLink for LeaderClient {
    fn send(&self, message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>> {
        Box::pin(self.send_to_leader(message))
    }

    fn accepts_connections<'a>(&'a self, addr: &'a str) -> LinkFuture<'a, bool> {
        Box::pin(self.peers.accepts_connections(addr))
    }

    fn is_leaderless(&self) -> LinkFuture<'_, bool> {
        Box::pin(self.has_no_leader())
    }

    fn read_other_histories(&self) -> LinkFuture<'_, Vec<ManagerHistory>> {
        let time_limit = HISTORY_TIMEOUT + self.peers.latency().margin();
        self.others.call_all::<calls::ReadHistory>(&(), time_limit)
    }

    fn clock(&self) -> Option<Timestamp> {
        if self.membership.clock_fault().is_some() { None } else { Some(crate::now()) }
    }

    fn ask_remote_nodes<'a>(
        &'a self,
        relay: &'a QuestionRelay,
    ) -> LinkFuture<'a, Vec<EncodedValue>> {
        let time_limit = relay.time_limit + self.peers.latency().margin();
        let responses = self.others.call_all::<calls::RelayQuestion>(relay, time_limit);
        Box::pin(async { responses.await.into_iter().flat_map(BTreeMap::into_values).collect() })
    }

    fn wait_for_remote_drain<'a>(&'a self, removal: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        // The agents of a failed manager are reconnecting, and cannot receive the change anyway.
        let confirmations =
            self.others.call_all::<calls::ConfirmEndpointsRemoved>(removal, NO_TIME_LIMIT);
        Box::pin(async { drop(confirmations.await) })
    }
}

impl swarm_api::Forwarder for LeaderClient {
    fn forward<'a>(
        &'a self,
        to: &'a RemoteManager,
        request: Request<Body>,
    ) -> swarm_api::ForwardFuture<'a> {
        Box::pin(async move {
            tokio::select! {
                response = self.send_to_manager(to, request) => response,
                () = self.wait_until_deposed(to) => Err(swarm_api::ForwardError {
                    to: to.clone(),
                    reason: "it lost the leadership before it responded".into(),
                    sent: true,
                }),
            }
        })
    }

    fn send_to_manager<'a>(
        &'a self,
        to: &'a RemoteManager,
        mut request: Request<Body>,
    ) -> swarm_api::ForwardFuture<'a> {
        Box::pin(async move {
            let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
            let failed = |reason: String, sent: bool| swarm_api::ForwardError {
                to: to.clone(),
                reason,
                sent,
            };
            let uri = format!("{}{path}", paths::FORWARD_PREFIX)
                .parse()
                .map_err(|e: http::uri::InvalidUri| failed(e.to_string(), false))?;
            *request.uri_mut() = uri;
            *request.version_mut() = http::Version::HTTP_2;
            for hop in [
                http::header::HOST,
                http::header::CONNECTION,
                http::header::TRANSFER_ENCODING,
                http::header::UPGRADE,
            ] {
                request.headers_mut().remove(hop);
            }

            let response = self.peers.send(&to.addr, request).await;
            let response =
                response.map_err(|error| failed(crate::chain(&error), !error.is_unreachable()))?;
            Ok(response.map(Body::new))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::response::IntoResponse;
    use futures_util::future::BoxFuture;
    use http::Response;
    use std::{collections::BTreeMap, sync::Mutex};
    use swarm_raft::{RaftNode, Tuning};
    use swarm_raftlog::Keys;
    use swarm_store::{Peer, call::Msgpack, peer::Transport, testing::LocalLog};

    /// Whether each manager knows a leader. Managers without an entry never respond.
    #[derive(Default)]
    struct FakeManagers(Mutex<BTreeMap<String, bool>>);

    impl Transport for FakeManagers {
        fn send<'a>(
            &'a self,
            addr: &'a str,
            _request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            let configured = self.0.lock().expect("the lock is not poisoned").get(addr).copied();
            Box::pin(async move {
                match configured {
                    Some(has_leader) => Ok(Msgpack(has_leader).into_response()),
                    None => std::future::pending().await,
                }
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn the_cluster_is_leaderless_if_a_quorum_knows_no_leader() {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let others = Arc::new(FakeManagers::default());
        let peers = Arc::new(Peers::with_transport(Arc::clone(&others) as Arc<_>));
        let node = RaftNode::open(dir.path(), &keys, 1, Arc::clone(&peers), &Tuning::default())
            .await
            .expect("opens");
        let (store, log, leadership) = LocalLog::store(swarm_state::State::default());
        let manager = |n: u8| {
            let node_id = NodeId::from_random([n; 16]);
            let addr = format!("{n}:2377");
            Peer {
                node_id,
                raft_id: u64::from(n),
                addr,
                voter: n < 6,
                leader: false,
                reachable: None,
            }
        };
        // The sixth manager is a learner.
        log.set_peers((1..=6).map(manager).collect());
        let leader_client =
            LeaderClient::new(store, peers, manager(1).node_id, Membership::new(node.clone()));
        let is_leaderless = async |responses: &[(u8, bool)]| {
            let configured =
                responses.iter().map(|(n, has_leader)| (manager(*n).addr, *has_leader)).collect();
            *others.0.lock().expect("the lock is not poisoned") = configured;
            leader_client.is_leaderless().await
        };
        assert!(!is_leaderless(&[(2, false), (3, false)]).await, "this manager is the leader");
        leadership.send_replace(Leadership::None);
        assert!(is_leaderless(&[(2, false), (3, false)]).await);
        assert!(!is_leaderless(&[(2, false), (6, false)]).await, "the others may have elected one");
        assert!(!is_leaderless(&[(2, false), (3, true)]).await);
        log.set_peers(vec![manager(1)]);
        assert!(is_leaderless(&[]).await, "there is no other manager");
        node.shutdown().await;
    }
}

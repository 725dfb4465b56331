//! Routes the requests of the API, the dispatcher and the log broker to the leader or to all managers. A request to this manager is a
//! direct call. All others use port 2377.

use crate::{
    api,
    dispatcher::{Dispatcher, LeaderLink, LinkError, LinkFuture},
    logs::NodeNotifier,
    peer::Peers,
    raft::membership::{Membership, MembershipError},
    store::{Leadership, Store},
};
use axum::body::Body;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use http::Request;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use swarm_protocol::{
    DiagnoseRequest, EndpointsRemoved, ErrorCode, LeaderMessage, LeaderResponse, LogSubscription, LogSubscriptionRelay, paths,
};
use swarm_rpc::RpcError;
use swarm_types::{NetworkId, NodeDiagnosis, NodeId, ReadingId, RemoteManager, Timestamp};

/// The time that a former leader has to respond to a forwarded request.
const DEPOSED_GRACE: Duration = Duration::from_millis(300);
/// Callers retry after each of these timeouts.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const IS_LED_TIMEOUT: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub struct LeaderClient {
    store: Store,
    peers: Arc<Peers>,
    node_id: NodeId,
    membership: Membership,
    /// Set after construction, because the dispatcher is created with this client.
    dispatcher: OnceLock<Dispatcher>,
}

impl LeaderClient {
    #[must_use]
    pub fn new(store: Store, peers: Arc<Peers>, node_id: NodeId, membership: Membership) -> Self {
        Self { store, peers, node_id, membership, dispatcher: OnceLock::new() }
    }

    /// Sets the dispatcher that receives the requests to this manager.
    pub fn set_dispatcher(&self, dispatcher: Dispatcher) {
        if self.dispatcher.set(dispatcher).is_err() {
            tracing::error!("the dispatcher was set twice");
        }
    }

    /// Removes a manager from the Raft membership through the leader.
    pub async fn leave_group(&self, node_id: NodeId) -> Result<(), MembershipError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Own { .. } => {
                let now = Timestamp::from_system(std::time::SystemTime::now());
                self.membership.leave(node_id, now).await
            }
            Leadership::Other(leader) => {
                let answer = self.peers.call::<_, ()>(&leader.addr, paths::RAFT_LEAVE, &node_id).await;
                answer.map_err(|error| match error {
                    RpcError::Status { code: Some(ErrorCode::LastManager), .. } => MembershipError::LastManager,
                    RpcError::Status { code: Some(ErrorCode::QuorumLoss), .. } => MembershipError::LosesQuorum,
                    error => MembershipError::Raft(crate::chain(&error)),
                })
            }
            Leadership::None => Err(MembershipError::NotLeader(None)),
        }
    }

    /// Completes [`DEPOSED_GRACE`] after `leader` has lost the leadership. Raft replaces a hung leader long before its connection fails.
    async fn deposed(&self, leader: &RemoteManager) {
        let mut leadership = self.store.leadership();
        let still = |l: &Leadership| matches!(l, Leadership::Other(other) if other.node_id == leader.node_id);
        // An error means that Raft has stopped, so there is no leader either.
        let _ = leadership.wait_for(|l| !still(l)).await;
        tokio::time::sleep(DEPOSED_GRACE).await;
    }

    async fn send_to_leader(&self, message: LeaderMessage) -> Result<LeaderResponse, LinkError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::None => Err(LinkError::NoLeader),
            Leadership::Own { .. } => {
                let dispatcher = self.dispatcher.get().ok_or(LinkError::NoLeader)?;
                Ok(dispatcher.handle_leader_message(self.node_id, message).await)
            }
            Leadership::Other(leader) => {
                let call = self.peers.call::<_, LeaderResponse>(&leader.addr, paths::DISPATCH_LEADER_MESSAGE, &message);
                match tokio::time::timeout(SEND_TIMEOUT, call).await {
                    Ok(Ok(answer)) => Ok(answer),
                    Ok(Err(error)) => Err(LinkError::Failed(crate::chain(&error))),
                    Err(_) => Err(LinkError::Failed(format!("{} did not answer in time", leader.addr))),
                }
            }
        }
    }

    /// Returns whether a quorum of voters knows no leader. Any two quorums overlap, so one of these voters would know an existing leader.
    async fn has_no_leader(&self) -> bool {
        let voters: Vec<_> = self.store.peers().into_iter().filter(|p| p.voter).collect();
        let majority = voters.len() / 2 + 1;
        let is_led = *self.store.leadership().borrow() != Leadership::None;
        let (own, others): (Vec<_>, Vec<_>) = voters.into_iter().partition(|p| p.node_id == self.node_id);
        let mut answers: FuturesUnordered<_> = others.into_iter().map(|p| self.ask_is_led(p.addr)).collect();
        let (mut unled, mut known) = (own.len(), is_led);
        while unled < majority && !known {
            match answers.next().await {
                Some(Some(is_led)) => (unled, known) = (unled + 1, is_led),
                Some(None) => {}
                None => return false,
            }
        }
        !known
    }

    /// Returns `None` if the manager does not respond.
    async fn ask_is_led(&self, addr: String) -> Option<bool> {
        let asked = self.peers.call::<_, bool>(&addr, paths::DISPATCH_HAS_LEADER, &());
        match tokio::time::timeout(IS_LED_TIMEOUT, asked).await {
            Ok(Ok(is_led)) => Some(is_led),
            Ok(Err(error)) => {
                tracing::debug!(error = crate::chain(&error), "a manager does not say whether it knows a leader");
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

    fn clock(&self) -> Option<Timestamp> {
        self.membership.clock_fault().is_none().then(|| Timestamp::from_system(std::time::SystemTime::now()))
    }

    fn wait_for_remote_drain<'a>(&'a self, left: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        let others = self.store.peers().into_iter().filter(|p| p.node_id != self.node_id);
        let asked = others.map(|other| async move {
            if let Err(error) = self.peers.call::<_, ()>(&other.addr, paths::DISPATCH_ENDPOINTS_REMOVED, left).await {
                // The agents of that manager are reconnecting, and cannot receive the change anyway.
                tracing::debug!(manager = %other.node_id, error = crate::chain(&error), "could not ask what the nodes of another manager know");
            }
        });
        let asked: Vec<_> = asked.collect();
        Box::pin(async { drop(futures_util::future::join_all(asked).await) })
    }
}

impl NodeNotifier for LeaderClient {
    fn notify<'a>(&'a self, nodes: &'a [NodeId], reading: ReadingId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (own, others): (Vec<_>, Vec<_>) = self.store.peers().into_iter().partition(|peer| peer.node_id == self.node_id);
            let (Some(own), Some(dispatcher)) = (own.into_iter().next(), self.dispatcher.get()) else { return };
            let call = LogSubscription { reading, manager: RemoteManager { node_id: own.node_id, addr: own.addr } };
            let nodes = dispatcher.request_logs(nodes, &call);
            if nodes.is_empty() {
                return;
            }
            let message = LogSubscriptionRelay { nodes, subscription: call };
            let asked = others.iter().map(|other| async {
                let called = self.peers.call::<_, ()>(&other.addr, paths::DISPATCH_LOGS, &message);
                match tokio::time::timeout(CALL_TIMEOUT, called).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        tracing::debug!(manager = %other.node_id, error = crate::chain(&error), "could not have nodes called")
                    }
                    Err(_) => tracing::debug!(manager = %other.node_id, "was not told in time that its nodes are called"),
                }
            });
            futures_util::future::join_all(asked).await;
        })
    }
}

impl api::Forwarder for LeaderClient {
    fn diagnose(&self, network: Option<NetworkId>) -> api::DiagnosesFuture<'_> {
        Box::pin(async move {
            let asked = DiagnoseRequest { network };
            let others = self.store.peers().into_iter().filter(|p| p.node_id != self.node_id);
            let others = others.map(|other| async move {
                let answer = self.peers.call::<_, Vec<NodeDiagnosis>>(&other.addr, paths::DISPATCH_DIAGNOSE, &asked).await;
                answer.unwrap_or_else(|error| {
                    tracing::debug!(manager = %other.node_id, error = crate::chain(&error), "could not ask what the nodes of another manager hold");
                    Vec::new()
                })
            });
            let own = async {
                match self.dispatcher.get() {
                    Some(dispatcher) => dispatcher.diagnose(asked).await,
                    None => Vec::new(),
                }
            };
            let (own, others) = tokio::join!(own, futures_util::future::join_all(others));
            own.into_iter().chain(others.into_iter().flatten()).collect()
        })
    }

    fn forward<'a>(&'a self, to: &'a RemoteManager, mut request: Request<Body>) -> api::ForwardFuture<'a> {
        Box::pin(async move {
            let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
            let failed = |reason: String, sent: bool| api::ForwardError { to: to.clone(), reason, sent };
            let uri =
                format!("{}{path}", paths::FORWARD_PREFIX).parse().map_err(|e: http::uri::InvalidUri| failed(e.to_string(), false))?;
            *request.uri_mut() = uri;
            *request.version_mut() = http::Version::HTTP_2;
            for hop in [http::header::HOST, http::header::CONNECTION, http::header::TRANSFER_ENCODING, http::header::UPGRADE] {
                request.headers_mut().remove(hop);
            }
            let response = tokio::select! {
                response = self.peers.send(&to.addr, request) => response.map_err(|e| failed(crate::chain(&e), !e.is_unreachable()))?,
                () = self.deposed(to) => return Err(failed("it does not lead any more and did not answer".into(), true)),
            };
            Ok(response.map(Body::new))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        peer::Transport,
        raft::{RaftNode, Tuning},
        server::Msgpack,
        store::{Peer, testing::LocalLog},
    };
    use axum::response::IntoResponse;
    use http::Response;
    use std::{collections::BTreeMap, sync::Mutex};
    use swarm_raftlog::Keys;

    /// Whether each manager knows a leader. Managers without an entry never respond.
    #[derive(Default)]
    struct Others(Mutex<BTreeMap<String, bool>>);

    impl Transport for Others {
        fn send<'a>(&'a self, addr: &'a str, _request: Request<Body>) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            let said = self.0.lock().expect("no test panics while holding it").get(addr).copied();
            Box::pin(async move {
                match said {
                    Some(is_led) => Ok(Msgpack(is_led).into_response()),
                    None => std::future::pending().await,
                }
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn nobody_leads_if_a_majority_says_so_and_none_contradicts() {
        let dir = tempfile::tempdir().expect("a folder");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let others = Arc::new(Others::default());
        let peers = Arc::new(Peers::with_transport(Arc::clone(&others) as Arc<_>));
        let node = RaftNode::open(dir.path(), &keys, 1, Arc::clone(&peers), &Tuning::default()).await.expect("opens");
        let (store, log, leadership) = LocalLog::store(swarm_state::State::default());
        let manager = |n: u8| {
            let (node_id, addr) = (NodeId::from_random([n; 16]), format!("{n}:2377"));
            Peer { node_id, raft_id: u64::from(n), addr, voter: n < 6, leader: false, reachable: None }
        };
        // The sixth manager is a learner.
        log.set_peers((1..=6).map(manager).collect());
        let leader_client = LeaderClient::new(store, peers, manager(1).node_id, Membership::new(node.clone()));
        let is_leaderless = async |answers: &[(u8, bool)]| {
            let said = answers.iter().map(|(n, is_led)| (manager(*n).addr, *is_led)).collect();
            *others.0.lock().expect("no test panics while holding it") = said;
            leader_client.is_leaderless().await
        };
        assert!(!is_leaderless(&[(2, false), (3, false)]).await, "this one leads");
        leadership.send_replace(Leadership::None);
        assert!(is_leaderless(&[(2, false), (3, false)]).await);
        assert!(!is_leaderless(&[(2, false), (6, false)]).await, "the others may have elected one");
        assert!(!is_leaderless(&[(2, false), (3, true)]).await);
        log.set_peers(vec![manager(1)]);
        assert!(is_leaderless(&[]).await, "there is no other manager");
        node.shutdown().await;
    }
}

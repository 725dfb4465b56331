//! A cluster with one manager, for the tests of the relay's users.

use super::{Nodes, OtherManagers};
use axum::body::Body;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use swarm_rpc::RpcError;
use swarm_state::State;
use swarm_store::{
    Peer, Store,
    peer::{Peers, Transport},
    sessions::OwnSessions,
    testing::LocalLog,
};
use swarm_types::NodeId;

/// No node ever connects.
pub struct NoSessions;

impl OwnSessions for NoSessions {}

impl Nodes {
    /// Reaches only these sessions, whichever managers the store lists.
    #[must_use]
    pub fn of_single_manager(store: &Store, sessions: Arc<dyn OwnSessions>) -> Self {
        let (membership, log, _) = LocalLog::store(State::default());
        log.set_peers(vec![manager(1)]);
        let peers = Arc::new(Peers::with_transport(Arc::new(NoNetwork)));

        let others = OtherManagers::new(membership, peers, manager(1).node_id);
        Self { store: store.clone(), sessions, others }
    }
}

pub(super) fn manager(number: u8) -> Peer {
    Peer {
        node_id: NodeId::from_random([number; 16]),
        raft_id: u64::from(number),
        addr: format!("m{number}"),
        voter: true,
        leader: number == 1,
        reachable: None,
    }
}

struct NoNetwork;

impl Transport for NoNetwork {
    fn send<'a>(
        &'a self,
        _: &'a str,
        _: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        unreachable!("there is no other manager")
    }

    fn accepts_connections<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
        unreachable!("there is no other manager")
    }
}

//! Tracks when the last issued certificate expires. A removed node stays on the deny list until then.
//!
//! Any manager renews certificates, and a thousand nodes may renew at once. The state therefore holds a single upper bound,
//! `Cluster::certificates_until`. A manager has the bound raised before it returns a certificate that expires later. The new bound includes
//! a margin, so that the following renewals need no write.

use super::{AdmitError, Authority, signing::no_cluster};
use crate::{
    server::{CallError, Msgpack},
    store::{Leadership, ProposeError, Store},
};
use axum::extract::State as AxumState;
use http::StatusCode;
use std::{sync::Arc, time::SystemTime};
use swarm_pki::NodeIdentity;
use swarm_protocol::{NO_LEADER, paths};
use swarm_state::{Batch, Change, Cluster, Object, State};
use swarm_types::{Actor, Timestamp};

/// The renewal fails after this many conflicts with other cluster updates.
const ATTEMPTS_MAX: usize = 10;
/// The margin is the certificate's lifetime divided by this.
const MARGIN_DIVISOR: u32 = 4;

/// Raises the bound for a follower that is about to return a certificate that expires at `until`.
///
/// # Errors
/// 421 when this manager is not the leader; 503 when the bound cannot be stored.
pub async fn record_expiry(
    AxumState(authority): AxumState<Authority>,
    Msgpack(until): Msgpack<Timestamp>,
) -> Result<Msgpack<()>, CallError> {
    commit_expiry_bound(&authority.store, until).await.map(Msgpack)
}

/// Reads the expiry from the certificate, because an external CA chooses its own validity period.
pub(super) fn expiry_of(certificate: &str, state: &State, now: Timestamp) -> Timestamp {
    let end = NodeIdentity::from_pem(certificate).map(|identity| Timestamp::from_system(identity.not_after));
    end.unwrap_or_else(|_| now.after(super::validity(state)))
}

impl Authority {
    /// Has the leader raise the bound to at least `until`.
    pub(super) async fn extend_expiry_bound(&self, until: Timestamp) -> Result<(), CallError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Local { .. } => commit_expiry_bound(&self.store, until).await,
            Leadership::Other(leader) => {
                let result = self.peers.call::<_, ()>(&leader.addr, paths::CA_RECORD_EXPIRY, &until).await;
                result.map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error)))
            }
            Leadership::None => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, NO_LEADER)),
        }
    }
}

async fn commit_expiry_bound(store: &Store, until: Timestamp) -> Result<(), CallError> {
    let now = Timestamp::from_system(SystemTime::now());
    for _ in 0..ATTEMPTS_MAX {
        let state = store.state();
        let cluster = state.cluster().ok_or_else(no_cluster)?;
        if until <= cluster.certificates_until {
            return Ok(());
        }
        let updated = Cluster { certificates_until: until.after(until.since(now) / MARGIN_DIVISOR), ..(**cluster).clone() };
        let changes = vec![Change::update(Object::Cluster(Arc::new(updated)))];
        match store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await {
            Ok(_) => return Ok(()),
            Err(ProposeError::Conflict(conflict)) => {
                tracing::debug!(%conflict, "raising the certificate expiry bound conflicted; retrying")
            }
            Err(error) => return Err(AdmitError::Record(error).into()),
        }
    }
    Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, "could not record the certificate expiry because of conflicting cluster updates"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ca::{renew, rotation::tests as fixtures, sign},
        peer::{Peers, Transport},
        store::testing::LocalLog,
    };
    use axum::{Extension, Json, Router, body::Body, routing::post};
    use futures_util::future::BoxFuture;
    use http::{Request, Response};
    use std::time::Duration;
    use swarm_pki::{NodeKey, Peer};
    use swarm_planner::remove_node;
    use swarm_protocol::RenewRequest;
    use swarm_rpc::RpcError;
    use swarm_types::{NodeId, RemoteManager, Role};
    use tower::ServiceExt as _;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// An in-process transport to the leader.
    struct LeaderTransport(Router);

    impl Transport for LeaderTransport {
        fn send<'a>(&'a self, _: &'a str, request: Request<Body>) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            Box::pin(async { Ok(self.0.clone().oneshot(request).await.unwrap_or_else(|never| match never {})) })
        }

        fn accepts_connections<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_removed_node_is_refused_until_its_renewed_certificate_has_ended() {
        let ca = fixtures::root();
        let (store, _log, leadership) = LocalLog::store(fixtures::state(&fixtures::cluster(&ca), &["", ""]));
        let leading = Authority {
            raft_id: 1,
            store: store.clone(),
            peers: Arc::new(Peers::with_transport(Arc::new(LeaderTransport(Router::new())))),
        };
        let leader = Router::new().route(paths::CA_RECORD_EXPIRY, post(record_expiry)).with_state(leading);
        let authority =
            Authority { raft_id: 2, store: store.clone(), peers: Arc::new(Peers::with_transport(Arc::new(LeaderTransport(leader)))) };
        let [first, second] = [0, 1].map(|n| NodeId::from_random([n; 16]));
        leadership.send_replace(Leadership::Other(RemoteManager { node_id: second, addr: "10.0.0.1:2377".into() }));

        let now = SystemTime::now();
        let request_certificate = async |node: NodeId| {
            let csr = NodeKey::generate().expect("a key").csr_pem().expect("a request");
            let current = sign(&store.state(), &csr, node, Role::Worker, now).expect("signs");
            let peer = Peer::from(NodeIdentity::from_pem(&current).expect("a certificate"));
            renew(AxumState(authority.clone()), Extension(peer), Json(RenewRequest { csr })).await
        };
        let renewed = request_certificate(first).await.expect("renews").0.certificate;
        let written = store.state().applied();
        drop(request_certificate(second).await.expect("renews"));
        assert_eq!(store.state().applied(), written, "the margin covers the next renewal");

        // Simulate that the node's first certificate has expired.
        let mut node = (**store.state().node(first).expect("exists")).clone();
        node.certificate_until = Timestamp::from_system(now);
        let changes = vec![Change::update(Object::Node(Arc::new(node)))];
        store.propose(Batch { by: Actor::Planner, guards: vec![], changes }).await.expect("is stored");
        let changes = remove_node(&store.state(), first, Timestamp::from_system(now));
        store.propose(Batch { by: Actor::Planner, guards: vec![], changes }).await.expect("is stored");
        let end = NodeIdentity::from_pem(&renewed).expect("a certificate").not_after;
        let state = store.state();
        let refused_until = state.cluster().expect("exists").removed_nodes[&first];
        assert!(refused_until > Timestamp::from_system(end + DAY), "{refused_until} is too early");
        assert_eq!(request_certificate(first).await.expect_err("is removed").status, StatusCode::FORBIDDEN);
    }
}

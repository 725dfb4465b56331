//! Records each renewed certificate in the state, before the node receives it.
//!
//! The node's object gets the digest of the new key. `Cluster::certificates_until` bounds the
//! expiry of all certificates, and a removed node stays on the deny list until then. The bound
//! includes a margin, so that a thousand concurrent renewals do not conflict over it.

use super::{
    AdmitError, Authority,
    signing::{no_cluster, require_node},
};
use axum::extract::State as AxumState;
use http::StatusCode;
use std::sync::Arc;
use swarm_pki::NodeIdentity;
use swarm_protocol::{CertificateRecord, NO_LEADER, calls};
use swarm_state::{Batch, Change, Cluster, Node, Object, State};
use swarm_store::{
    Leadership, ProposeError, Store, Update,
    call::{CallError, Msgpack},
};
use swarm_types::{Actor, Timestamp};

/// The margin is the certificate's lifetime divided by this.
const MARGIN_DIVISOR: u32 = 4;

/// Stores the record of a certificate that a follower is about to return.
///
/// # Errors
/// 403 for a removed node; 421 when this manager is not the leader; 503 when the record cannot be
/// stored.
pub async fn record(
    AxumState(authority): AxumState<Authority>,
    Msgpack(record): Msgpack<CertificateRecord>,
) -> Result<Msgpack<()>, CallError> {
    commit_record(&authority.store, &record).await.map(Msgpack)
}

/// Reads the expiry from the certificate, because an external CA chooses its own validity period.
pub(super) fn expiry_of(certificate: &str, state: &State, now: Timestamp) -> Timestamp {
    let end = NodeIdentity::from_pem(certificate)
        .map(|identity| Timestamp::from_system(identity.not_after));
    end.unwrap_or_else(|_| now.after(super::validity(state)))
}

impl Authority {
    /// Has the leader store the record. Fails if the node was removed meanwhile.
    pub(super) async fn record_certificate(
        &self,
        record: &CertificateRecord,
    ) -> Result<(), CallError> {
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Local { .. } => commit_record(&self.store, record).await,
            Leadership::Other(leader) => {
                let result =
                    self.peers.call::<calls::RecordCertificate>(&leader.addr, record).await;
                result.map_err(|error| {
                    CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error))
                })
            }
            Leadership::None => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, NO_LEADER)),
        }
    }
}

async fn commit_record(store: &Store, record: &CertificateRecord) -> Result<(), CallError> {
    let now = crate::now();
    let update = store.update(|state| match plan_record(state, record, now) {
        Ok(batch) => Ok(Update::Commit(batch, Ok(()))),
        Err(refusal) => Ok::<_, ProposeError>(Update::Done(Err(refusal))),
    });
    update.await.map_err(AdmitError::Record)?
}

fn plan_record(
    state: &State,
    record: &CertificateRecord,
    now: Timestamp,
) -> Result<Batch, CallError> {
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let node = Node {
        key_digest: Some(record.key_digest.clone()),
        ..Node::clone(require_node(state, record.node_id.as_str())?)
    };

    let mut changes = vec![Change::update(Object::Node(Arc::new(node)))];
    if record.until > cluster.certificates_until {
        let certificates_until = record.until.after(record.until.since(now) / MARGIN_DIVISOR);
        let updated = Cluster { certificates_until, ..(**cluster).clone() };
        changes.push(Change::update(Object::Cluster(Arc::new(updated))));
    }
    Ok(Batch { by: Actor::Operator, guards: vec![], changes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::{renew, rotation::tests as fixtures, sign};
    use axum::{Extension, Json, Router, body::Body, routing::post};
    use futures_util::future::BoxFuture;
    use http::{Request, Response};
    use std::time::Duration;
    use std::time::SystemTime;
    use swarm_pki::{NodeKey, Peer};
    use swarm_planner::commands::remove_node;
    use swarm_protocol::Call as _;
    use swarm_protocol::RenewRequest;
    use swarm_rpc::RpcError;
    use swarm_store::{
        peer::{Peers, Transport},
        testing::LocalLog,
    };
    use swarm_types::{NodeId, RemoteManager, Role};
    use tower::ServiceExt as _;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// An in-process transport to the leader.
    struct LeaderTransport(Router);

    impl Transport for LeaderTransport {
        fn send<'a>(
            &'a self,
            _: &'a str,
            request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            Box::pin(async {
                Ok(self.0.clone().oneshot(request).await.unwrap_or_else(|never| match never {}))
            })
        }

        fn accepts_connections<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_removed_node_is_refused_until_its_renewed_certificate_has_ended() {
        let ca = fixtures::root();
        let (store, _log, leadership) =
            LocalLog::store(fixtures::state(&fixtures::cluster(&ca), &["", ""]));
        let with_leader =
            |leader| Arc::new(Peers::with_transport(Arc::new(LeaderTransport(leader))));
        let leading = Authority::new(store.clone(), with_leader(Router::new()), 1);
        let leader =
            Router::new().route(calls::RecordCertificate::PATH, post(record)).with_state(leading);
        let authority = Authority::new(store.clone(), with_leader(leader), 2);
        let [first, second] = [0, 1].map(|n| NodeId::from_random([n; 16]));
        leadership.send_replace(Leadership::Other(RemoteManager {
            node_id: second,
            addr: "10.0.0.1:2377".into(),
        }));

        let now = SystemTime::now();
        let request_certificate = async |node: NodeId| {
            let csr = NodeKey::generate().expect("a key").csr_pem().expect("a request");
            let current = sign(&store.state(), &csr, node, Role::Worker, now).expect("signs");
            let peer = Peer::from(NodeIdentity::from_pem(&current).expect("a certificate"));
            renew(AxumState(authority.clone()), Extension(peer), Json(RenewRequest { csr })).await
        };
        let renewed = request_certificate(first).await.expect("renews").0.certificate;
        let cluster_version = || store.state().cluster().expect("exists").api.version;
        let written = cluster_version();
        drop(request_certificate(second).await.expect("renews"));
        assert_eq!(cluster_version(), written, "the margin covers the next renewal");

        // Simulate that the node's first certificate has expired.
        let mut node = (**store.state().node(first).expect("exists")).clone();
        node.certificate_until = Timestamp::from_system(now);
        let changes = vec![Change::update(Object::Node(Arc::new(node)))];
        store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes })
            .await
            .expect("is stored");
        let changes = remove_node(&store.state(), first, Timestamp::from_system(now));
        store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes })
            .await
            .expect("is stored");
        let end = NodeIdentity::from_pem(&renewed).expect("a certificate").not_after;
        let state = store.state();
        let refused_until = state.cluster().expect("exists").removed_nodes[&first];
        assert!(refused_until > Timestamp::from_system(end + DAY), "{refused_until} is too early");
        assert_eq!(
            request_certificate(first).await.expect_err("is removed").status,
            StatusCode::FORBIDDEN
        );
    }
}

//! Tests certificate renewal against a fake cluster.

use crate::identity::renewal::{Renewal, RenewalRequest, RenewalState};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_agent_peers::{cluster::FakeCluster, until};
use swarm_pki::{CertStore, Credentials, LiveIdentity, NodeKey, NodeSubject, Role};
use swarm_protocol::{Call as _, ErrorCode, calls};
use swarm_types::NodeId;
use tokio::sync::watch;

const DAY: Duration = Duration::from_secs(86_400);

struct Fixture {
    _dir: tempfile::TempDir,
    certificates: CertStore,
    identity: Arc<LiveIdentity>,
    renewal_request_tx: watch::Sender<RenewalRequest>,
    state: watch::Receiver<RenewalState>,
    renewal: tokio::task::JoinHandle<()>,
}

impl Fixture {
    /// Starts the renewal loop of a worker whose certificate has this age.
    fn new(cluster: &FakeCluster, age: Duration) -> Self {
        Self::of(cluster, Role::Worker, age)
    }

    fn of(cluster: &FakeCluster, role: Role, age: Duration) -> Self {
        Self::issued(cluster, role, SystemTime::now() - age)
    }

    fn issued(cluster: &FakeCluster, role: Role, at: SystemTime) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let certificates = CertStore::new(dir.path());
        let key = NodeKey::generate().expect("a key");
        let node = node();
        let subject = NodeSubject {
            node_id: node.as_str(),
            role,
            cluster_id: cluster.shared.cluster_id.as_str(),
            issued_from: None,
        };
        let csr = key.csr_pem().expect("a request");
        let chain = cluster.shared.ca.sign_csr(&csr, subject, 90 * DAY, at).expect("signs");
        let credentials = Credentials::new(&chain, key).expect("credentials");
        certificates.save_roots(cluster.shared.ca.roots()).expect("saves");
        certificates.save(&credentials).expect("saves");
        let identity = Arc::new(LiveIdentity::new(credentials));
        let renewal_request_tx = watch::channel(RenewalRequest::default()).0;
        let (state, seen) = watch::channel(RenewalState::default());
        let renewal = Renewal {
            certificates: certificates.clone(),
            identity: Arc::clone(&identity),
            roots: Arc::new(watch::channel(cluster.shared.ca.roots().clone()).0),
            managers: watch::channel(vec![cluster.remote()]).1,
            history_rx: watch::Sender::default().subscribe(),
            local_manager_socket: dir.path().join("manager.sock"),
            manager_dir: crate::identity::manager_dir::ManagerDir::new(dir.path()),
            request_rx: renewal_request_tx.subscribe(),
            state: Arc::new(state),
        };
        if role == Role::Manager {
            local_manager_socket(cluster, &renewal.local_manager_socket);
        }
        let renewal = tokio::spawn(renewal.run());
        Self { _dir: dir, certificates, identity, renewal_request_tx, state: seen, renewal }
    }

    async fn until_state(&self, what: &str, is_it: impl Fn(&RenewalState) -> bool) {
        until(what, || is_it(&self.state.borrow())).await;
    }
}

/// Serves a local manager that issues certificates on its private socket.
fn local_manager_socket(cluster: &FakeCluster, socket: &Path) {
    let shared = Arc::clone(&cluster.shared);
    let service = service_fn(move |request: Request<Incoming>| {
        let shared = Arc::clone(&shared);
        async move {
            assert_eq!(request.uri().path(), calls::RenewOwnCertificate::PATH);
            let body = request.collect().await.expect("a body").to_bytes();
            let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
            let node = node();
            let subject = NodeSubject {
                node_id: node.as_str(),
                role: Role::Manager,
                cluster_id: shared.cluster_id.as_str(),
                issued_from: None,
            };
            let chain = shared.ca.sign_csr(
                body["csr"].as_str().expect("a request"),
                subject,
                90 * DAY,
                SystemTime::now(),
            );
            let renewed = serde_json::json!({
                "role": "manager", "certificate": chain.expect("signs"), "root_ca": shared.ca.cert_pem(),
            });
            Ok::<_, std::convert::Infallible>(Response::new(Full::<Bytes>::from(
                renewed.to_string(),
            )))
        }
    });
    let listener = tokio::net::UnixListener::bind(socket).expect("binds");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            drop(
                http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()).await,
            );
        }
    });
}

fn node() -> NodeId {
    NodeId::from_random([1; 16])
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

#[tokio::test]
async fn an_old_certificate_is_replaced_on_disk_and_in_use() {
    let cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, 80 * DAY);
    let old = fixture.identity.current().chain_pem().to_owned();
    fixture
        .until_state("a renewal", |state| matches!(state, RenewalState::Renewed { count: 1, .. }))
        .await;
    let new = fixture.identity.current().chain_pem().to_owned();
    assert_ne!(old, new);
    let stored = fixture.certificates.load().expect("loads").expect("is there");
    assert_eq!(stored.credentials.chain_pem(), new);
    assert_eq!(
        cluster.requests(),
        [format!("POST /ca/renew by worker {}", NodeId::from_random([1; 16]))]
    );
}

#[tokio::test]
async fn a_fresh_certificate_is_left_alone_until_the_role_changes() {
    let cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, DAY);
    fixture.renewal_request_tx.send_replace(RenewalRequest {
        role: Some(swarm_types::Role::Worker),
        ..RenewalRequest::default()
    });
    // The cluster issues the old role at first. The node retries until it receives the new one.
    fixture.renewal_request_tx.send_replace(RenewalRequest {
        role: Some(swarm_types::Role::Manager),
        ..RenewalRequest::default()
    });
    fixture
        .until_state("the first renewal", |state| {
            matches!(state, RenewalState::Renewed { count: 1, .. })
        })
        .await;
    *cluster.shared.renew_as.lock().expect("not poisoned") = Role::Manager;
    let manager = swarm_types::Role::Manager;
    fixture
        .until_state(
            "the new role",
            |state| matches!(state, RenewalState::Renewed { role, .. } if *role == manager),
        )
        .await;
    assert_eq!(fixture.identity.current().identity().role, Role::Manager);
    let count = cluster.requests().len();
    fixture.renewal_request_tx.send_modify(|request| request.forced += 1);
    until("a forced renewal", || cluster.requests().len() == count + 1).await;
}

#[tokio::test]
async fn a_renewal_that_is_forced_before_the_loop_runs_is_done() {
    let cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, DAY);
    // The loop has not run yet, because this thread has not yielded since the spawn.
    fixture.renewal_request_tx.send_modify(|request| request.forced += 1);
    fixture
        .until_state("a renewal", |state| matches!(state, RenewalState::Renewed { count: 1, .. }))
        .await;
}

#[tokio::test]
async fn a_manager_renews_an_expired_certificate_locally() {
    let cluster = FakeCluster::start().await;
    let fixture = Fixture::of(&cluster, Role::Manager, 100 * DAY);
    let old = fixture.identity.current();
    fixture
        .until_state("a renewal, and then a new key", |state| {
            matches!(state, RenewalState::Renewed { count: 2, .. })
        })
        .await;
    assert_ne!(fixture.identity.current().key().public_key(), old.key().public_key());
    assert!(fixture.identity.current().identity().not_after > SystemTime::now() + 80 * DAY);
}

/// By this host's clock, each new certificate is already due for renewal.
#[tokio::test]
async fn a_host_whose_clock_is_ahead_renews_once_and_says_so() {
    let cluster = FakeCluster::start().await;
    *cluster.shared.behind.lock().expect("not poisoned") = 80 * DAY;
    let fixture = Fixture::new(&cluster, 80 * DAY);
    let is_reported = |state: &RenewalState| {
        state.clock_fault().is_some_and(|fault| fault.to_string().ends_with(": set the clock"))
    };
    fixture.until_state("a renewal and the fault", is_reported).await;
    // A second renewal because of age would precede this forced one.
    fixture.renewal_request_tx.send_modify(|request| request.forced += 1);
    fixture
        .until_state("a forced renewal", |state| {
            matches!(state, RenewalState::Renewed { count: 2, .. })
        })
        .await;
    assert_eq!(cluster.requests().len(), 2);
}

#[tokio::test]
async fn expiry_and_removal_are_reported() {
    let cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, 100 * DAY);
    fixture
        .until_state("the end of the certificate", |state| {
            matches!(state, RenewalState::Failing { is_expired: true, .. })
        })
        .await;
    let text =
        "rpc error: code = NotFound desc = node x not found when attempting to renew certificate";
    *cluster.shared.refusal.lock().expect("not poisoned") =
        Some((StatusCode::FORBIDDEN, text.into(), Some(ErrorCode::NodeRemoved)));
    let fixture = Fixture::new(&cluster, 80 * DAY);
    fixture.until_state("the removal", |state| *state == RenewalState::Removed(text.into())).await;
}

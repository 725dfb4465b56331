//! A fake cluster of one manager, with real certificates, tokens, TLS and frames but no replicated
//! state.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use swarm_pki::{Credentials, JoinToken, LiveIdentity, NodeKey, NodeSubject, Peer, Role, RootCa};
use swarm_protocol::{
    Call as _, ErrorCode, FrameDecoder, FromAgent, FromManager, Generation, NodeConfig, calls,
    encode, headers, paths,
};
use swarm_types::{ClusterId, NodeId, RemoteManager, SessionId, TaskDefaults, Timestamp};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

type Body = UnsyncBoxBody<Bytes, Infallible>;

pub const VALIDITY: Duration = Duration::from_secs(90 * 86_400);

pub struct FakeCluster {
    pub addr: SocketAddr,
    pub shared: Arc<ServerState>,
    sessions: mpsc::UnboundedReceiver<SessionPeer>,
    stop: CancellationToken,
}

pub struct ServerState {
    pub ca: RootCa,
    pub cluster_id: ClusterId,
    pub manager_id: NodeId,
    pub worker_token: JoinToken,
    pub manager_token: JoinToken,
    pub renew_as: Mutex<Role>,
    /// If set, certificate and session requests fail with this error.
    pub refusal: Mutex<Option<(StatusCode, String, Option<ErrorCode>)>>,
    /// How far the manager's clock is behind that of this host.
    pub behind: Mutex<Duration>,
    /// Whether the manager is older than the oldest peer.
    pub is_outdated: Mutex<bool>,
    requests: Mutex<Vec<String>>,
    new_sessions: mpsc::UnboundedSender<SessionPeer>,
}

/// The manager's end of a session.
pub struct SessionPeer {
    pub messages_rx: mpsc::UnboundedReceiver<FromAgent>,
    outgoing: mpsc::Sender<Result<Frame<Bytes>, Infallible>>,
}

impl SessionPeer {
    pub async fn send(&self, message: &FromManager) {
        let frame = encode(message).expect("encodes");
        drop(self.outgoing.send(Ok(Frame::data(frame))).await);
    }

    pub async fn receive(&mut self) -> FromAgent {
        super::with_timeout("a message of the agent", self.messages_rx.recv())
            .await
            .expect("the session is open")
    }

    pub async fn welcome(&mut self) {
        self.welcome_with_clock(None).await;
    }

    pub async fn welcome_with_clock(&mut self, clock: Option<Timestamp>) {
        let hello = self.receive().await;
        assert!(matches!(hello, FromAgent::Hello(_)), "{hello:?}");
        let session_id = SessionId::from_random([5; 16]);
        self.send(&FromManager::Welcome { session_id, heartbeat_period: 1_000_000_000, clock })
            .await;
    }
}

pub fn random() -> [u8; 16] {
    swarm_pki::random_bytes().expect("randomness")
}

impl FakeCluster {
    /// Serves on a free port of the loopback until dropped.
    pub async fn start() -> Self {
        let ca = RootCa::create(SystemTime::now()).expect("a root");
        let manager_id = NodeId::from_random(random());
        Self::with(ca, ClusterId::from_random(random()), manager_id, "127.0.0.1:0").await
    }

    pub async fn with(ca: RootCa, cluster_id: ClusterId, manager_id: NodeId, listen: &str) -> Self {
        let digest = ca.roots().digest();
        let (new_sessions, sessions) = mpsc::unbounded_channel();
        let shared = Arc::new(ServerState {
            cluster_id,
            manager_id,
            is_outdated: Mutex::new(false),
            worker_token: JoinToken::generate(digest).expect("randomness"),
            manager_token: JoinToken::generate(digest).expect("randomness"),
            renew_as: Mutex::new(Role::Worker),
            refusal: Mutex::new(None),
            behind: Mutex::default(),
            requests: Mutex::default(),
            new_sessions,
            ca,
        });
        let key = NodeKey::generate().expect("a key");
        let chain = shared.sign(&key.csr_pem().expect("a request"), manager_id, Role::Manager);
        let identity = LiveIdentity::new(Credentials::new(&chain, key).expect("credentials"));
        let config = swarm_pki::server_config(Arc::new(identity), shared.ca.roots());
        let listener = TcpListener::bind(listen).await.expect("binds");
        let addr = listener.local_addr().expect("is bound");
        let stop = CancellationToken::new();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        tokio::spawn(stop.clone().run_until_cancelled_owned(accept(
            listener,
            acceptor,
            Arc::clone(&shared),
            addr,
            stop.clone(),
        )));
        Self { addr, shared, sessions, stop }
    }

    pub fn requests(&self) -> Vec<String> {
        self.shared.requests()
    }

    /// Waits for the next session that an agent opens.
    pub async fn session(&mut self) -> SessionPeer {
        super::with_timeout("a session", self.sessions.recv()).await.expect("the cluster runs")
    }

    /// As [`FakeCluster::session`], for tests that expect none.
    pub async fn session_or_never(&mut self) -> Option<SessionPeer> {
        self.sessions.recv().await
    }

    pub fn remote(&self) -> RemoteManager {
        RemoteManager { node_id: self.shared.manager_id, addr: self.addr.to_string() }
    }

    pub async fn accept_all_sessions(mut self, role: swarm_types::Role) {
        while let Some(mut peer) = self.sessions.recv().await {
            let node_config = self.node_config(1, role);
            tokio::spawn(async move {
                peer.welcome().await;
                peer.send(&FromManager::Node(node_config)).await;
                while let Some(message) = peer.messages_rx.recv().await {
                    if let FromAgent::Statuses { seq, .. } = message {
                        peer.send(&FromManager::StatusesAcked { seq }).await;
                    }
                }
            });
        }
    }

    pub fn node_config(&self, generation: u64, role: swarm_types::Role) -> NodeConfig {
        NodeConfig {
            generation: Generation::of(generation),
            role,
            managers: vec![self.remote()],
            fallback_addrs: vec![],
            root_ca: self.shared.ca.cert_pem().to_owned(),
            issuer: String::new(),
            task_defaults: TaskDefaults::default(),
        }
    }
}

impl Drop for FakeCluster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn accept(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    shared: Arc<ServerState>,
    addr: SocketAddr,
    stop: CancellationToken,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        let shared = Arc::clone(&shared);
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            let Ok(tls) = acceptor.accept(stream).await else {
                return;
            };
            let chain = tls.get_ref().1.peer_certificates().map(<[_]>::to_vec);
            let peer = Peer::from_chain(chain.as_deref()).expect("a node's certificate or none");
            let service = service_fn(move |request| {
                let shared = Arc::clone(&shared);
                let peer = peer.clone();
                async move { Ok::<_, Infallible>(shared.handle(request, &peer, addr).await) }
            });
            drop(
                http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(tls), service)
                    .await,
            );
        }));
    }
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = status;
    response
}

impl ServerState {
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("not poisoned").clone()
    }

    fn sign(&self, csr: &str, node: NodeId, role: Role) -> String {
        let subject = NodeSubject {
            node_id: node.as_str(),
            role,
            cluster_id: self.cluster_id.as_str(),
            issued_from: None,
        };
        let behind = *self.behind.lock().expect("not poisoned");
        self.ca.sign_csr(csr, subject, VALIDITY, SystemTime::now() - behind).expect("signs")
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
        addr: SocketAddr,
    ) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let caller = peer.identity().map_or("anonymous".to_owned(), |identity| {
            format!("{} {}", identity.role, identity.node_id)
        });
        self.requests
            .lock()
            .expect("not poisoned")
            .push(format!("{} {path} by {caller}", request.method()));
        match path.as_str() {
            calls::GetRootCertificates::PATH => {
                reply(StatusCode::OK, self.ca.cert_pem().to_owned())
            }
            calls::IssueCertificate::PATH => self.issue(request, addr).await,
            calls::CheckHistory::PATH if !*self.is_outdated.lock().expect("not poisoned") => {
                reply(StatusCode::OK, swarm_types::msgpack::to_vec(&()).expect("encodes"))
            }
            calls::RenewCertificate::PATH => self.renew(request, peer).await,
            calls::RenewExpiredCertificate::PATH => {
                reply(StatusCode::FORBIDDEN, r#"{"message":"the window is closed"}"#)
            }
            paths::SESSION => self.session(request),
            calls::LeaveCluster::PATH => reply(StatusCode::OK, ""),
            _ => reply(StatusCode::NOT_FOUND, r#"{"message":"no such route"}"#),
        }
    }

    fn refused(&self) -> Option<Response<Body>> {
        let (status, message, code) = self.refusal.lock().expect("not poisoned").clone()?;
        let mut response = reply(status, serde_json::json!({ "message": message }).to_string());
        if let Some(code) = code {
            response
                .headers_mut()
                .insert(headers::ERROR_CODE, http::HeaderValue::from_static(code.as_str()));
        }
        Some(response)
    }

    async fn issue(&self, request: Request<Incoming>, addr: SocketAddr) -> Response<Body> {
        if let Some(refusal) = self.refused() {
            return refusal;
        }
        let body = request.collect().await.expect("a body").to_bytes();
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        let token: JoinToken = body["token"].as_str().expect("a token").parse().expect("a token");
        let role = match () {
            () if token.matches(&self.worker_token) => Role::Worker,
            () if token.matches(&self.manager_token) => Role::Manager,
            () => {
                let text = "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster";
                return reply(
                    StatusCode::BAD_REQUEST,
                    serde_json::json!({ "message": text }).to_string(),
                );
            }
        };
        let node_id = NodeId::from_random(random());
        let certificate = self.sign(body["csr"].as_str().expect("a request"), node_id, role);
        let response = serde_json::json!({
            "node_id": node_id, "cluster_id": self.cluster_id, "role": role.to_string(), "certificate": certificate,
            "root_ca": self.ca.cert_pem(), "managers": [{"NodeID": self.manager_id, "Addr": addr.to_string()}],
        });
        reply(StatusCode::OK, response.to_string())
    }

    async fn renew(&self, request: Request<Incoming>, peer: &Peer) -> Response<Body> {
        if let Some(refusal) = self.refused() {
            return refusal;
        }
        let Some(identity) = peer.identity() else {
            return reply(StatusCode::FORBIDDEN, "");
        };
        let body = request.collect().await.expect("a body").to_bytes();
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        let role = *self.renew_as.lock().expect("not poisoned");
        let node_id = NodeId::parse(&identity.node_id).expect("an id");
        let certificate = self.sign(body["csr"].as_str().expect("a request"), node_id, role);
        let response = serde_json::json!({
            "role": role.to_string(), "certificate": certificate, "root_ca": self.ca.cert_pem(),
        });
        reply(StatusCode::OK, response.to_string())
    }

    fn session(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(refusal) = self.refused() {
            return refusal;
        }
        let (outgoing, queue) = mpsc::channel(16);
        let (messages_tx, messages_rx) = mpsc::unbounded_channel();
        let mut body = request.into_body();
        tokio::spawn(async move {
            let mut decoder = FrameDecoder::default();
            while let Some(Ok(frame)) = body.frame().await {
                decoder.extend(frame.data_ref().map_or(&[], |data| &data[..]));
                while let Some(message) = decoder.next_value().expect("frames") {
                    drop(messages_tx.send(message));
                }
            }
        });
        drop(self.new_sessions.send(SessionPeer { messages_rx, outgoing }));
        Response::new(StreamBody::new(ReceiverStream::new(queue)).boxed_unsync())
    }
}

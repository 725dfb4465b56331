//! Runs a gateway between a fake node, a fake dockerd and fake managers.

use crate::{Gateway, NodeServices, Socket, listener::Listener};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};
use swarm_agent_peers::{engine::FakeDockerd, raw::call};
use swarm_backend::Endpoint;
use swarm_engine::Engine;
use swarm_host::membership::{
    InitError, JoinError, LeaveError, Membership, MembershipFuture, NodeView, UnlockError,
};
use swarm_protocol::{ManagerStatus, headers};
use swarm_types::{InitRequest, JoinRequest, NodeId};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

#[derive(Default)]
pub(crate) struct FakeNode {
    pub(crate) view: Mutex<NodeView>,
    pub(crate) status: Mutex<Option<ManagerStatus>>,
    pub(crate) calls: Mutex<Vec<String>>,
}

impl FakeNode {
    pub(crate) fn set(&self, view: NodeView) {
        *self.view.lock().expect("not poisoned") = view;
    }

    pub(crate) fn record_call(&self, call: String) {
        self.calls.lock().expect("not poisoned").push(call);
    }
}

impl Membership for FakeNode {
    fn view(&self) -> NodeView {
        self.view.lock().expect("not poisoned").clone()
    }
    fn manager_status(&self) -> MembershipFuture<'_, Option<ManagerStatus>> {
        let status = self.status.lock().expect("not poisoned").clone();
        Box::pin(async { status })
    }
    fn init(
        &self,
        request: InitRequest,
        _backup: Option<Vec<u8>>,
    ) -> MembershipFuture<'_, Result<NodeId, InitError>> {
        self.record_call(format!("init {}", request.listen_addr));
        Box::pin(async { Ok(NodeId::from_random([1; 16])) })
    }
    fn reconnect(&self, _request: JoinRequest) -> MembershipFuture<'_, Result<(), InitError>> {
        Box::pin(async { Err(InitError::NoSwarm) })
    }

    fn join(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), JoinError>> {
        self.record_call(format!("join {}", request.remote_addrs.join(",")));
        Box::pin(async { Err(JoinError::Timeout) })
    }
    fn unlock(&self, key: String) -> MembershipFuture<'_, Result<(), UnlockError>> {
        self.record_call(format!("unlock {key}"));
        Box::pin(async { Ok(()) })
    }
    fn leave(&self, force: bool) -> MembershipFuture<'_, Result<(), LeaveError>> {
        self.record_call(format!("leave {force}"));
        Box::pin(async { Err(LeaveError::NoSwarm) })
    }
}

pub(crate) struct Fixture {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) socket: PathBuf,
    pub(crate) node: Arc<FakeNode>,
    pub(crate) engine: Engine,
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) stop: CancellationToken,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        Self::with_services(|_, _| NodeServices::default()).await
    }

    /// `services` receives the engine and the directory of the test.
    pub(crate) async fn with_services(
        services: impl FnOnce(&Engine, &Path) -> NodeServices,
    ) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("swarm.sock");
        let node = Arc::new(FakeNode::default());
        let engine = Engine::new(Endpoint::Unix(dir.path().join("docker.sock")));
        let gateway = Gateway::new(
            &engine,
            Arc::clone(&node) as Arc<dyn Membership>,
            dir.path().join("manager.sock"),
            services(&engine, dir.path()),
        );
        let listener = Listener::bind(&Endpoint::Unix(socket.clone()), None).await.expect("binds");
        let stop = CancellationToken::new();
        tokio::spawn(gateway.clone().serve(listener, Socket::Host, stop.clone()));
        Self { dir, socket, node, engine, gateway, stop }
    }

    pub(crate) fn start_engine(
        &self,
        version: &'static str,
        api: &'static str,
        min_api: &'static str,
    ) -> FakeDockerd {
        FakeDockerd::start(&self.dir.path().join("docker.sock"), version, api, min_api)
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        let (head, body) = call(&self.socket, "GET", path, "").await;
        (head.status, body)
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> (u16, String) {
        let (head, body) = call(&self.socket, "POST", path, body).await;
        (head.status, body)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Serves a manager, and returns its request log.
pub(crate) fn fake_manager(fixture: &Fixture) -> Arc<Mutex<Vec<String>>> {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let listener =
        tokio::net::UnixListener::bind(fixture.dir.path().join("manager.sock")).expect("binds");
    let log = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let log = Arc::clone(&log);
            tokio::spawn(async move {
                let service = service_fn(|request: Request<Incoming>| {
                    let log = Arc::clone(&log);
                    async move { Ok::<_, Infallible>(log_and_respond(request, &log).await) }
                });
                drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    requests
}

/// Counts connections and requests. Holds `/tasks/hold` until four requests wait, and closes the
/// connection on `/services/break`.
pub(crate) struct CountingManager {
    counts: Arc<Mutex<(usize, usize)>>,
    stop: CancellationToken,
    connections: TaskTracker,
    path: PathBuf,
}

impl CountingManager {
    pub(crate) fn start(fixture: &Fixture) -> Self {
        let path = fixture.dir.path().join("manager.sock");
        let listener = tokio::net::UnixListener::bind(&path).expect("binds");
        let manager = Self {
            counts: Arc::default(),
            stop: CancellationToken::new(),
            connections: TaskTracker::new(),
            path,
        };
        let counts = Arc::clone(&manager.counts);
        let stop = manager.stop.clone();
        let connections = manager.connections.clone();
        let held = Arc::new(tokio::sync::Barrier::new(4));
        let accept = async move {
            while let Ok((stream, _)) = listener.accept().await {
                counts.lock().expect("not poisoned").0 += 1;
                let counts = Arc::clone(&counts);
                let held = Arc::clone(&held);
                let serve = async move {
                    let service = service_fn(|request: Request<Incoming>| {
                        counts.lock().expect("not poisoned").1 += 1;
                        let held = Arc::clone(&held);
                        async move {
                            match request.uri().path() {
                                "/services/break" => return Err(std::io::Error::other("breaks")),
                                "/tasks/hold" => {
                                    held.wait().await;
                                }
                                _ => drop(request.into_body().collect().await),
                            }
                            let mut response = Response::new(Full::<bytes::Bytes>::from("[]"));
                            *response.status_mut() = StatusCode::CREATED;
                            Ok(response)
                        }
                    });
                    drop(
                        http1::Builder::new().serve_connection(TokioIo::new(stream), service).await,
                    );
                };
                connections.spawn(stop.clone().run_until_cancelled_owned(serve));
            }
        };
        manager.connections.spawn(manager.stop.clone().run_until_cancelled_owned(accept));
        manager
    }

    /// Returns the numbers of connections and requests.
    pub(crate) fn counts(&self) -> (usize, usize) {
        *self.counts.lock().expect("not poisoned")
    }

    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.connections.close();
        self.connections.wait().await;
        std::fs::remove_file(&self.path).expect("was bound");
    }
}

async fn log_and_respond(
    request: Request<Incoming>,
    log: &Mutex<Vec<String>>,
) -> Response<Full<bytes::Bytes>> {
    let header = |name: &str| {
        request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("-").to_owned()
    };
    let version = header(headers::API_VERSION);
    let auth = header("x-registry-auth");
    let caller = header(headers::CALLER);
    let line = format!("{} {} {version} {auth}", request.method(), request.uri());
    let length = request.into_body().collect().await.map_or(0, |body| body.to_bytes().len());
    log.lock().expect("not poisoned").push(format!("{line} {length}"));
    let mut response = Response::new(Full::from("[]"));
    response.headers_mut().insert("seen-caller", caller.parse().expect("it was a header"));
    *response.status_mut() = StatusCode::CREATED;
    response
}

/// Serves scripted responses. The callback receives `GET /path?query`, and `None` makes the request
/// hang.
pub(crate) fn serve_text(
    socket: PathBuf,
    respond: impl Fn(&str) -> Option<(u16, String)> + Send + Sync + 'static,
) {
    let listener = tokio::net::UnixListener::bind(socket).expect("binds");
    let respond = Arc::new(respond);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = Arc::clone(&respond);
            tokio::spawn(async move {
                let service = service_fn(|request: Request<Incoming>| {
                    let scripted = respond(&format!("{} {}", request.method(), request.uri()));
                    async move {
                        let Some((status, body)) = scripted else {
                            return std::future::pending().await;
                        };
                        let mut response = Response::new(Full::<bytes::Bytes>::from(body));
                        *response.status_mut() = StatusCode::from_u16(status).expect("a status");
                        Ok::<_, Infallible>(response)
                    }
                });
                drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
}

//! Tests the API's status codes and bodies against a single-manager log.

mod audit_log;
mod events;
mod extensions;
mod hostile;
mod invalid_services;
mod leader;
mod logs;
mod networks;
mod nodes;
mod payloads;
mod port;
mod proxy_admission;
pub(crate) mod reference;
mod services;
mod stacks;
mod swarm;
mod tasks;

use super::{Context, ForwardError, ForwardFuture, Forwarder, router};
use axum::{Router, body::Body};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use swarm_nodes::{
    events::EventLog,
    logs::Logs,
    relay::{Nodes, testing::NoSessions},
};
use swarm_pki::RootCa;
use swarm_protocol::{Call as _, calls, paths};
use swarm_state::{Batch, Change, Cluster, Node, Object, Service, State};
use swarm_store::{Leadership, Peer, Store, sessions::OwnSessions, testing::LocalLog};
use swarm_types::{
    Actor, ClusterId, InitRequest, JoinTokens, NodeId, NodeState, RemoteManager, Role, ServiceId,
    Swarm, TaskId, TaskState, Timestamp, TlsInfo, Version,
};
use tokio::sync::watch;
use tower::ServiceExt;

/// Refuses to forward: for tests in which this manager leads.
struct NoOtherManager;

impl Forwarder for NoOtherManager {
    fn forward<'a>(&'a self, to: &'a RemoteManager, _request: Request<Body>) -> ForwardFuture<'a> {
        Box::pin(async move {
            Err(ForwardError {
                to: to.clone(),
                reason: "there is no other manager".into(),
                sent: false,
            })
        })
    }
}

/// A cluster of one manager and its API.
struct World {
    context: Context,
    store: Store,
    log: Arc<LocalLog>,
    leadership: watch::Sender<Leadership>,
    router: Router,
    port: super::Port,
}

fn node_id(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

fn cluster() -> Cluster {
    let ca = RootCa::create(std::time::SystemTime::now()).unwrap();
    let api = Swarm {
        spec: swarm_types::validate::complete_swarm(InitRequest::default().spec),
        tls_info: TlsInfo { trust_root: ca.roots().pem().to_owned(), ..TlsInfo::default() },
        default_addr_pool: vec!["10.0.0.0/8".into()],
        join_tokens: Some(JoinTokens {
            worker: "worker-token".into(),
            manager: "manager-token".into(),
        }),
        ..swarm_fixtures::swarm(ClusterId::from_random([1; 16]), Timestamp::from_nanos(1))
    };
    Cluster::new(api, "secret key".into())
}

fn node(number: u8, hostname: &str, role: Role) -> Node {
    let mut node =
        swarm_fixtures::node(node_id(number), hostname, NodeState::Ready, Timestamp::from_nanos(1));
    (node.role, node.api.spec.role) = (role, role);
    node
}

fn peer(number: u8, leader: bool, reachable: bool) -> Peer {
    let addr = format!("10.0.0.{number}:2377");
    Peer {
        node_id: node_id(number),
        raft_id: u64::from(number),
        addr,
        voter: true,
        leader,
        reachable: Some(reachable),
    }
}

impl World {
    /// One manager, `m1` (number 1), which leads.
    fn new() -> Self {
        let mut state = State::default();
        let objects = [
            Object::Cluster(Arc::new(cluster())),
            Object::Node(Arc::new(node(1, "m1", Role::Manager))),
        ];
        let changes = objects.into_iter().map(Change::create).collect();
        let applied = state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }]);
        assert!(applied.results[0].is_ok());
        Self::with(state, Arc::new(NoOtherManager))
    }

    fn with(state: State, forward: Arc<dyn Forwarder>) -> Self {
        Self::with_sessions(state, forward, Arc::new(NoSessions))
    }

    fn with_sessions(
        state: State,
        forward: Arc<dyn Forwarder>,
        sessions: Arc<dyn OwnSessions>,
    ) -> Self {
        let (store, log, leadership) = LocalLog::store(state);
        log.set_peers(vec![peer(1, true, true)]);
        let events = EventLog::default();
        tokio::spawn(events.clone().record(&store, || true));
        let nodes = Nodes::of_single_manager(&store, sessions);
        let logs = Logs::new(store.clone(), nodes.clone());
        let context = Context::new(store.clone(), forward, node_id(1), events, logs, nodes);
        let port = super::Port::new(context.clone());
        let router = router(context.clone());
        Self { context, store, log, leadership, port, router }
    }

    async fn put(&self, object: Object) {
        let change = if object.version() == Version::default() {
            Change::create(object)
        } else {
            Change::update(object)
        };
        self.store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes: vec![change] })
            .await
            .unwrap();
    }

    async fn worker(&self, number: u8, hostname: &str) {
        self.put(Object::Node(Arc::new(node(number, hostname, Role::Worker)))).await;
    }

    async fn send(&self, request: Request<Body>) -> Response<Body> {
        self.router.clone().oneshot(request).await.unwrap()
    }

    async fn raw(&self, method: Method, path: &str, body: impl Into<Body>) -> (StatusCode, Value) {
        let request =
            Request::builder().method(&method).uri(path).header("content-type", "application/json");
        let (status, response) = read(self.send(request.body(body.into()).unwrap()).await).await;
        reference::check_response(method.as_str(), path, status.as_u16(), &response);
        (status, response)
    }

    async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.raw(Method::GET, path, Body::empty()).await
    }

    async fn post(&self, path: &str, body: &Value) -> (StatusCode, Value) {
        self.raw(Method::POST, path, body.to_string()).await
    }

    async fn delete(&self, path: &str) -> (StatusCode, Value) {
        self.raw(Method::DELETE, path, Body::empty()).await
    }

    async fn service(&self, name: &str) -> ServiceId {
        let (status, body) = self.post("/services/create", &spec(name)).await;
        assert_eq!(status, StatusCode::CREATED, "{body}");
        body["ID"].as_str().unwrap().parse().unwrap()
    }

    fn stored(&self, id: ServiceId) -> Service {
        (**self.store.state().service(id).unwrap()).clone()
    }

    async fn update(&self, name: &str, version: u64, body: &Value) -> (StatusCode, Value) {
        self.post(&format!("/services/{name}/update?version={version}"), body).await
    }

    async fn task(&self, number: u8, service: ServiceId, slot: u64, on: Option<u8>) -> TaskId {
        let id = TaskId::from_random([number; 16]);
        let mut task = swarm_fixtures::task(
            id,
            self.stored(service).current.template,
            Timestamp::from_nanos(1),
        );
        (task.service_id, task.slot, task.node_id, task.status.state) =
            (Some(service), slot, on.map(node_id), TaskState::Running);
        self.put(Object::Task(Arc::new(task))).await;
        id
    }
}

async fn read(response: Response<Body>) -> (StatusCode, Value) {
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    let body = if bytes.is_empty() {
        Value::Null
    } else {
        serde_json::from_slice(&bytes).unwrap_or_else(|_| panic!("{bytes:?}"))
    };
    (status, body)
}

/// Returns a valid service spec.
fn spec(name: &str) -> Value {
    json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "nginx:latest"}}, "Mode": {"Replicated": {"Replicas": 2}}})
}

/// Sets a field by JSON pointer, and creates missing parent objects.
fn with(mut spec: Value, pointer: &str, value: Value) -> Value {
    let mut place = &mut spec;
    for part in pointer.split('/').skip(1) {
        if place.is_null() {
            *place = json!({});
        }
        place = place.as_object_mut().unwrap().entry(part).or_insert(Value::Null);
    }
    *place = value;
    spec
}

fn message(body: &Value) -> &str {
    body["message"].as_str().unwrap_or_else(|| panic!("no message in {body}"))
}

/// A filter as clients write it.
fn filter(pairs: &[(&str, &str)]) -> String {
    let mut filters: BTreeMap<&str, BTreeMap<&str, bool>> = BTreeMap::new();
    for (key, value) in pairs {
        filters.entry(key).or_default().insert(value, true);
    }
    let json = serde_json::to_string(&filters).unwrap();
    let escaped: String = json
        .bytes()
        .map(|b| {
            if b.is_ascii_alphanumeric() { char::from(b).to_string() } else { format!("%{b:02X}") }
        })
        .collect();
    format!("filters={escaped}")
}

/// Values of a field of a list.
fn field<'a>(list: &'a Value, pointer: &str) -> Vec<&'a str> {
    list.as_array()
        .unwrap()
        .iter()
        .map(|item| item.pointer(pointer).and_then(Value::as_str).unwrap_or(""))
        .collect()
}

#[tokio::test]
async fn unknown_paths_and_methods_are_not_found() {
    let world = World::new();
    let cases = [
        (Method::GET, "/"),
        (Method::GET, "/nope"),
        (Method::PUT, "/services"),
        (Method::POST, "/swarm/init"),
        (Method::GET, "/v1.41/x/y/z"),
    ];
    for (method, path) in cases {
        let (status, body) = world.raw(method, path, Body::empty()).await;
        assert_eq!((status, message(&body)), (StatusCode::NOT_FOUND, "page not found"), "{path}");
    }
}

#[tokio::test]
async fn the_router_can_be_merged_and_nested() {
    let world = World::new();
    let own = Router::new()
        .route(calls::GetManagerStatus::PATH, axum::routing::get(|| async { "status" }));
    let merged = own.clone().merge(world.router.clone());
    let nested = Router::new()
        .route(calls::GetRootCertificates::PATH, axum::routing::get(|| async { "root" }))
        .nest(paths::FORWARD_PREFIX, world.router.clone());
    for (router, path) in [
        (merged, "/v1.41/services"),
        (nested, format!("{}/services", paths::FORWARD_PREFIX).as_str()),
    ] {
        let response =
            router.oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(read(response).await, (StatusCode::OK, json!([])), "{path}");
    }
}

#[tokio::test]
async fn requests_fail_until_the_cluster_exists() {
    let world = World::with(State::default(), Arc::new(NoOtherManager));
    for path in [
        "/swarm",
        "/nodes",
        "/services",
        "/tasks",
        "/secrets",
        "/configs",
        "/configs/x",
        "/services/x",
        "/swarm/unlockkey",
    ] {
        let (status, body) = world.get(path).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
        assert!(
            message(&body)
                .starts_with("This node is not a swarm manager. Manager is being prepared")
        );
    }
    let (status, _) = world.post("/services/create", &spec("web")).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn the_private_socket_serves_a_transfer_only_to_the_local_admin() {
    let world = World::new();
    for action in ["export", "import"] {
        let post = || Request::post(format!("/swarm/volumes/db/{action}?node=m1"));
        let forwarded = post().extension(crate::ForwardedMarker);
        let for_user = post().header(swarm_protocol::headers::SUBJECT, "ann");

        // This world has no streams to nodes, so the handler responds with 503.
        for (request, status) in [(post(), 503), (forwarded, 404), (for_user, 404)] {
            let response = world.send(request.body(Body::empty()).unwrap()).await;
            assert_eq!(response.status().as_u16(), status, "{action}");
        }
    }
}

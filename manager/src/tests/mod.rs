//! Tests that need a controller or the files of Raft, mostly beside the API. The tests of the API
//! alone lie with the API.

mod autoscaler;
mod causes;
mod certificates;
mod deployer;
mod golden;
mod upgrade;

use axum::{
    Router,
    body::{Body, to_bytes},
};
use http::{Request, StatusCode};
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_api::{Context, ForwardFuture, Forwarder, router};
use swarm_nodes::{
    events::EventLog,
    logs::Logs,
    relay::{Nodes, testing::NoSessions},
};
use swarm_pki::RootCa;
use swarm_protocol::{Subject, headers};
use swarm_state::{Batch, Change, Cluster, Object, State};
use swarm_store::{Leadership, Peer, Store, testing::LocalLog};
use swarm_types::{
    Actor, ClusterId, CredentialId, InitRequest, JoinTokens, NodeId, NodeState, RemoteManager,
    Role, STACK_LABEL, Swarm, Timestamp, TlsInfo, UserId, Version,
    access::{Credential, CredentialKind, Rights, User, UserRole},
};
use tokio::sync::watch;
use tower::ServiceExt as _;

const CREATED_AT: Timestamp = Timestamp::from_nanos(1);
const DEPLOY: &str = "/swarm/stacks/shop/deploy";

type ApiResponse = (StatusCode, Value);

/// One manager, which leads, and its API.
struct World {
    context: Context,
    store: Store,
    admin: Client,
    /// The controllers end when it is dropped.
    _leadership_tx: watch::Sender<Leadership>,
}

impl World {
    fn new(state: State) -> Self {
        let node_id = node_id(1);
        let (store, log, _leadership_tx) = LocalLog::store(state);
        log.set_peers(vec![Peer {
            node_id,
            raft_id: 1,
            addr: "10.0.0.1:2377".into(),
            voter: true,
            leader: true,
            reachable: Some(true),
        }]);

        let nodes = Nodes::of_single_manager(&store, Arc::new(NoSessions));
        let logs = Logs::new(store.clone(), nodes.clone());
        let context = Context::new(
            store.clone(),
            Arc::new(NoNetwork),
            node_id,
            EventLog::default(),
            logs,
            nodes,
        );
        let admin = Client { router: router(context.clone()), subject: Subject::Local };
        Self { context, store, admin, _leadership_tx }
    }

    async fn create(&self, object: Object) {
        let changes = vec![Change::create(object)];
        self.store.propose(Batch { by: Actor::Planner, guards: vec![], changes }).await.unwrap();
    }

    async fn worker(&self, number: u8, hostname: &str) {
        self.create(node(number, hostname, Role::Worker)).await;
    }

    async fn deployer(&self) -> Client {
        let id = UserId::from_random([1; 16]);
        let now = crate::now();
        let credential = Credential {
            id: CredentialId::from_random([1; 16]),
            kind: CredentialKind::Token,
            created_at: now,
            expires_at: now.after(Duration::from_secs(86_400)),
            origin: Default::default(),
            suspended: false,
        };
        let subject = Subject::User(id, credential.id);

        let rights = Rights {
            role: UserRole::Deployer,
            stacks: ["shop".to_owned()].into(),
            cluster: false,
            ..Rights::default()
        };
        let api = User {
            id,
            version: Version::default(),
            created_at: now,
            updated_at: now,
            name: "shop-deployer".into(),
            rights,
            credentials: vec![credential],
            sso: None,
        };
        let user = swarm_state::User { api, digests: Default::default() };
        self.create(Object::User(Arc::new(user))).await;

        Client { router: self.admin.router.clone(), subject }
    }
}

struct NoNetwork;

impl Forwarder for NoNetwork {
    fn forward<'a>(&'a self, _: &'a RemoteManager, _: Request<Body>) -> ForwardFuture<'a> {
        unreachable!("this manager leads")
    }
}

struct Client {
    router: Router,
    subject: Subject,
}

impl Client {
    async fn send(&self, request: http::request::Builder, body: String) -> ApiResponse {
        let request = request.header(headers::SUBJECT, self.subject.to_header());
        let request = request.body(Body::from(body)).unwrap();
        let (head, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();

        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        if bytes.is_empty() {
            return (head.status, Value::Null);
        }
        (head.status, serde_json::from_slice(&bytes).unwrap())
    }

    async fn get(&self, path: &str) -> ApiResponse {
        self.send(Request::get(path), String::new()).await
    }

    async fn post(&self, path: &str, body: &Value) -> ApiResponse {
        self.send(Request::post(path), body.to_string()).await
    }

    async fn create(&self, spec: &Value) -> ApiResponse {
        self.post("/services/create", spec).await
    }

    /// Sends back the spec that it has read, after `edit`.
    async fn update(
        &self,
        name: &str,
        query: &str,
        edit: impl FnOnce(Value) -> Value,
    ) -> ApiResponse {
        let stored = allowed(self.get(&format!("/services/{name}?insertDefaults=true")).await);
        self.post(
            &format!("/services/{name}/update?version={}&{query}", stored["Version"]["Index"]),
            &edit(stored["Spec"].clone()),
        )
        .await
    }
}

/// Returns a cluster with a worker, the networks `shop_net` and `ingress`, and a deployer of the
/// stack `shop`.
async fn shop() -> (World, Client) {
    let world = World::new(state_of(cluster()));
    world.worker(2, "w1").await;
    for network in [
        json!({"Name": "shop_net", "Labels": {STACK_LABEL: "shop"}}),
        json!({"Name": "ingress", "Ingress": true}),
    ] {
        allowed(world.admin.post("/networks/create", &network).await);
    }

    let deployer = world.deployer().await;
    (world, deployer)
}

/// Adds one manager.
fn state_of(cluster: Cluster) -> State {
    let objects = [Object::Cluster(Arc::new(cluster)), node(1, "m1", Role::Manager)];
    let changes = objects.map(Change::create).into();

    let mut state = State::default();
    state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }]);
    state
}

fn node_id(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

fn cluster() -> Cluster {
    let ca = RootCa::create(SystemTime::now()).unwrap();
    let api = Swarm {
        spec: swarm_types::validate::complete_swarm(InitRequest::default().spec),
        tls_info: TlsInfo { trust_root: ca.roots().pem().to_owned(), ..TlsInfo::default() },
        default_addr_pool: vec!["10.0.0.0/8".into()],
        join_tokens: Some(JoinTokens {
            worker: "worker-token".into(),
            manager: "manager-token".into(),
        }),
        ..swarm_fixtures::swarm(ClusterId::from_random([1; 16]), CREATED_AT)
    };
    Cluster::new(api, "secret key".into())
}

fn node(number: u8, hostname: &str, role: Role) -> Object {
    let mut node = swarm_fixtures::node(node_id(number), hostname, NodeState::Ready, CREATED_AT);
    node.role = role;
    node.api.spec.role = role;
    Object::Node(Arc::new(node))
}

fn service(name: &str) -> Value {
    json!({
        "Name": name,
        "Labels": {STACK_LABEL: "shop"},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:latest"},
            "Networks": [{"Target": "shop_net"}],
        },
        "Mode": {"Replicated": {"Replicas": 2}},
    })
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

fn with_container(spec: Value, field: &str, value: Value) -> Value {
    with(spec, &format!("/TaskTemplate/ContainerSpec/{field}"), value)
}

#[track_caller]
fn allowed((status, body): ApiResponse) -> Value {
    assert!(status.is_success(), "{status}: {body}");
    body
}

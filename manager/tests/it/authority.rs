//! Calls every route of port 2377 with every kind of certificate, over real TLS.

use axum::body::Body;
use http::{Method, Request, StatusCode};
use openraft::{
    EntryPayload, Vote,
    raft::{AppendEntriesRequest, VoteRequest},
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};
use swarm_dispatcher::{Dispatcher, Timing};
use swarm_manager::{
    ca,
    leader_client::LeaderClient,
    server::{self, Handlers},
};
use swarm_nodes::{logs::Logs, relay::Nodes, streams::NodeStreams};
use swarm_pki::{Credentials, LiveIdentity, NodeKey, NodeSubject, Permission, RootCa};
use swarm_protocol::{AttachRequest, Call as _, calls, paths};
use swarm_raft::{
    AppendEntries, AppendResponse, Entry, Member, Proposal, RaftNode, RequestVote, Tuning,
    TypeConfig, membership::Membership, routes::RaftRoutes,
};
use swarm_raftlog::{Keys, log_id};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Cluster, Node, Object};
use swarm_store::{Leadership, Store, peer::Peers};
use swarm_types::{
    Actor, Availability, ClusterId, Config, ConfigId, JoinTokens, NodeId, PayloadSpec, Role, Swarm,
    Timestamp, TlsInfo, Version,
    limits::{ENTRY_BYTES_MAX, NODE_MESSAGE_BYTES_MAX},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

struct World {
    addr: SocketAddr,
    root: RootCa,
    cluster_id: ClusterId,
    routes: Vec<(&'static str, Permission)>,
    store: Store,
    _dir: tempfile::TempDir,
}

fn id(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn credentials(
    ca: &RootCa,
    node: NodeId,
    role: swarm_pki::Role,
    cluster: ClusterId,
    issued: SystemTime,
) -> Credentials {
    let key = NodeKey::generate().expect("a key");
    let subject = NodeSubject {
        node_id: node.as_str(),
        role,
        cluster_id: cluster.as_str(),
        issued_from: None,
    };
    let chain =
        ca.sign_csr(&key.csr_pem().expect("a request"), subject, DAY, issued).expect("signs");
    Credentials::new(&chain, key).expect("a pair")
}

async fn world() -> World {
    let dir = tempfile::tempdir().expect("a directory");
    let now = SystemTime::now();
    let root = RootCa::create(now).expect("a root");
    let cluster_id = ClusterId::from_random([7; 16]);
    let own = credentials(&root, id(1), swarm_pki::Role::Manager, cluster_id, now);
    let live = Arc::new(LiveIdentity::new(own));
    let peers =
        Arc::new(Peers::new(Arc::new(swarm_pki::client_config(Arc::clone(&live), root.roots()))));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let keys = Keys::open(dir.path(), None).expect("keys");
    let node = RaftNode::open(dir.path(), &keys, 1, Arc::clone(&peers), &Tuning::default())
        .await
        .expect("consensus");
    node.initialize(Member { node_id: id(1), addr: addr.to_string() }).await.expect("a group");
    let store = node.store();
    store.leadership().wait_for(Leadership::is_own).await.expect("leads");
    let at = Timestamp::from_system(now);
    let removed_nodes = BTreeMap::from([(id(9), at.after(DAY))]);
    let cluster = Cluster {
        removed_nodes,
        ..Cluster::new(swarm(cluster_id, &root, at), root.key_pem().to_string())
    };
    let recorded = |n, role| {
        let node = ca::first_node(id(n), u64::from(n), "127.0.0.1:1", Availability::Active, at);
        Change::create(Object::Node(Arc::new(Node { role, ..node })))
    };
    let changes = vec![
        Change::create(Object::Cluster(Arc::new(cluster))),
        recorded(2, Role::Worker),
        recorded(3, Role::Manager),
        recorded(8, Role::Worker),
    ];
    store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await.expect("recorded");
    let membership = Membership::new(node.clone());
    let leader_client =
        Arc::new(LeaderClient::new(store.clone(), Arc::clone(&peers), id(1), membership.clone()));
    let storage = swarm_manager::recovery::runs::open(dir.path(), &node);
    let dispatcher = Dispatcher::start(
        store.clone(),
        Arc::clone(&leader_client) as Arc<_>,
        Timing::default(),
        storage,
    );
    leader_client.set_dispatcher(dispatcher.clone());
    let nodes = Nodes::new(store.clone(), Arc::clone(&peers), id(1), Arc::new(dispatcher.clone()));
    let logs = Logs::new(store.clone(), nodes.clone());
    let events = swarm_nodes::events::EventLog::default();
    let context = swarm_api::Context::new(
        store.clone(),
        Arc::clone(&leader_client) as Arc<_>,
        id(1),
        events.clone(),
        logs.clone(),
        nodes.clone(),
    );
    let handlers = Handlers {
        raft: RaftRoutes { node, membership, node_id: id(1) },
        ca: ca::Authority::new(store.clone(), peers, 1),
        dispatcher,
        streams: NodeStreams::new(store.clone(), nodes, events.clone()),
        api: swarm_api::router(context.clone()),
        port: swarm_api::Port::new(context),
        logs,
        store,
        cluster_id: cluster_id.to_string(),
        node_id: id(1),
    };
    let tls = Arc::new(RwLock::new(Arc::new(swarm_pki::server_config(live, root.roots()))));
    tokio::spawn(server::serve(listener, tls, server::router(&handlers)));
    World {
        addr,
        root,
        cluster_id,
        routes: server::route_permissions(&handlers),
        store: handlers.store,
        _dir: dir,
    }
}

fn swarm(id: ClusterId, root: &RootCa, at: Timestamp) -> Swarm {
    Swarm {
        tls_info: TlsInfo { trust_root: root.cert_pem().to_owned(), ..TlsInfo::default() },
        join_tokens: Some(JoinTokens { worker: "w".into(), manager: "m".into() }),
        ..swarm_fixtures::swarm(id, at)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    None,
    Worker,
    Manager,
    /// Still presents its manager certificate.
    DemotedManager,
    RemovedWorker,
    RemovedManager,
    OtherClusterSameRoot,
    Foreign,
    Expired,
}

const CALLERS: [Caller; 9] = [
    Caller::None,
    Caller::Worker,
    Caller::Manager,
    Caller::DemotedManager,
    Caller::RemovedWorker,
    Caller::RemovedManager,
    Caller::OtherClusterSameRoot,
    Caller::Foreign,
    Caller::Expired,
];

impl Caller {
    fn peers(self, world: &World) -> Peers {
        use swarm_pki::Role::{Manager, Worker};
        let now = SystemTime::now();
        let root = &world.root;
        let cluster = world.cluster_id;
        let made = match self {
            Self::None => return Peers::new(Arc::new(swarm_pki::client_config_ca(root.roots()))),
            Self::Worker => credentials(root, id(2), Worker, cluster, now),
            Self::Manager => credentials(root, id(3), Manager, cluster, now),
            Self::DemotedManager => credentials(root, id(8), Manager, cluster, now),
            Self::RemovedWorker => credentials(root, id(9), Worker, cluster, now),
            Self::RemovedManager => credentials(root, id(9), Manager, cluster, now),
            Self::OtherClusterSameRoot => {
                credentials(root, id(4), Manager, ClusterId::from_random([8; 16]), now)
            }
            Self::Foreign => {
                credentials(&RootCa::create(now).expect("a root"), id(5), Manager, cluster, now)
            }
            Self::Expired => credentials(root, id(6), Manager, cluster, now - DAY * 3),
        };
        Peers::new(Arc::new(swarm_pki::client_config(
            Arc::new(LiveIdentity::new(made)),
            root.roots(),
        )))
    }

    /// Whether the handshake itself must fail.
    fn fails_handshake(self) -> bool {
        matches!(self, Self::Foreign | Self::Expired)
    }

    fn is_allowed(self, allow: Permission) -> bool {
        match allow {
            Permission::Anyone => true,
            Permission::Node => matches!(self, Self::Worker | Self::Manager | Self::DemotedManager),
            Permission::ManagerCertificate => matches!(self, Self::Manager | Self::DemotedManager),
            Permission::ManagerOnly => self == Self::Manager,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_admits_exactly_its_permitted_callers() {
    let world = world().await;
    assert!(world.routes.len() > 10, "the route table is complete: {:?}", world.routes);
    for caller in CALLERS {
        let peers = caller.peers(&world);
        for (path, allow) in &world.routes {
            let method =
                if *path == calls::GetRootCertificates::PATH { Method::GET } else { Method::POST };
            // No route accepts this body, so the status shows only whether the caller is
            // authorized.
            let target = if *path == paths::FORWARD_PREFIX {
                format!("{path}/no-such-thing")
            } else {
                (*path).to_owned()
            };
            let request = Request::builder()
                .method(method)
                .uri(target)
                .body(Body::from("\u{1}?"))
                .expect("a request");
            let response = tokio::time::timeout(
                Duration::from_secs(20),
                peers.send(&world.addr.to_string(), request),
            )
            .await;
            match response.unwrap_or_else(|_| panic!("{caller:?} at {path}: no response")) {
                Err(RpcError::Connect { .. } | RpcError::Tls { .. } | RpcError::Broken { .. }) => {
                    assert!(caller.fails_handshake(), "{caller:?} was not connected for {path}");
                }
                Err(other) => panic!("{caller:?} at {path}: {other}"),
                Ok(response) => {
                    assert!(!caller.fails_handshake(), "{caller:?} must not get through TLS");
                    let refused = response.status() == StatusCode::FORBIDDEN;
                    assert_eq!(
                        refused,
                        !caller.is_allowed(*allow),
                        "{caller:?} at {path} ({allow:?}): {}",
                        response.status()
                    );
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_managers_call_nodes_and_only_the_private_socket_opens_streams() {
    let world = world().await;
    for path in [
        calls::RelayQuestion::PATH,
        calls::RelayStreamCall::PATH,
        calls::RelayImageSearch::PATH,
        calls::RelayUsage::PATH,
        calls::ShareAccessRecord::PATH,
    ] {
        assert!(world.routes.contains(&(path, Permission::ManagerOnly)), "{path}");
    }
    for prefix in ["", paths::FORWARD_PREFIX] {
        let request =
            Request::post(format!("{prefix}{}?node={}&wait=false", paths::INTERNAL_STREAM, id(2)))
                .body(Body::empty());
        let response = Caller::Manager
            .peers(&world)
            .send(&world.addr.to_string(), request.expect("a request"))
            .await;
        assert_eq!(response.expect("responds").status(), StatusCode::NOT_FOUND, "{prefix}");
    }
}

#[tokio::test]
async fn only_the_node_of_a_task_speaks_for_it() {
    let world = world().await;
    let spec = swarm_fixtures::spec(swarm_types::SpecId::from_random([1; 16]));
    let mut task = swarm_fixtures::task(
        swarm_types::TaskId::from_random([1; 16]),
        spec.id,
        Timestamp::default(),
    );
    task.node_id = Some(id(2));
    let path = format!("{}?task={}", paths::TASK_SOCKET, task.id);
    let changes = vec![
        Change::create(Object::Spec(Arc::new(spec))),
        Change::create(Object::Task(Arc::new(task))),
    ];
    world
        .store
        .propose(Batch { by: Actor::Planner, guards: vec![], changes })
        .await
        .expect("recorded");
    for (caller, status) in
        [(Caller::Worker, StatusCode::OK), (Caller::DemotedManager, StatusCode::FORBIDDEN)]
    {
        let request = Request::post(&path).body(Body::empty()).expect("a request");
        assert_eq!(
            caller
                .peers(&world)
                .send(&world.addr.to_string(), request)
                .await
                .expect("responds")
                .status(),
            status,
            "{caller:?}"
        );
    }
}

/// A vote with the highest term would make further elections impossible.
#[tokio::test(flavor = "multi_thread")]
async fn no_raft_message_of_a_node_stops_the_cluster() {
    let world = world().await;
    let request_vote = async |caller: Caller, raft_id, term, index| {
        let last = log_id(term, raft_id, index);
        let request = VoteRequest::<TypeConfig>::new(Vote::new(term, raft_id), Some(last));
        // A leader with a quorum rejects vote requests. Here it is its own quorum.
        match caller
            .peers(&world)
            .call_member::<RequestVote>(&world.addr.to_string(), 1, &request)
            .await
        {
            Err(RpcError::Status { status, message, .. }) => (status, message),
            other => panic!("{caller:?} with term {term} was accepted: {other:?}"),
        }
    };
    let forbidden = |message: String| (StatusCode::FORBIDDEN, message);
    let demoted = format!("Permission denied: node {} is no longer a manager of this swarm", id(8));
    assert_eq!(request_vote(Caller::DemotedManager, 8, u64::MAX, 1).await, forbidden(demoted));
    assert_eq!(
        request_vote(Caller::Manager, 1, 9, 1).await,
        forbidden(format!("node {} is not the Raft member 1", id(3)))
    );
    assert_eq!(
        request_vote(Caller::Manager, 3, 9, 1).await,
        forbidden(format!("node {} is not the Raft member 3", id(3))),
        "the member was removed"
    );
    let (status, message) = request_vote(Caller::Manager, 33, u64::MAX, 1).await;
    assert!(
        status == StatusCode::BAD_REQUEST
            && message.starts_with(&format!("term {} cannot be reached", u64::MAX)),
        "{message}"
    );
    let (status, message) = request_vote(Caller::Manager, 33, 9, u64::MAX).await;
    assert!(
        status == StatusCode::BAD_REQUEST
            && message.starts_with(&format!("log index {} cannot be reached", u64::MAX)),
        "{message}"
    );
    world.store.linearizable().await.expect("the manager still leads");
}

/// A removed leader may not know of its removal, and would otherwise stay leader forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_learns_of_the_higher_vote() {
    let world = world().await;
    let vote = Vote::new_committed(0, 8);
    let entries = vec![];
    let heartbeat = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    let response = Caller::DemotedManager
        .peers(&world)
        .call_member::<AppendEntries>(&world.addr.to_string(), 1, &heartbeat)
        .await;
    assert!(matches!(response, Ok(Ok(AppendResponse::HigherVote(_)))), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demoted_manager_reads_no_secrets_through_other_managers() {
    let world = world().await;
    for path in &[
        format!("{}/swarm/unlockkey", paths::FORWARD_PREFIX),
        format!("{}/secrets", paths::FORWARD_PREFIX),
    ] {
        let get = async |caller: Caller| {
            let request = Request::get(path).body(Body::empty()).expect("a request");
            caller
                .peers(&world)
                .send(&world.addr.to_string(), request)
                .await
                .expect("responds")
                .status()
        };
        assert_eq!(get(Caller::Manager).await, StatusCode::OK, "{path}");
        assert_eq!(get(Caller::DemotedManager).await, StatusCode::FORBIDDEN, "{path}");
    }
}

/// A rebuilt manager has a new Raft id at its old address. It must not vote under the old id.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_for_a_former_member_is_refused() {
    let world = world().await;
    let peers = Caller::Manager.peers(&world);
    let addr = world.addr.to_string();
    // A recorded Raft id outside the membership counts as removed, so the caller uses a new id.
    let last = log_id(8, 33, 1_000_000);
    let request = VoteRequest::<TypeConfig>::new(Vote::new(9, 33), Some(last));
    let to_former = peers.call_member::<RequestVote>(&addr, 77, &request).await;
    match to_former.expect_err("the member is another one") {
        RpcError::Status { status: StatusCode::GONE, message, .. } => {
            assert_eq!(message, "member 77 is not here");
        }
        other => panic!("{other}"),
    }
    for path in
        &[format!("{}?to=77", paths::RAFT_APPEND), format!("{}?to=77", paths::RAFT_SNAPSHOT)]
    {
        let request = Request::post(path)
            .body(Body::from(rmp_serde::to_vec_named(&()).expect("encodes")))
            .expect("a request");
        let response = peers.send(&addr, request).await.expect("responds");
        let expected = if path.starts_with(paths::RAFT_APPEND) {
            StatusCode::BAD_REQUEST
        } else {
            StatusCode::GONE
        };
        assert_eq!(response.status(), expected, "{path}: a malformed body is rejected first");
    }
    let unnamed = peers.call::<RequestVote>(&addr, &request).await;
    assert!(
        matches!(unnamed, Err(RpcError::Status { status: StatusCode::BAD_REQUEST, .. })),
        "a message must name its member"
    );
    let to_self = peers.call_member::<RequestVote>(&addr, 1, &request).await;
    let response = to_self.expect("responds").expect("consensus runs");
    assert!(response.vote.leader_id.term <= 9, "Raft received the request: {response:?}");
}

/// An entry that stores a config of so many bytes.
fn entry_with(payload_bytes: usize) -> Entry {
    let at = Timestamp::default();
    let spec = PayloadSpec { data: vec![0; payload_bytes].into(), ..PayloadSpec::default() };
    let config = Config {
        id: ConfigId::from_random([1; 16]),
        version: Version::default(),
        created_at: at,
        updated_at: at,
        spec,
    };
    let batch = Batch {
        by: Actor::Operator,
        guards: vec![],
        changes: vec![Change::create(Object::Config(Arc::new(config)))],
    };

    // Deserializing bypasses the size limit.
    let batches = rmp_serde::to_vec_named(&[batch]).expect("serializes");
    let content = rmp_serde::to_vec(serde_bytes::Bytes::new(&batches)).expect("serializes");
    let proposal: Proposal = rmp_serde::from_slice(&content).expect("is read");
    Entry { log_id: log_id(0, 3, 0), payload: EntryPayload::Normal(proposal) }
}

/// A log entry that is too large to replicate would leave the cluster without a leader forever.
#[tokio::test(flavor = "multi_thread")]
async fn the_size_limit_admits_the_largest_entry_but_no_large_worker_message() {
    let world = world().await;
    let addr = world.addr.to_string();
    let encode = |entry: &Entry| rmp_serde::to_vec_named(entry).expect("serializes").len();
    let nearly = ENTRY_BYTES_MAX - 1024;
    let entry = entry_with(nearly + ENTRY_BYTES_MAX - encode(&entry_with(nearly)));
    assert_eq!(encode(&entry), ENTRY_BYTES_MAX);
    let request: AppendEntriesRequest<TypeConfig> = AppendEntriesRequest {
        vote: Vote::new_committed(0, 3),
        prev_log_id: None,
        entries: vec![entry],
        leader_commit: None,
    };
    let response =
        Caller::Manager.peers(&world).call_member::<AppendEntries>(&addr, 1, &request).await;
    let response = response.expect("is read").expect("consensus runs");
    assert!(matches!(response, AppendResponse::HigherVote(_)), "{response:?}");
    let name = "x".repeat(NODE_MESSAGE_BYTES_MAX);
    let attach = AttachRequest {
        container: "c".into(),
        name,
        network: "n".into(),
        addresses: vec![],
        aliases: vec![],
    };
    let refused = Caller::Worker.peers(&world).call::<calls::AttachContainer>(&addr, &attach).await;
    assert!(
        matches!(refused, Err(RpcError::Status { status: StatusCode::PAYLOAD_TOO_LARGE, .. })),
        "{refused:?}"
    );
}

//! A dispatcher over a log without Raft, and fake agents that connect to it.

use crate::{Dispatcher, HistoryStorage, LeaderLink, LinkError, LinkFuture, Timing};
use axum::body::{Body, Bytes};
use futures_util::{FutureExt as _, StreamExt};
use std::{
    convert::Infallible,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};
use swarm_pki::{NodeIdentity, StateIndex};
use swarm_protocol::{
    EndpointsRemoved, FrameDecoder, FromAgent, FromManager, Generation, Hello, HostStanding,
    LARGE_FRAME_BYTES_MAX, LeaderMessage, LeaderResponse, PROTOCOL_VERSION, encode,
    history::{HistoryMarks, RunLog},
    questions::{DataPathPresence, EncodedValue, Question as _, QuestionRelay},
};
use swarm_state::{Batch, Change, Cluster, Object, State, Task};
use swarm_store::{Leadership, Store, testing::LocalLog};
use swarm_types::{
    Actor, ClusterId, NodeDescription, NodeId, NodeState, SpecId, Swarm, TaskId, TaskState,
    TaskStatus, Timestamp, TlsInfo,
};
use tokio::sync::{mpsc, watch};

pub(crate) const RAFT_ID: u64 = 100;

/// Messages to the leader come back to the same dispatcher.
#[derive(Default)]
pub(crate) struct LoopbackLink {
    dispatcher: OnceLock<Dispatcher>,
    /// Whether a quorum reports that there is no leader.
    is_leaderless: AtomicBool,
    /// The number of drain requests to other managers.
    pub(crate) drain_requests: AtomicUsize,
    /// Status reports wait while a test holds the lock for writing.
    pub(crate) report_gate: tokio::sync::RwLock<()>,
    pub(crate) report_count: AtomicUsize,
    /// Replaces the response of the leader to each registration.
    pub(crate) registration_response: OnceLock<LeaderResponse>,
    /// What the hosts of other managers find when they probe a data path.
    pub(crate) probe_results: OnceLock<Vec<Option<bool>>>,
}

impl LoopbackLink {
    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        self.is_leaderless.store(is_leaderless, Ordering::Relaxed);
    }
}

impl LeaderLink for LoopbackLink {
    fn send(&self, message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>> {
        Box::pin(async move {
            if matches!(message, LeaderMessage::Statuses { .. }) {
                self.report_count.fetch_add(1, Ordering::Relaxed);
                drop(self.report_gate.read().await);
            }
            if matches!(message, LeaderMessage::Register { .. })
                && let Some(response) = self.registration_response.get()
            {
                return Ok(response.clone());
            }
            let dispatcher = self.dispatcher.get().expect("set before any session");
            Ok(dispatcher.handle_leader_message(node(100), message).await)
        })
    }

    fn accepts_connections<'a>(&'a self, _addr: &'a str) -> LinkFuture<'a, bool> {
        Box::pin(async { true })
    }

    fn is_leaderless(&self) -> LinkFuture<'_, bool> {
        Box::pin(async { self.is_leaderless.load(Ordering::Relaxed) })
    }

    fn ask_remote_nodes<'a>(
        &'a self,
        relay: &'a QuestionRelay,
    ) -> LinkFuture<'a, Vec<EncodedValue>> {
        let responses = match self.probe_results.get() {
            Some(results) if relay.question.name == DataPathPresence::NAME => {
                results.iter().map(EncodedValue::new).collect()
            }
            _ => Vec::new(),
        };
        Box::pin(std::future::ready(responses))
    }

    fn wait_for_remote_drain<'a>(&'a self, _removal: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        self.drain_requests.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(()))
    }
}

pub(crate) struct World {
    pub(crate) store: Store,
    pub(crate) log: Arc<LocalLog>,
    pub(crate) link: Arc<LoopbackLink>,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) certificate_validity: Duration,
    pub(crate) certified_epoch: u64,
    /// The source address of the next session.
    pub(crate) source: [u8; 4],
    pub(crate) interface_addresses: Vec<std::net::IpAddr>,
    pub(crate) protocol: u32,
    pub(crate) standing: Option<HostStanding>,
    /// The marks in the next Hello.
    pub(crate) history: HistoryMarks,
    pub(crate) is_disk_full: Arc<AtomicBool>,
    pub(crate) durable_index: Arc<AtomicU64>,
}

pub(crate) fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn spec_id() -> SpecId {
    SpecId::from_random([1; 16])
}

pub(crate) fn at() -> Timestamp {
    Timestamp::from_nanos(1)
}

pub(crate) async fn put(store: &Store, by: Actor, objects: Vec<Object>) {
    let changes = objects.into_iter().map(Change::update).collect();
    store.propose(Batch { by, guards: vec![], changes }).await.expect("stored");
}

pub(crate) fn stored_node(id: NodeId) -> Object {
    Object::Node(Arc::new(swarm_fixtures::node(id, "", NodeState::Unknown, at())))
}

pub(crate) fn task(n: u8, on: NodeId) -> Task {
    let status = TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() };
    swarm_fixtures::task(TaskId::from_random([n; 16]), spec_id(), at()).with(|task| {
        task.node_id = Some(on);
        task.status = status;
    })
}

pub(crate) async fn world() -> World {
    world_with(Timing { period: Some(Duration::from_millis(400)) }).await
}

pub(crate) async fn world_with(timing: Timing) -> World {
    let (store, log, leadership) = LocalLog::store(State::default());
    let swarm = Swarm {
        tls_info: TlsInfo { trust_root: "ROOT".into(), ..TlsInfo::default() },
        ..swarm_fixtures::swarm(ClusterId::from_random([7; 16]), at())
    };
    let cluster = Cluster::new(swarm, String::new());
    let spec = swarm_fixtures::spec(spec_id());
    let objects = vec![
        Object::Cluster(Arc::new(cluster)),
        stored_node(node(1)),
        stored_node(node(2)),
        Object::Spec(Arc::new(spec)),
    ];
    put(&store, Actor::Operator, objects).await;

    let link = Arc::new(LoopbackLink::default());
    let is_disk_full = Arc::new(AtomicBool::new(false));
    let durable_index = Arc::new(AtomicU64::new(u64::MAX));
    let storage = history_storage(Arc::clone(&is_disk_full), Arc::clone(&durable_index));
    let dispatcher = Dispatcher::start(store.clone(), Arc::clone(&link) as Arc<_>, timing, storage);
    assert!(link.dispatcher.set(dispatcher.clone()).is_ok());

    World {
        store,
        log,
        link,
        dispatcher,
        leadership,
        certificate_validity: Duration::from_secs(3600),
        certified_epoch: 0,
        source: [127, 0, 0, 1],
        interface_addresses: Vec::new(),
        protocol: PROTOCOL_VERSION,
        standing: Some(HostStanding::Started),
        history: HistoryMarks::default(),
        is_disk_full,
        durable_index,
    }
}

fn history_storage(is_disk_full: Arc<AtomicBool>, durable_index: Arc<AtomicU64>) -> HistoryStorage {
    HistoryStorage {
        runs: RunLog::resume(None, RAFT_ID),
        log_index: 0,
        read_durable_index: Box::new(move || durable_index.load(Ordering::Relaxed)),
        save: Box::new(move |_| {
            let is_full = is_disk_full.load(Ordering::Relaxed);
            let saved = if is_full { Err(io::Error::other("the disk is full")) } else { Ok(()) };
            std::future::ready(saved).boxed()
        }),
    }
}

pub(crate) struct Agent {
    pub(crate) frames: Option<mpsc::Sender<Result<Bytes, Infallible>>>,
    pub(crate) responses: axum::body::BodyDataStream,
    decoder: FrameDecoder,
}

impl Agent {
    pub(crate) async fn connect(
        world: &World,
        certificate: NodeId,
        hello: NodeId,
        index: u64,
    ) -> Self {
        Self::with_generation(world, certificate, hello, Generation::of(index)).await
    }

    pub(crate) async fn with_generation(
        world: &World,
        certificate: NodeId,
        hello: NodeId,
        generation: Generation,
    ) -> Self {
        Self::open(world, certificate, hello, generation, "h1").await
    }

    /// A new node with this host name.
    pub(crate) async fn named(world: &World, node: NodeId, hostname: &str) -> Self {
        Self::open(world, node, node, Generation::default(), hostname).await
    }

    async fn open(
        world: &World,
        certificate: NodeId,
        hello: NodeId,
        generation: Generation,
        hostname: &str,
    ) -> Self {
        let now = SystemTime::now();
        let identity = NodeIdentity {
            node_id: certificate.to_string(),
            role: swarm_pki::Role::Worker,
            cluster_id: String::new(),
            not_before: now,
            not_after: now + world.certificate_validity,
            issuer: Vec::new(),
            issued_from: Some(StateIndex { epoch: world.certified_epoch, index: 0 }),
        };
        let (frames, receiver) = mpsc::channel(16);
        let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(receiver));
        let response = world
            .dispatcher
            .session(identity, std::net::SocketAddr::from((world.source, 1)), body)
            .await;
        let decoder = FrameDecoder::with_max(LARGE_FRAME_BYTES_MAX);
        let agent = Self {
            frames: Some(frames),
            responses: response.into_body().into_data_stream(),
            decoder,
        };
        let description = NodeDescription {
            hostname: hostname.into(),
            addresses: world.interface_addresses.clone(),
            ..NodeDescription::default()
        };
        let hello = Hello {
            protocol: world.protocol,
            node_id: hello,
            description,
            generation,
            standing: world.standing,
            data_path_addr: None,
            tunnel: None,
            has_logs: true,
            remote_access: false,
            has_images: true,
            accepts_large_frames: true,
            history: world.history.clone(),
        };
        agent.send(FromAgent::Hello(Box::new(hello))).await;
        agent
    }

    pub(crate) async fn send(&self, message: FromAgent) {
        let frame = encode(&message).expect("a frame");
        self.frames.as_ref().expect("open").send(Ok(frame)).await.expect("the session reads");
    }

    pub(crate) async fn receive(&mut self) -> FromManager {
        let next = async {
            loop {
                if let Some(message) = self.decoder.next_value().expect("a message") {
                    return message;
                }
                let bytes =
                    self.responses.next().await.expect("the session stays open").expect("bytes");
                self.decoder.extend(&bytes);
            }
        };
        tokio::time::timeout(Duration::from_secs(10), next).await.expect("a message in time")
    }

    /// Skips messages until the next assignment.
    pub(crate) async fn receive_assignment(&mut self) -> swarm_protocol::Assignment {
        loop {
            if let FromManager::Assign(assign) = self.receive().await {
                return *assign;
            }
        }
    }
}

pub(crate) async fn until_state(store: &Store, what: impl Fn(&State) -> bool) {
    let mut watch = store.watch_state();
    let wait = watch.wait_for(|s| what(s));
    tokio::time::timeout(Duration::from_secs(10), wait)
        .await
        .expect("in time")
        .expect("the store lives");
}

pub(crate) fn node_state(state: &State, id: NodeId) -> NodeState {
    state.node(id).expect("the node").api.status.state
}

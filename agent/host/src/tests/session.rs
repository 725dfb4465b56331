//! Tests the session client against a fake cluster.

use crate::session::{QuestionHandlers, Session, SessionState, TaskWorker, TlsDialer};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use swarm_agent_peers::{cluster::FakeCluster, until, with_timeout};
use swarm_pki::{Credentials, LiveIdentity, NodeKey, NodeSubject, Role};
use swarm_protocol::{
    Assignment, CloseReason, FromAgent, FromManager, Generation, PayloadDelta, StatusReport,
};
use swarm_types::{NodeDescription, NodeId, RemoteManager, TaskId, TaskStatus};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
struct FakeTasks(Arc<Inner>);

struct Inner {
    generation: Mutex<Generation>,
    unreported: Mutex<Vec<StatusReport>>,
    changed: watch::Sender<u64>,
    full_reports: Mutex<u32>,
}

impl FakeTasks {
    fn new() -> Self {
        Self(Arc::new(Inner {
            generation: Mutex::default(),
            unreported: Mutex::default(),
            changed: watch::channel(0).0,
            full_reports: Mutex::default(),
        }))
    }

    fn report(&self, n: u8) {
        let report =
            StatusReport { task_id: TaskId::from_random([n; 16]), status: TaskStatus::default() };
        self.0.unreported.lock().expect("not poisoned").push(report);
        self.0.changed.send_modify(|count| *count += 1);
    }
}

impl TaskWorker for FakeTasks {
    fn generation(&self) -> Generation {
        *self.0.generation.lock().expect("not poisoned")
    }
    async fn assign(&self, assign: Assignment) -> Result<(), String> {
        let mut held = self.0.generation.lock().expect("not poisoned");
        if assign.from.is_some_and(|from| from != *held) {
            return Err("a gap".to_owned());
        }
        *held = assign.generation;
        Ok(())
    }
    fn reports_changed(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }
    async fn unreported(&self) -> Vec<StatusReport> {
        self.0.unreported.lock().expect("not poisoned").clone()
    }
    async fn acknowledge(&self, reports: &[StatusReport]) {
        self.0.unreported.lock().expect("not poisoned").retain(|report| !reports.contains(report));
    }
    async fn report_all_again(&self) {
        *self.0.full_reports.lock().expect("not poisoned") += 1;
    }
}

struct Fixture {
    tasks: FakeTasks,
    managers: watch::Sender<Vec<RemoteManager>>,
    description: watch::Sender<Option<NodeDescription>>,
    node_config: Arc<watch::Sender<Option<swarm_protocol::NodeConfig>>>,
    state: watch::Receiver<SessionState>,
    stop: CancellationToken,
    session: tokio::task::JoinHandle<()>,
}

impl Fixture {
    fn new(cluster: &FakeCluster, managers: Vec<RemoteManager>, own: Vec<String>) -> Self {
        let node_id = own_node();
        let key = NodeKey::generate().expect("a key");
        let subject = NodeSubject {
            node_id: node_id.as_str(),
            role: Role::Worker,
            cluster_id: cluster.shared.cluster_id.as_str(),
            issued_from: None,
        };
        let csr = key.csr_pem().expect("a request");
        let chain = cluster.shared.ca.sign_csr(
            &csr,
            subject,
            swarm_agent_peers::cluster::VALIDITY,
            std::time::SystemTime::now(),
        );
        let credentials = Credentials::new(&chain.expect("signs"), key).expect("credentials");
        let tasks = FakeTasks::new();
        let managers = watch::channel(managers).0;
        let description = watch::channel(Some(NodeDescription::default())).0;
        let node_config = Arc::new(watch::channel(None).0);
        let (state_sender, state) = watch::channel(SessionState::default());
        let stop = CancellationToken::new();
        let session = Session {
            node_id,
            data_path_addr: None,
            tunnel: None,
            applied_generation: None,
            network_inspector: None,
            tasks: tasks.clone(),
            log_subscriptions_tx: None,
            stream_calls_tx: None,
            usage_source: None,
            question_handlers: QuestionHandlers::default(),
            image_server: None,
            dialer: Arc::new(TlsDialer {
                epoch_guard: None,
                identity: Arc::new(LiveIdentity::new(credentials)),
                roots: watch::channel(cluster.shared.ca.roots().clone()).1,
            }),
            managers: managers.subscribe(),
            hint_rx: None,
            history_tx: watch::Sender::default(),
            stored_fallback_addrs: vec![],
            local_manager_addrs: watch::channel(own).1,
            description: description.subscribe(),
            node_config: Arc::clone(&node_config),
            stored_config_generation: Generation::of(0),
            state: Arc::new(state_sender),
            stop: stop.clone(),
        };
        Self {
            tasks,
            managers,
            description,
            node_config,
            state,
            stop,
            session: tokio::spawn(session.run()),
        }
    }
}

fn own_node() -> NodeId {
    NodeId::from_random([1; 16])
}

fn assign(from: Option<u64>, generation: u64) -> FromManager {
    FromManager::Assign(Box::new(Assignment {
        from: from.map(Generation::of),
        generation: Generation::of(generation),
        specs: vec![],
        tasks: vec![],
        removed: vec![],
        specs_removed: vec![],
        claims: None,
        networks: swarm_protocol::NetworkDelta::default(),
        payloads: PayloadDelta::default(),
    }))
}

#[tokio::test]
async fn a_session_sends_statuses_heartbeats_and_a_goodbye() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    fixture.tasks.report(1);
    let mut peer = cluster.session().await;
    peer.welcome().await;
    let first = peer.receive().await;
    assert!(
        matches!(&first, FromAgent::Statuses { seq: 1, reports } if reports.len() == 1),
        "{first:?}"
    );
    // Statuses that change while a batch is in flight go into the next batch.
    fixture.tasks.report(2);
    fixture.tasks.report(3);
    peer.send(&FromManager::StatusesAcked { seq: 1 }).await;
    let second = peer.receive().await;
    assert!(
        matches!(&second, FromAgent::Statuses { seq: 2, reports } if reports.len() == 2),
        "{second:?}"
    );
    peer.send(&FromManager::StatusesAcked { seq: 2 }).await;
    assert_eq!(peer.receive().await, FromAgent::Heartbeat);
    assert_eq!(peer.receive().await, FromAgent::Heartbeat);

    let changed = NodeDescription { hostname: "other".into(), ..NodeDescription::default() };
    fixture.description.send_replace(Some(changed.clone()));
    assert_eq!(peer.receive().await, FromAgent::Description(Box::new(changed)));

    let state = fixture.state.borrow().clone();
    assert_eq!((state.manager, state.was_accepted), (Some(cluster.addr.to_string()), true));
    assert_eq!(*fixture.tasks.0.full_reports.lock().expect("not poisoned"), 1);
    fixture.stop.cancel();
    loop {
        match peer.receive().await {
            FromAgent::Heartbeat => {}
            other => break assert!(matches!(other, FromAgent::Goodbye { .. }), "{other:?}"),
        }
    }
    with_timeout("the end", fixture.session).await.expect("no panic");
}

#[tokio::test]
async fn a_clock_that_the_manager_contradicts_is_reported() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let two_hours_ago = std::time::SystemTime::now() - std::time::Duration::from_secs(7200);
    let mut peer = cluster.session().await;
    peer.welcome_with_clock(Some(swarm_types::Timestamp::from_system(two_hours_ago))).await;
    let causes = loop {
        match peer.receive().await {
            FromAgent::Heartbeat => {}
            other => break other,
        }
    };
    let problems = peer.receive().await;
    let fault = fixture.state.borrow().clock_fault.expect("the clocks differ").to_string();
    assert!(
        fault.starts_with("this host's clock says ") && fault.ends_with(": set the clock"),
        "{fault}"
    );
    assert!(
        matches!(&causes, FromAgent::ProblemCauses(causes) if causes.clock_fault.as_ref() == Some(&fault)),
        "{causes:?}"
    );
    assert_eq!(problems, FromAgent::Problems(vec![fault]));
    fixture.stop.cancel();
}

#[tokio::test]
async fn without_an_engine_there_is_no_session() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let mut peer = cluster.session().await;
    peer.welcome().await;
    until("the session", || fixture.state.borrow().manager.is_some()).await;
    fixture.description.send_replace(None);
    until("its end", || fixture.state.borrow().manager.is_none()).await;
    assert!(fixture.state.borrow().error.contains("engine is unavailable"));
    fixture.description.send_replace(Some(NodeDescription::default()));
    let mut peer = cluster.session().await;
    peer.welcome().await;
    until("the next session", || fixture.state.borrow().manager.is_some()).await;
}

#[tokio::test]
async fn a_gap_in_assignments_brings_a_new_session() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let mut peer = cluster.session().await;
    peer.welcome().await;
    peer.send(&assign(None, 7)).await;
    until("the assignment is applied", || fixture.tasks.generation() == Generation::of(7)).await;
    peer.send(&assign(Some(8), 9)).await;
    let mut peer = cluster.session().await;
    let FromAgent::Hello(hello) = peer.receive().await else {
        panic!("a session begins with a Hello")
    };
    assert_eq!(hello.generation, Generation::of(7));
    fixture.stop.cancel();
}

#[tokio::test]
async fn stale_node_configurations_are_ignored() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let mut node_config = fixture.node_config.subscribe();
    let mut peer = cluster.session().await;
    peer.welcome().await;
    peer.send(&FromManager::Node(cluster.node_config(9, swarm_types::Role::Manager))).await;
    with_timeout("the node configuration", node_config.changed()).await.expect("the session runs");
    peer.send(&FromManager::Node(cluster.node_config(8, swarm_types::Role::Worker))).await;
    peer.send(&FromManager::Node(cluster.node_config(10, swarm_types::Role::Manager))).await;
    until("the newest node configuration", || {
        node_config.borrow().as_ref().is_some_and(|o| o.generation == Generation::of(10))
    })
    .await;
    fixture.stop.cancel();
}

#[tokio::test]
async fn the_next_manager_is_tried_when_one_is_gone_or_silent() {
    let mut cluster = FakeCluster::start().await;
    // This port accepts connections and never responds.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let own = silent.local_addr().expect("is bound").to_string();
    let started_at = std::time::Instant::now();
    let managers = vec![cluster.remote(), RemoteManager { node_id: own_node(), addr: own.clone() }];
    let fixture = Fixture::new(&cluster, managers, vec![own]);
    let mut peer = cluster.session().await;
    assert!(started_at.elapsed() >= Duration::from_secs(4), "the local manager comes first");
    peer.welcome().await;
    peer.send(&FromManager::Close(CloseReason::TryAnotherManager("stopping".into()))).await;
    until("the close reason", || fixture.state.borrow().error.contains("stopping")).await;
    assert_eq!(fixture.state.borrow().manager, None);
    fixture.stop.cancel();
}

#[tokio::test]
async fn a_refused_copy_sends_no_further_hello() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let mut peer = cluster.session().await;
    assert!(matches!(peer.receive().await, FromAgent::Hello(_)));

    peer.send(&FromManager::Close(CloseReason::SecondHost("a copy".into()))).await;

    let first = cluster.session().await.receive().await;
    assert!(matches!(first, FromAgent::CopyNotice { .. }), "{first:?}");
    assert_eq!(fixture.state.borrow().copy_refusal.as_deref(), Some("a copy"));
    fixture.stop.cancel();
}

#[tokio::test]
async fn a_removed_node_stops_reconnecting() {
    let mut cluster = FakeCluster::start().await;
    let fixture = Fixture::new(&cluster, vec![cluster.remote()], vec![]);
    let mut peer = cluster.session().await;
    peer.welcome().await;
    peer.send(&FromManager::Close(CloseReason::Removed)).await;
    until("the removal is known", || fixture.state.borrow().is_removed).await;
    let words = "rpc error: code = PermissionDenied desc = Permission denied: node 02cpx0h9c3gfeb4vd5oj7n5y9 was removed from swarm";
    let error = fixture.state.borrow().error.clone();
    assert_eq!(error.split(" node ").next(), words.split(" node ").next());
    assert!(
        tokio::time::timeout(Duration::from_secs(2), cluster.session_or_never()).await.is_err()
    );
    // A new manager list does not undo the removal.
    fixture.managers.send_replace(vec![]);
    fixture.stop.cancel();
    with_timeout("the end", fixture.session).await.expect("no panic");
}

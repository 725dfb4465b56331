//! Manages the sessions of agents: sends assignments, receives status reports, and detects dead nodes.
//!
//! Every manager serves sessions from its own applied state, and only the leader writes. A follower forwards reports and a digest of its
//! sessions to the leader. Sessions therefore survive a leader change.
//!
//! Invariants:
//! - A session acts only for the node in its certificate.
//! - Heartbeats and sessions are not replicated. Only the resulting node states enter the log.
//! - A manager that has applied less than the agent knows catches up before it sends an assignment.
//! - A new leader gives every node time to reconnect before it marks the node as down.

mod assignments;
mod attachments;
mod diagnostics;
mod draining;
mod host_probe;
mod journal;
mod leader;
mod leader_probe;
mod liveness;
mod networks;
mod node_writes;
mod outbox;
mod session;
mod statuses;
mod task_aliases;

pub use leader::Timing;

use crate::{
    loops::Loops,
    quota::Quota,
    store::{Committed, Leadership, Store},
};
use axum::{body::Body, response::Response};
use leader_probe::LeaderStatus;
use std::{
    collections::{BTreeSet, HashMap},
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_pki::NodeIdentity;
use swarm_protocol::{
    AttachRequest, AttachResponse, CloseReason, ClosedSession, DetachRequest, DiagnoseRequest, EndpointsRemoved, FindNetworkRequest,
    FindNetworkResponse, LeaderMessage, LeaderResponse, LogSubscription,
};
use swarm_types::{NetworkId, NodeDiagnosis, NodeId, SessionId, Timestamp};
use tokio::{
    sync::{Notify, broadcast, mpsc, watch},
    time::Instant,
};

/// Digests are sent at the heartbeat interval, but at least this often. A closed session or a new leader triggers one at once.
const DIGEST_PERIOD_MAX: Duration = Duration::from_secs(1);
/// The delay after a failed digest. A newly elected leader may not be ready yet.
const DIGEST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Changes of data path addresses are batched for this long. Otherwise each of a thousand joining nodes would wake a thousand sessions. A
/// session that wakes for another reason sends the addresses earlier.
const DATA_PATH_BATCH_DELAY: Duration = Duration::from_millis(200);
/// A manager that cannot reach the leader for this long redirects its agents, so that they can report through another manager within their
/// grace period. The time restarts with each new leader, and does not run while the cluster has no leader.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// Limits the queued log requests per agent. Further requests are dropped, and the caller retries.
const LOG_SUBSCRIPTIONS_QUEUED_MAX: usize = 64;

/// A message did not reach the leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    #[error("the swarm does not have a leader")]
    NoLeader,
    #[error("the leader did not respond: {0}")]
    Failed(String),
}

pub type LinkFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The dispatcher's connection to the leader, which may be this manager, and to the other managers.
pub trait LeaderLink: Send + Sync {
    fn send(&self, message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>>;

    /// Whether another manager accepts a connection within a few seconds.
    fn accepts_connections<'a>(&'a self, addr: &'a str) -> LinkFuture<'a, bool>;

    /// Whether a quorum of the managers, including this one, reports that there is no leader.
    fn is_leaderless(&self) -> LinkFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// This manager's time; `None` if the other managers contradict its clock.
    fn clock(&self) -> Option<Timestamp> {
        None
    }

    /// Waits until the nodes with sessions on other managers have confirmed the removal.
    fn wait_for_remote_drain<'a>(&'a self, _removal: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// A handle to the dispatcher. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher {
    shared: Arc<DispatcherState>,
}

pub(crate) struct DispatcherState {
    pub(crate) store: Store,
    pub(crate) link: Arc<dyn LeaderLink>,
    pub(crate) timing: Timing,
    sessions: Mutex<HashMap<NodeId, SessionHandle>>,
    /// Sessions that are being opened, by the node of the certificate.
    opening: Quota<String>,
    /// Bytes of frames that each node has not read.
    unread: Quota<String>,
    journal: Mutex<journal::Journal>,
    /// Signals that the journal grew, or that a session sent or confirmed network changes, or ended.
    progress: watch::Sender<()>,
    /// Signals that a node's data path address changed.
    data_path_changed: Notify,
    drains: draining::PendingDrains,
    diagnoses: diagnostics::PendingDiagnoses,
    closed: Mutex<Vec<ClosedSession>>,
    digest_now: Notify,
    leader: leader::LeaderHandle,
    leader_status: watch::Sender<LeaderStatus>,
    loops: Loops,
    stopping: watch::Sender<bool>,
}

/// Carries a request id and the network to diagnose; `None` means all networks.
type DiagnoseSender = mpsc::Sender<(u64, Option<NetworkId>)>;

/// The receiving ends of a [`SessionHandle`].
struct SessionInbox {
    wake: Arc<Notify>,
    closing: watch::Receiver<Option<CloseReason>>,
    diagnose_rx: mpsc::Receiver<(u64, Option<NetworkId>)>,
    log_subscriptions: mpsc::Receiver<LogSubscription>,
}

/// Controls a session on this manager.
struct SessionHandle {
    session_id: SessionId,
    /// Signals a change that affects the node.
    wake: Arc<Notify>,
    /// Closes the session when set.
    close: watch::Sender<Option<CloseReason>>,
    diagnose_tx: DiagnoseSender,
    progress: draining::NetworkProgress,
    log_subscriptions: mpsc::Sender<LogSubscription>,
}

impl Dispatcher {
    /// Starts the dispatcher's loops.
    #[must_use]
    pub fn start(store: Store, link: Arc<dyn LeaderLink>, timing: Timing) -> Self {
        let loops = Loops::default();
        let leader = leader::LeaderHandle::start(&loops, store.clone(), timing, Arc::clone(&link));
        // Subscribing before reading the state ensures that no entry is missed.
        let changes = store.subscribe();
        let journal = journal::Journal::new(store.state());
        let shared = DispatcherState {
            store,
            link,
            timing,
            sessions: Mutex::default(),
            opening: Quota::new(session::OPENING_MAX),
            unread: Quota::new(session::UNREAD_BYTES_MAX),
            journal: Mutex::new(journal),
            progress: watch::Sender::new(()),
            data_path_changed: Notify::new(),
            drains: draining::PendingDrains::default(),
            diagnoses: diagnostics::PendingDiagnoses::default(),
            closed: Mutex::default(),
            digest_now: Notify::new(),
            leader,
            leader_status: watch::Sender::new(LeaderStatus::Unknown { since: Instant::now() }),
            loops: loops.clone(),
            stopping: watch::Sender::new(false),
        };
        let shared = Arc::new(shared);
        loops.spawn("session wake-ups", wake_sessions(Arc::clone(&shared), changes));
        loops.spawn("data path addresses", announce_data_paths(Arc::clone(&shared)));
        loops.spawn("session digests", send_digests(Arc::clone(&shared)));
        loops.spawn("leader probe", leader_probe::watch(Arc::clone(&shared)));
        Self { shared }
    }

    /// Waits until one of the dispatcher's loops has ended, and returns its name. The loops end only when Raft stops.
    pub async fn ended(&self) -> &'static str {
        self.shared.loops.ended().await
    }

    /// Opens a session. The request body carries the agent's frames, and the response body carries the manager's.
    pub async fn session(&self, peer: NodeIdentity, from: SocketAddr, body: Body) -> Response {
        session::open(Arc::clone(&self.shared), peer, from, body)
    }

    /// Whether this manager knows a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        *self.shared.store.leadership().borrow() != Leadership::None
    }

    /// Handles a message for the leader, from this manager or another one.
    pub async fn handle_leader_message(&self, from: NodeId, message: LeaderMessage) -> LeaderResponse {
        tracing::trace!(%from, ?message, "message for the leader");
        self.shared.leader.handle(message).await
    }

    /// Waits until the nodes with sessions on this manager have confirmed the removal, or the drain times out.
    pub async fn wait_for_drain(&self, removal: &EndpointsRemoved) {
        // The requesting manager has the same timeout.
        let _ = tokio::time::timeout(draining::DRAIN_TIMEOUT, draining::wait_for_local_drain(&self.shared, removal)).await;
    }

    /// Resolves the name or id of an attachable network.
    pub async fn find_network(&self, request: &FindNetworkRequest) -> FindNetworkResponse {
        attachments::find(&self.shared.store, request).await
    }

    /// Collects network diagnoses from the nodes with sessions on this manager. Omits nodes that do not respond in time.
    pub async fn diagnose(&self, request: DiagnoseRequest) -> Vec<NodeDiagnosis> {
        diagnostics::diagnose_local(&self.shared, request).await
    }

    /// Asks the leader to attach a standalone container to a network.
    pub async fn attach(&self, node_id: NodeId, request: AttachRequest) -> AttachResponse {
        match self.shared.link.send(LeaderMessage::Attach { node_id, request }).await {
            Ok(LeaderResponse::Attached(response)) => *response,
            Ok(other) => AttachResponse::Unavailable(format!("the leader did not handle the request: {other:?}")),
            Err(error) => AttachResponse::Unavailable(error.to_string()),
        }
    }

    /// Asks the leader to remove attachments of standalone containers.
    pub async fn detach(&self, node_id: NodeId, request: DetachRequest) -> Result<(), LinkError> {
        match self.shared.link.send(LeaderMessage::Detach { node_id, request }).await? {
            LeaderResponse::Done => Ok(()),
            LeaderResponse::NotLeader => Err(LinkError::NoLeader),
            other => Err(LinkError::Failed(format!("{other:?}"))),
        }
    }

    /// Requests that `nodes` connect to a manager and send logs. Returns the nodes without a session here. Delivery is not guaranteed.
    #[must_use]
    pub fn request_logs(&self, nodes: &[NodeId], subscription: &LogSubscription) -> Vec<NodeId> {
        let sessions = self.shared.sessions.lock().expect("the lock is not poisoned");
        let mut elsewhere = nodes.to_vec();
        elsewhere.retain(|node| match sessions.get(node) {
            Some(entry) => {
                // A full queue means a slow agent. The caller retries.
                let _ = entry.log_subscriptions.try_send(subscription.clone());
                false
            }
            None => true,
        });
        elsewhere
    }

    /// Reports that a node left the swarm. If that fails, the leader notices the missing session.
    pub async fn node_left(&self, node_id: NodeId) {
        if let Err(error) = self.shared.link.send(LeaderMessage::NodeLeft { node_id }).await {
            tracing::debug!(%node_id, %error, "could not notify the leader that a node left");
        }
    }

    /// Redirects all agents to other managers and rejects new sessions.
    pub fn stop(&self) {
        self.shared.stopping.send_replace(true);
        self.shared.redirect_agents("this manager stops");
    }
}

impl DispatcherState {
    /// Adds a session, and closes the node's previous one.
    fn add_session(&self, node_id: NodeId, session_id: SessionId) -> SessionInbox {
        let wake = Arc::new(Notify::new());
        let close = watch::Sender::new(None);
        let (diagnose_tx, diagnose_rx) = mpsc::channel(diagnostics::REQUESTS_QUEUED_MAX);
        let (log_subscriptions, subscriptions_rx) = mpsc::channel(LOG_SUBSCRIPTIONS_QUEUED_MAX);
        let reached =
            SessionInbox { wake: Arc::clone(&wake), closing: close.subscribe(), diagnose_rx, log_subscriptions: subscriptions_rx };
        let entry =
            SessionHandle { session_id, wake, close, diagnose_tx, progress: draining::NetworkProgress::default(), log_subscriptions };
        let old = self.sessions.lock().expect("the lock is not poisoned").insert(node_id, entry);
        if let Some(old) = old {
            old.close.send_replace(Some(CloseReason::Replaced));
        }
        reached
    }

    /// Removes a session and triggers a digest, unless a newer session replaced it.
    fn remove_session(&self, closed: ClosedSession) {
        let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
        if sessions.get(&closed.node_id).is_some_and(|e| e.session_id == closed.session_id) {
            sessions.remove(&closed.node_id);
            drop(sessions);
            self.progress.send_replace(());
            self.closed.lock().expect("the lock is not poisoned").push(closed);
            self.digest_now.notify_one();
        }
    }

    /// Closes all sessions, so that their agents connect to another manager.
    fn redirect_agents(&self, reason: &str) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        for entry in sessions.values() {
            entry.close.send_replace(Some(CloseReason::TryAnotherManager(reason.into())));
        }
    }

    /// Records a session's networks, whose changes wake it, and the log index that it has `processed`. `sent` is the generation of an
    /// assignment with network changes.
    fn record_networks<'a>(
        &self,
        node_id: NodeId,
        session_id: SessionId,
        networks: impl Iterator<Item = &'a NetworkId> + Clone,
        processed: u64,
        sent: Option<u64>,
    ) {
        let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            let progress = &mut entry.progress;
            progress.processed = progress.processed.max(processed);
            progress.sent = sent.unwrap_or(progress.sent);
            if !progress.networks.iter().eq(networks.clone()) {
                progress.networks = networks.copied().collect();
                // Earlier changes of the new networks did not wake this session.
                entry.wake.notify_one();
            }
        }
        drop(sessions);
        self.progress.send_replace(());
    }

    /// Records the generation that a node has confirmed.
    fn record_applied(&self, node_id: NodeId, session_id: SessionId, generation: u64) {
        let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            entry.progress.applied = entry.progress.applied.max(Some(generation));
        }
        drop(sessions);
        self.progress.send_replace(());
    }

    /// Wakes the sessions whose node is on one of the networks.
    fn wake_on_networks(&self, networks: &BTreeSet<NetworkId>) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        sessions.values().filter(|e| !e.progress.networks.is_disjoint(networks)).for_each(|e| e.wake.notify_one());
    }

    fn wake(&self, nodes: Option<&BTreeSet<NodeId>>) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        match nodes {
            None => sessions.values().for_each(|e| e.wake.notify_one()),
            Some(nodes) => nodes.iter().filter_map(|n| sessions.get(n)).for_each(|e| e.wake.notify_one()),
        }
    }
}

/// Adds each committed entry to the journal, and wakes only the affected sessions.
async fn wake_sessions(shared: Arc<DispatcherState>, mut changes: broadcast::Receiver<Arc<Committed>>) {
    loop {
        match changes.recv().await {
            Ok(committed) => {
                // Computed outside the journal's lock, which the sessions need.
                let effect = journal::EntryEffect::of(&committed);
                let (nodes, networks, changes_data_path) = (effect.nodes.clone(), effect.networks.clone(), effect.changes_data_path());
                let mut journal = shared.journal.lock().expect("the lock is not poisoned");
                if committed.replaced {
                    *journal = journal::Journal::new(committed.state.clone());
                } else {
                    journal.push(&committed.state, effect);
                }
                drop(journal);
                shared.progress.send_replace(());
                shared.wake(nodes.as_ref());
                shared.wake_on_networks(&networks);
                if changes_data_path {
                    shared.data_path_changed.notify_one();
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {
                *shared.journal.lock().expect("the lock is not poisoned") = journal::Journal::new(shared.store.state());
                shared.progress.send_replace(());
                shared.wake(None);
            }
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Wakes all sessions with networks after data path addresses changed.
async fn announce_data_paths(shared: Arc<DispatcherState>) {
    loop {
        shared.data_path_changed.notified().await;
        tokio::time::sleep(DATA_PATH_BATCH_DELAY).await;
        let sessions = shared.sessions.lock().expect("the lock is not poisoned");
        sessions.values().filter(|e| !e.progress.networks.is_empty()).for_each(|e| e.wake.notify_one());
    }
}

/// Runs until Raft stops.
async fn send_digests(shared: Arc<DispatcherState>) {
    let mut leadership = shared.store.leadership();
    let mut reached = Instant::now();
    let mut leader = Leadership::None;
    loop {
        let closed = std::mem::take(&mut *shared.closed.lock().expect("the lock is not poisoned"));
        let connected = {
            let sessions = shared.sessions.lock().expect("the lock is not poisoned");
            sessions.iter().map(|(n, e)| (*n, e.session_id)).collect()
        };
        let current = leadership.borrow_and_update().clone();
        let has_leader = current != Leadership::None;
        if has_leader && current != leader {
            (leader, reached) = (current, Instant::now());
        }
        let sent = async {
            let digest = LeaderMessage::Digest { connected, closed: closed.clone() };
            has_leader && matches!(shared.link.send(digest).await, Ok(LeaderResponse::Done))
        };
        // An unresponsive leader must not delay the digest for its successor.
        let sent = tokio::select! {
            sent = tokio::time::timeout(LEADERLESS_MAX, sent) => sent.unwrap_or(false),
            changed = leadership.changed() => if changed.is_err() { return } else { false },
        };
        if sent || *shared.leader_status.borrow() == LeaderStatus::NoLeader {
            reached = Instant::now();
        }
        if !sent {
            // The next digest repeats the closed sessions.
            shared.closed.lock().expect("the lock is not poisoned").extend(closed);
        }
        if reached.elapsed() >= LEADERLESS_MAX {
            shared.redirect_agents("this manager reaches no leader");
            // A new leader needs only the connected sessions.
            shared.closed.lock().expect("the lock is not poisoned").clear();
        }
        if !sent && leadership.has_changed().unwrap_or(true) {
            continue;
        }
        let period = shared.timing.heartbeat_interval(&shared.store.state()).min(DIGEST_PERIOD_MAX);
        tokio::select! {
            () = tokio::time::sleep(if has_leader && !sent { DIGEST_RETRY_DELAY } else { period }) => {}
            () = shared.digest_now.notified() => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

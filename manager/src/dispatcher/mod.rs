//! Agents: their sessions, the orders they get, what they report, and whether they live.
//!
//! Any manager holds sessions and streams orders from its own applied state; only the leader writes. So a leader change
//! leaves sessions alone: a follower hands reports and a digest of who is connected to whoever leads.
//!
//! What always holds:
//! - A node speaks only for itself: the node of a session is the one in its certificate.
//! - Heartbeats and sessions stay out of the log; only their verdicts go in.
//! - A manager that has applied less than an agent already knows catches up before it speaks.
//! - A new leader declares no node down before the node had its whole grace to speak.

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
use leader_probe::WhoLeads;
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

/// Every manager tells the leader at least this often who is connected to it, and as often as agents send heartbeats if that is
/// more often. It does so at once when a session ends or the leader changes.
const DIGEST_PERIOD_MAX: Duration = Duration::from_secs(1);
/// After a leader did not take a digest: one that was just elected may not know yet that it leads.
const DIGEST_AGAIN: Duration = Duration::from_millis(100);
/// A node's new place in the data path is told to the others after this time, together with those of all that came meanwhile:
/// otherwise a thousand nodes that join at once would wake a thousand sessions each. Who shares a network with a task of the
/// node is told with that.
const PLACES_TOLD_EVERY: Duration = Duration::from_millis(200);
/// A manager that does not reach the leader for this time sends its agents elsewhere: another manager may, and the leader must
/// hear of them within two heartbeat periods. Time in which nobody leads does not count, however long an election takes, and
/// another leader, who gives the nodes all of their time anew, is given all of this as well.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// Calls for logs that wait for one agent at most. More are dropped: whoever calls does so again.
const LOG_CALLS_WAITING_MAX: usize = 64;

/// Why a message did not get to the leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkError {
    /// Nobody leads.
    #[error("the swarm does not have a leader")]
    NoLeader,
    /// The leader did not answer.
    #[error("the leader did not answer: {0}")]
    Failed(String),
}

/// A future of [`LeaderLink`].
pub type LinkFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The way to the leader, over the network or back into this dispatcher, and to the hosts of other managers.
pub trait LeaderLink: Send + Sync {
    /// Sends one message.
    fn send(&self, message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>>;

    /// Whether another manager takes a connection; `false` when it is refused, or nothing is heard for some seconds.
    fn accepts_connections<'a>(&'a self, addr: &'a str) -> LinkFuture<'a, bool>;

    /// Whether nobody leads, this manager included, as a majority of the managers says. `false` also when too few answer.
    fn nobody_leads(&self) -> LinkFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// What this manager's clock says; `None` if the other managers contradict it.
    fn clock(&self) -> Option<Timestamp> {
        None
    }

    /// Ends when the nodes with sessions on the other managers know that something left; at once without other managers.
    fn left_elsewhere<'a>(&'a self, _left: &'a EndpointsRemoved) -> LinkFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// The room's handle. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher {
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) store: Store,
    pub(crate) link: Arc<dyn LeaderLink>,
    pub(crate) timing: Timing,
    sessions: Mutex<HashMap<NodeId, Entry>>,
    /// Sessions that are being opened, by the node of the certificate.
    opening: Quota<String>,
    /// Bytes of frames that each node has not read.
    unread: Quota<String>,
    /// What changed on networks lately.
    journal: Mutex<journal::Journal>,
    /// Changes when the journal grew, and when a session told or heard something of networks, or ended.
    progress: watch::Sender<()>,
    /// A node's place in the data path changed.
    moved: Notify,
    leaving: draining::Leaving,
    /// Questions to nodes about what they hold.
    asked: diagnostics::Asked,
    closed: Mutex<Vec<ClosedSession>>,
    digest_now: Notify,
    leader: leader::LeaderHandle,
    who_leads: watch::Sender<WhoLeads>,
    loops: Loops,
    stopping: watch::Sender<bool>,
}

/// Numbered questions of what a node holds, all of it or of one network.
type Questions = mpsc::Sender<(u64, Option<NetworkId>)>;

/// What reaches a session from outside.
struct Reached {
    wake: Arc<Notify>,
    closing: watch::Receiver<Option<CloseReason>>,
    questions: mpsc::Receiver<(u64, Option<NetworkId>)>,
    /// Managers want to read the node's logs.
    log_calls: mpsc::Receiver<LogSubscription>,
}

/// A session that runs here.
struct Entry {
    session_id: SessionId,
    /// Something that concerns the node changed.
    wake: Arc<Notify>,
    /// Set to end the session from outside.
    close: watch::Sender<Option<CloseReason>>,
    questions: Questions,
    /// What the node knows of networks.
    carried: draining::Carried,
    /// What to call the node for.
    log_calls: mpsc::Sender<LogSubscription>,
}

impl Dispatcher {
    /// Starts the room's loops.
    #[must_use]
    pub fn start(store: Store, link: Arc<dyn LeaderLink>, timing: Timing) -> Self {
        let loops = Loops::default();
        let leader = leader::LeaderHandle::start(&loops, store.clone(), timing, Arc::clone(&link));
        // Subscribed before the state is read: no entry is in neither.
        let changes = store.subscribe();
        let journal = journal::Journal::new(store.state());
        let inner = Inner {
            store,
            link,
            timing,
            sessions: Mutex::default(),
            opening: Quota::new(session::OPENING_MAX),
            unread: Quota::new(session::UNREAD_BYTES_MAX),
            journal: Mutex::new(journal),
            progress: watch::Sender::new(()),
            moved: Notify::new(),
            leaving: draining::Leaving::default(),
            asked: diagnostics::Asked::default(),
            closed: Mutex::default(),
            digest_now: Notify::new(),
            leader,
            who_leads: watch::Sender::new(WhoLeads::Unknown { since: Instant::now() }),
            loops: loops.clone(),
            stopping: watch::Sender::new(false),
        };
        let inner = Arc::new(inner);
        loops.spawn("session wake-ups", wake_sessions(Arc::clone(&inner), changes));
        loops.spawn("data path addresses", tell_places(Arc::clone(&inner)));
        loops.spawn("session digests", send_digests(Arc::clone(&inner)));
        loops.spawn("leader probe", leader_probe::watch(Arc::clone(&inner)));
        Self { inner }
    }

    /// Waits until one of the dispatcher's loops has ended, and returns its name. The loops end only when consensus stops.
    pub async fn ended(&self) -> &'static str {
        self.inner.loops.ended().await
    }

    /// Answers `POST /session`: the request body is the agent's side, the response body ours.
    pub async fn session(&self, peer: NodeIdentity, from: SocketAddr, body: Body) -> Response {
        session::open(Arc::clone(&self.inner), peer, from, body)
    }

    /// Whether this manager knows a leader.
    #[must_use]
    pub fn is_led(&self) -> bool {
        *self.inner.store.leadership().borrow() != Leadership::None
    }

    /// Takes a message for the leader, from this manager or another one.
    pub async fn take(&self, from: NodeId, message: LeaderMessage) -> LeaderResponse {
        tracing::trace!(%from, ?message, "message for the leader");
        self.inner.leader.take(message).await
    }

    /// Ends when the nodes with sessions here know that something left names and load balancing, or after some seconds.
    pub async fn left(&self, left: &EndpointsRemoved) {
        // Whoever asks waits no longer either.
        let _ = tokio::time::timeout(draining::DRAIN_MAX, draining::left_here(&self.inner, left)).await;
    }

    /// Tells which network is meant that containers may attach to.
    pub async fn find_network(&self, request: &FindNetworkRequest) -> FindNetworkResponse {
        attachments::find(&self.inner.store, request).await
    }

    /// What the nodes with sessions here hold of cluster networks. Those that do not answer in time are left out.
    pub async fn diagnose(&self, asked: DiagnoseRequest) -> Vec<NodeDiagnosis> {
        diagnostics::diagnose_here(&self.inner, asked).await
    }

    /// Attaches a container of a node, wherever the leader is.
    pub async fn attach(&self, node_id: NodeId, request: AttachRequest) -> AttachResponse {
        match self.inner.link.send(LeaderMessage::Attach { node_id, request }).await {
            Ok(LeaderResponse::Attached(answer)) => *answer,
            Ok(other) => AttachResponse::Unavailable(format!("the leader did not decide: {other:?}")),
            Err(error) => AttachResponse::Unavailable(error.to_string()),
        }
    }

    /// Notes that containers of a node are on networks no more, wherever the leader is.
    ///
    /// # Errors
    /// Why it is not noted yet.
    pub async fn detach(&self, node_id: NodeId, request: DetachRequest) -> Result<(), LinkError> {
        match self.inner.link.send(LeaderMessage::Detach { node_id, request }).await? {
            LeaderResponse::Done => Ok(()),
            LeaderResponse::NotLeader => Err(LinkError::NoLeader),
            other => Err(LinkError::Failed(format!("{other:?}"))),
        }
    }

    /// Calls nodes to come to a manager with their logs. Gives those that have no session here. Whether one that has does come
    /// is for the caller to see.
    #[must_use]
    pub fn call_for_logs(&self, nodes: &[NodeId], call: &LogSubscription) -> Vec<NodeId> {
        let sessions = self.inner.sessions.lock().expect("nothing panics while holding it");
        let mut elsewhere = nodes.to_vec();
        elsewhere.retain(|node| match sessions.get(node) {
            Some(entry) => {
                // With so many waiting it is the agent that is slow, and it is called again.
                let _ = entry.log_calls.try_send(call.clone());
                false
            }
            None => true,
        });
        elsewhere
    }

    /// A node said that it leaves the swarm. Best effort: an unreachable leader finds out by the missing session.
    pub async fn node_left(&self, node_id: NodeId) {
        if let Err(error) = self.inner.link.send(LeaderMessage::NodeLeft { node_id }).await {
            tracing::debug!(%node_id, %error, "could not tell the leader that a node left");
        }
    }

    /// Ends every session, telling the agents to go elsewhere; no new one is taken.
    pub fn stop(&self) {
        self.inner.stopping.send_replace(true);
        self.inner.send_elsewhere("this manager stops");
    }
}

impl Inner {
    /// Notes a session that runs here from now on; an older one of the node ends.
    fn enter(&self, node_id: NodeId, session_id: SessionId) -> Reached {
        let wake = Arc::new(Notify::new());
        let close = watch::Sender::new(None);
        let (questions, asked) = mpsc::channel(diagnostics::QUESTIONS_MAX);
        let (log_calls, called) = mpsc::channel(LOG_CALLS_WAITING_MAX);
        let reached = Reached { wake: Arc::clone(&wake), closing: close.subscribe(), questions: asked, log_calls: called };
        let entry = Entry { session_id, wake, close, questions, carried: draining::Carried::default(), log_calls };
        let old = self.sessions.lock().expect("nothing panics while holding it").insert(node_id, entry);
        if let Some(old) = old {
            old.close.send_replace(Some(CloseReason::Replaced));
        }
        reached
    }

    /// Notes that a session ended, unless a newer one of the node took its place, and tells the leader soon.
    fn exit(&self, closed: ClosedSession) {
        let mut sessions = self.sessions.lock().expect("nothing panics while holding it");
        if sessions.get(&closed.node_id).is_some_and(|e| e.session_id == closed.session_id) {
            sessions.remove(&closed.node_id);
            drop(sessions);
            self.progress.send_replace(());
            self.closed.lock().expect("nothing panics while holding it").push(closed);
            self.digest_now.notify_one();
        }
    }

    /// Ends every session.
    fn send_elsewhere(&self, reason: &str) {
        let sessions = self.sessions.lock().expect("nothing panics while holding it");
        for entry in sessions.values() {
            entry.close.send_replace(Some(CloseReason::TryAnotherManager(reason.into())));
        }
    }

    /// Notes which networks a session tells of, so that it is woken when something changes on them, and how far it looked.
    /// `told` is the generation of an assignment that says something of networks.
    fn note_networks<'a>(
        &self,
        node_id: NodeId,
        session_id: SessionId,
        networks: impl Iterator<Item = &'a NetworkId> + Clone,
        seen: u64,
        told: Option<u64>,
    ) {
        let mut sessions = self.sessions.lock().expect("nothing panics while holding it");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            let carried = &mut entry.carried;
            carried.seen = carried.seen.max(seen);
            carried.told = told.unwrap_or(carried.told);
            if !carried.networks.iter().eq(networks.clone()) {
                carried.networks = networks.copied().collect();
                // What changed on them before they were noted woke nobody.
                entry.wake.notify_one();
            }
        }
        drop(sessions);
        self.progress.send_replace(());
    }

    /// Notes what the node of a session confirmed.
    fn note_applied(&self, node_id: NodeId, session_id: SessionId, generation: u64) {
        let mut sessions = self.sessions.lock().expect("nothing panics while holding it");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            entry.carried.applied = entry.carried.applied.max(Some(generation));
        }
        drop(sessions);
        self.progress.send_replace(());
    }

    /// Wakes the sessions that tell of one of the networks.
    fn wake_on(&self, networks: &BTreeSet<NetworkId>) {
        let sessions = self.sessions.lock().expect("nothing panics while holding it");
        sessions.values().filter(|e| !e.carried.networks.is_disjoint(networks)).for_each(|e| e.wake.notify_one());
    }

    fn wake(&self, nodes: Option<&BTreeSet<NodeId>>) {
        let sessions = self.sessions.lock().expect("nothing panics while holding it");
        match nodes {
            None => sessions.values().for_each(|e| e.wake.notify_one()),
            Some(nodes) => nodes.iter().filter_map(|n| sessions.get(n)).for_each(|e| e.wake.notify_one()),
        }
    }
}

/// Wakes the sessions that a committed entry concerns, and no others.
async fn wake_sessions(inner: Arc<Inner>, mut changes: broadcast::Receiver<Arc<Committed>>) {
    loop {
        match changes.recv().await {
            Ok(committed) => {
                // Before the journal is locked: sessions wait for that.
                let effect = journal::Effect::of(&committed);
                let (nodes, networks, moves) = (effect.nodes.clone(), effect.networks.clone(), effect.moves());
                let mut journal = inner.journal.lock().expect("nothing panics while holding it");
                if committed.replaced {
                    *journal = journal::Journal::new(committed.state.clone());
                } else {
                    journal.push(&committed.state, effect);
                }
                drop(journal);
                inner.progress.send_replace(());
                inner.wake(nodes.as_ref());
                inner.wake_on(&networks);
                if moves {
                    inner.moved.notify_one();
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {
                *inner.journal.lock().expect("nothing panics while holding it") = journal::Journal::new(inner.store.state());
                inner.progress.send_replace(());
                inner.wake(None);
            }
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Wakes the sessions that tell of networks when nodes have new places in the data path, every so often.
async fn tell_places(inner: Arc<Inner>) {
    loop {
        inner.moved.notified().await;
        tokio::time::sleep(PLACES_TOLD_EVERY).await;
        let sessions = inner.sessions.lock().expect("nothing panics while holding it");
        sessions.values().filter(|e| !e.carried.networks.is_empty()).for_each(|e| e.wake.notify_one());
    }
}

/// Keeps the leader informed of who is connected here.
async fn send_digests(inner: Arc<Inner>) {
    let mut leadership = inner.store.leadership();
    let mut reached = Instant::now();
    let mut leader = Leadership::None;
    loop {
        let closed = std::mem::take(&mut *inner.closed.lock().expect("nothing panics while holding it"));
        let connected = {
            let sessions = inner.sessions.lock().expect("nothing panics while holding it");
            sessions.iter().map(|(n, e)| (*n, e.session_id)).collect()
        };
        let now_leads = leadership.borrow_and_update().clone();
        let led = now_leads != Leadership::None;
        if led && now_leads != leader {
            (leader, reached) = (now_leads, Instant::now());
        }
        let sent = async {
            let digest = LeaderMessage::Digest { connected, closed: closed.clone() };
            led && matches!(inner.link.send(digest).await, Ok(LeaderResponse::Done))
        };
        // A leader that fell silent must not keep its successor waiting for this digest.
        let sent = tokio::select! {
            sent = tokio::time::timeout(LEADERLESS_MAX, sent) => sent.unwrap_or(false),
            changed = leadership.changed() => if changed.is_err() { return } else { false },
        };
        if sent || *inner.who_leads.borrow() == WhoLeads::Nobody {
            reached = Instant::now();
        }
        if !sent {
            // The next digest says it again.
            inner.closed.lock().expect("nothing panics while holding it").extend(closed);
        }
        if reached.elapsed() >= LEADERLESS_MAX {
            inner.send_elsewhere("this manager reaches no leader");
            // Their ends matter to nobody who could not be told; a new leader starts from who is connected.
            inner.closed.lock().expect("nothing panics while holding it").clear();
        }
        if !sent && leadership.has_changed().unwrap_or(true) {
            continue;
        }
        let period = inner.timing.beat(&inner.store.state()).min(DIGEST_PERIOD_MAX);
        tokio::select! {
            () = tokio::time::sleep(if led && !sent { DIGEST_AGAIN } else { period }) => {}
            () = inner.digest_now.notified() => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

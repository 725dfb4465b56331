//! Runs the leader's side of the dispatcher: tracks node liveness, and commits the agents' reports
//! to the replicated state.

pub(crate) mod attachments;
mod copies;
mod copy_deadlines;
pub(crate) mod host_choice;
mod host_probe;
mod liveness;
mod node_claims;
mod node_writes;
mod statuses;
mod timing;
mod write_result;

pub use timing::Timing;

use crate::{LeaderLink, now};
use copy_deadlines::CopyDeadlines;
use host_probe::find_dead_hosts;
use liveness::{Liveness, LivenessChange};
use node_writes::{NodeUpdate, NodeWrites};
use statuses::{StatusRequest, commit_statuses};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{CloseReason, LeaderMessage, LeaderResponse};
use swarm_state::{Key, Node, Object};
use swarm_store::{Leadership, Store, barrier::TermBarrier, loops::Loops};
use swarm_types::{
    NodeId, NodeState, Release, Timestamp, causes::NodeCauses, limits::truncate_status_text,
};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::Instant,
};

/// A full queue makes the senders wait.
const MESSAGES_WAITING_MAX: usize = 4096;
/// The longest time between two liveness checks.
const TICK_MAX: Duration = Duration::from_secs(1);
/// A tick that is this late means that the process was paused and could not read heartbeats.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(2);
/// After a restore, nodes have this much more time to connect. The operator may have to point each
/// of them to the new manager.
const RESTORE_GRACE: Duration = Duration::from_secs(120);
/// A node that knows a newer state, or whose release is too old, keeps running its tasks. So it
/// stays up for this long after each refused session. Its agent dials all lost managers between two
/// attempts.
const REFUSAL_GRACE: Duration = Duration::from_secs(120);
/// After a manager has moved, no node goes down for this long. Its agents must notice their dead
/// connections, and may dial old addresses.
const MOVE_GRACE: Duration = Duration::from_secs(30);

struct LeaderRequest {
    message: LeaderMessage,
    response_tx: oneshot::Sender<LeaderResponse>,
}

/// Sends messages to the leader's loop.
#[derive(Clone)]
pub(crate) struct LeaderHandle {
    requests: mpsc::Sender<LeaderRequest>,
    term_start_rx: watch::Receiver<Instant>,
}

impl LeaderHandle {
    pub(crate) fn start(
        loops: &Loops,
        store: Store,
        timing: Timing,
        link: Arc<dyn LeaderLink>,
    ) -> Self {
        let (requests, queue) = mpsc::channel(MESSAGES_WAITING_MAX);
        let (statuses, status_queue) = mpsc::channel(MESSAGES_WAITING_MAX);
        let (term_start_tx, term_start_rx) = watch::channel(Instant::now());
        loops.spawn(
            "node liveness",
            run(store.clone(), timing, link, queue, statuses, term_start_tx),
        );
        loops.spawn("task statuses", commit_statuses(store, status_queue));
        Self { requests, term_start_rx }
    }

    pub(crate) fn term_started_at(&self) -> Instant {
        *self.term_start_rx.borrow()
    }

    pub(crate) async fn handle(&self, message: LeaderMessage) -> LeaderResponse {
        let (response_tx, response_rx) = oneshot::channel();
        if self.requests.send(LeaderRequest { message, response_tx }).await.is_err() {
            return LeaderResponse::Failed("the dispatcher stopped".into());
        }

        // The loop drops pending requests when it loses leadership.
        response_rx.await.unwrap_or(LeaderResponse::NotLeader)
    }
}

async fn run(
    store: Store,
    timing: Timing,
    link: Arc<dyn LeaderLink>,
    mut queue: mpsc::Receiver<LeaderRequest>,
    statuses: mpsc::Sender<StatusRequest>,
    term_start_tx: watch::Sender<Instant>,
) {
    let mut leadership = store.leadership();
    let mut barrier = TermBarrier::default();
    loop {
        let current: Leadership = leadership.borrow_and_update().clone();
        if !current.is_own() {
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                request = queue.recv() => match request {
                    // A sender that gave up retries anyway.
                    Some(request) => drop(request.response_tx.send(LeaderResponse::NotLeader)),
                    None => return,
                },
            }
            continue;
        }

        // The requests wait in their queue meanwhile.
        tokio::select! {
            biased;
            () = barrier.wait(&store, &current) => {}
            changed = leadership.changed() => if changed.is_ok() { continue } else { return },
        }

        let mut changes = store.subscribe_without_payloads();
        let mut term = LeaderTerm::new(&store, timing, &link, statuses.clone());
        term.track_copies();
        term_start_tx.send_replace(Instant::now());

        // Each term starts with fresh liveness, because agents may have reported to another leader
        // in between.
        while *leadership.borrow_and_update() == current {
            term.writes.start(&store, &term.liveness);
            let pause = term.time_to_next_tick();
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                request = queue.recv() => match request {
                    Some(request) => term.handle(request),
                    None => return,
                },
                committed = changes.recv() => match committed {
                    Ok(committed) if !committed.replaced => term.apply_events(&committed.events),
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => term.resync_nodes(),
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                stored = term.writes.commit_finished() => if !stored { term.requeue_liveness() },
                Some(node) = term.dead_hosts.recv() => term.handle_dead_host(node),
                () = tokio::time::sleep(pause) => {}
            }

            term.tick();
        }
    }
}

/// The agent and the status of its node both show this text.
pub(crate) fn describe_outdated_agent() -> String {
    format!(
        "a manager of release {} refuses the agent of this host, which is too old: upgrade the \
         host to release {} first; its tasks keep running, and receive no changes",
        Release::CURRENT,
        Release::OLDEST_PEER
    )
}

/// A manager that advertises a host name changes only its data path address.
fn has_moved(old: &Node, new: &Node) -> bool {
    let is_manager = old.manager_addr.is_some() && new.manager_addr.is_some();
    let has_new_manager_addr = old.manager_addr != new.manager_addr;
    let has_new_data_path = old.data_path_addr.is_some_and(|ip| Some(ip) != new.data_path_addr);

    is_manager && (has_new_manager_addr || has_new_data_path)
}

/// Starts at the wall-clock time and ignores later steps of the host's clock.
struct MonotonicClock {
    base: Timestamp,
    started: Instant,
}

impl MonotonicClock {
    fn start() -> Self {
        Self { base: now(), started: Instant::now() }
    }

    fn now(&self) -> Timestamp {
        self.base.after(self.started.elapsed())
    }
}

struct LeaderTerm {
    store: Store,
    timing: Timing,
    /// The grace period that the deadlines were last adapted to.
    applied_grace: Duration,
    /// The end of [`RESTORE_GRACE`], or the start of the term.
    restore_grace_end: Timestamp,
    clock: MonotonicClock,
    started_at: Timestamp,
    ticked_at: Timestamp,
    /// No deadline expires before this time.
    expiry_resumes_at: Timestamp,
    liveness: Liveness,
    copy_deadlines: CopyDeadlines,
    dead_hosts: mpsc::Receiver<NodeId>,
    writes: NodeWrites,
    copy_reports_tx: copies::CopyReportSender,
    statuses: mpsc::Sender<StatusRequest>,
}

impl LeaderTerm {
    fn new(
        store: &Store,
        timing: Timing,
        link: &Arc<dyn LeaderLink>,
        statuses: mpsc::Sender<StatusRequest>,
    ) -> Self {
        let state = store.state();
        let clock = MonotonicClock::start();

        let nodes = state.nodes().map(|n| (n.id(), n.api.status.state == NodeState::Down));
        let restored_at =
            state.cluster().and_then(|cluster| cluster.restored_at).filter(|at| *at <= clock.now());
        let extension = restored_at
            .map_or(Duration::ZERO, |at| RESTORE_GRACE.saturating_sub(clock.now().since(at)));
        let restore_grace_end = clock.now().after(extension);
        let mut liveness = Liveness::for_new_leader(nodes, timing.grace(&state), restore_grace_end);

        let started_at = clock.now();
        for node in state.nodes().filter(|node| node.epoch_claim.is_some()) {
            liveness.extend_deadline(node.id(), started_at.after(REFUSAL_GRACE));
        }

        let dead_hosts = find_dead_hosts(store, link);
        let writes = NodeWrites::default();
        Self {
            store: store.clone(),
            timing,
            applied_grace: timing.grace(&state),
            restore_grace_end,
            started_at,
            ticked_at: started_at,
            expiry_resumes_at: started_at,
            clock,
            liveness,
            copy_deadlines: CopyDeadlines::default(),
            dead_hosts,
            writes,
            copy_reports_tx: copies::commit_copy_reports(store.clone()),
            statuses,
        }
    }

    fn grace(&self) -> Duration {
        self.timing.grace(&self.store.state())
    }

    fn track_copies(&mut self) {
        let state = self.store.state();
        for node in state.nodes() {
            self.copy_deadlines.track(node, self.clock.now());
        }
    }

    fn resync_nodes(&mut self) {
        self.track_copies();

        let state = self.store.state();
        self.liveness.retain(|id| state.node(id).is_some());
        for node in state.nodes() {
            self.liveness.added(node.id(), self.timing.grace(&state), self.clock.now());
        }
    }

    fn apply_events(&mut self, events: &[swarm_state::Event]) {
        for event in events {
            if let Some(Object::Node(node)) = &event.new {
                self.copy_deadlines.track(node, self.clock.now());
            }
            if let Key::Node(id) = event.key {
                match (&event.old, &event.new) {
                    (None, Some(_)) => self.liveness.added(id, self.grace(), self.clock.now()),
                    (_, None) => self.liveness.removed(id),
                    (Some(Object::Node(old)), Some(Object::Node(new))) if has_moved(old, new) => {
                        self.expiry_resumes_at = self.clock.now().after(MOVE_GRACE)
                    }
                    _ => {}
                }
            }
        }
    }

    fn time_to_next_tick(&self) -> Duration {
        self.liveness.next_deadline().map_or(TICK_MAX, |due| {
            due.max(self.expiry_resumes_at).since(self.clock.now()).min(TICK_MAX)
        })
    }

    fn tick(&mut self) {
        let now = self.clock.now();
        let gap = now.since(self.ticked_at);
        self.ticked_at = now;

        if gap > TICK_MAX + PAUSE_THRESHOLD {
            tracing::warn!(?gap, "this manager was paused; extending the heartbeat deadlines");
            self.liveness.extend_deadlines(gap);
        }

        for (node_id, ip) in self.copy_deadlines.take_expired(now) {
            self.writes.queue_copy_removal(node_id, ip);
        }

        self.apply_new_grace(now);
        if now >= self.expiry_resumes_at {
            let changes = self.liveness.tick(self.grace(), now);
            self.record(changes);
        }
    }

    /// A shorter period ends neither the grace after a restore nor that of a refused node.
    fn apply_new_grace(&mut self, now: Timestamp) {
        let state = self.store.state();
        let grace = self.timing.grace(&state);
        if grace == self.applied_grace {
            return;
        }

        self.liveness.change_grace(self.applied_grace, grace, now.max(self.restore_grace_end));
        self.applied_grace = grace;
        for node in state.nodes().filter(|node| node.epoch_claim.is_some()) {
            self.liveness.extend_deadline(node.id(), now.after(REFUSAL_GRACE));
        }
    }

    fn record(&mut self, changes: Vec<LivenessChange>) {
        for change in changes {
            tracing::info!(?change, "node changed");
            match change {
                LivenessChange::Down(id, reason) => {
                    self.writes.queue_liveness(id, NodeUpdate::Down(reason))
                }
                LivenessChange::Ready(id) => self.writes.queue_liveness(id, NodeUpdate::Ready),
            }
        }
    }

    /// Shortens the deadline of a dead manager's node. A live agent reconnects to another manager
    /// within that time.
    fn handle_dead_host(&mut self, node: NodeId) {
        tracing::info!(%node, "the host of another manager does not respond");
        let silence = self.timing.session_timeout(&self.store.state());
        self.liveness.shorten_deadline(node, self.started_at.after(silence));
    }

    /// After a failed write, queues an update for each node whose stored state differs from its
    /// liveness.
    fn requeue_liveness(&mut self) {
        // The failed write may have been the removal of a copy.
        self.track_copies();

        let state = self.store.state();
        for node in state.nodes() {
            let recorded = node.api.status.state;
            match self.liveness.is_down(node.id()) {
                Some(true) if recorded != NodeState::Down => self.writes.queue_liveness(
                    node.id(),
                    NodeUpdate::Down(liveness::DownCause::HeartbeatFailure),
                ),
                Some(false) if recorded != NodeState::Ready => {
                    self.writes.queue_liveness(node.id(), NodeUpdate::Ready)
                }
                _ => {}
            }
        }
    }

    fn handle(&mut self, LeaderRequest { message, response_tx }: LeaderRequest) {
        let grace = self.grace();
        let at = self.clock.now();

        match message {
            LeaderMessage::Register {
                node_id,
                session_id,
                description,
                addr,
                data_path_addr,
                tunnel,
                standing: Some(standing),
            } => {
                if self.store.state().node(node_id).is_none() {
                    return drop(response_tx.send(LeaderResponse::Refused(CloseReason::Removed)));
                }

                self.liveness.registered(node_id, session_id, grace, at);
                self.writes.queue_request(
                    node_id,
                    NodeUpdate::Register { description, addr, data_path_addr, tunnel, standing },
                    response_tx,
                );
            }
            LeaderMessage::CopyNotice { node_id, address } => {
                self.copy_deadlines.extend((node_id, address.ip()), at);
                self.writes.queue_request(node_id, NodeUpdate::CopyRuns(address), response_tx);
            }
            LeaderMessage::OutdatedAgent { node_id }
            | LeaderMessage::Register { node_id, standing: None, .. } => {
                self.liveness.keep_up(node_id, at.after(REFUSAL_GRACE));
                let causes = NodeCauses { is_refused: true, ..NodeCauses::default() };
                let problem = NodeUpdate::Problems(describe_outdated_agent(), causes);
                self.writes.queue_request(node_id, problem, response_tx);
            }
            LeaderMessage::Description { node_id, description } => self.writes.queue_request(
                node_id,
                NodeUpdate::Description(description),
                response_tx,
            ),
            LeaderMessage::Problems { node_id, epoch_claim: Some(claim), .. } => {
                // The node has a session, so the refused host is a copy of it that has followed a
                // copy of the managers. Only the next registration would clear the claim.
                if self.liveness.is_down(node_id) == Some(false) {
                    return drop(response_tx.send(LeaderResponse::Done));
                }

                self.liveness.extend_deadline(node_id, at.after(REFUSAL_GRACE));
                self.writes.queue_request(node_id, NodeUpdate::Refused(claim), response_tx);
            }
            LeaderMessage::Problems { node_id, problems, mut causes, epoch_claim: None } => {
                let mut text = problems.join("; ");
                truncate_status_text(&mut text);
                swarm_state::upgrade::causes::derive_node_causes(&mut causes, &text);
                self.writes.queue_request(node_id, NodeUpdate::Problems(text, causes), response_tx);
            }
            LeaderMessage::Statuses { node_id, reports } => {
                let request = StatusRequest { node_id, reports, response_tx };
                if let Err(
                    mpsc::error::TrySendError::Full(request)
                    | mpsc::error::TrySendError::Closed(request),
                ) = self.statuses.try_send(request)
                {
                    let response =
                        LeaderResponse::Failed("too many task statuses are queued".into());
                    drop(request.response_tx.send(response));
                }
            }
            LeaderMessage::Copies { node_id, reports } => {
                drop(self.copy_reports_tx.try_send((node_id, reports)));
                drop(response_tx.send(LeaderResponse::Done));
            }
            LeaderMessage::Digest { connected, closed } => {
                let changes = self.liveness.digest(&connected, grace, at);
                self.record(changes);
                for ended in closed {
                    let grace = if ended.announced {
                        grace
                    } else {
                        self.timing.reconnect_grace(&self.store.state())
                    };
                    self.liveness.closed(ended.node_id, ended.session_id, grace, at);
                }
                drop(response_tx.send(LeaderResponse::Done));
            }
            LeaderMessage::Attach { node_id, request } => {
                attachments::attach(self.store.clone(), node_id, request, response_tx)
            }
            LeaderMessage::Detach { node_id, request } => {
                attachments::detach(self.store.clone(), node_id, request, response_tx)
            }
            LeaderMessage::ConnectedNodes(nodes) => {
                let state = self.store.state();
                let connected =
                    nodes.into_iter().filter(|id| self.liveness.is_down(*id) == Some(false));
                let names = connected
                    .filter_map(|id| Some((id, state.node(id)?.api.description.hostname.clone())));
                drop(response_tx.send(LeaderResponse::ConnectedNodes(names.collect())));
            }
            LeaderMessage::NodeLeft { node_id } => {
                let changes = self.liveness.left(node_id, grace, at);
                self.record(changes);
                drop(response_tx.send(LeaderResponse::Done));
            }
        }
    }
}

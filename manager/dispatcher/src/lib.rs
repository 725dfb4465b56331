//! Manages the sessions of agents: sends assignments, receives status reports, and detects dead
//! nodes.
//!
//! For example, the planner places `web.1` on node `n2`. The [`Dispatcher`] that has the session of
//! `n2` sends the task with its secrets and networks. The agent reports `running`, and the leader
//! commits that.
//!
//! Every manager serves sessions from its own applied state, and only the leader writes. A follower
//! forwards reports and a digest of its sessions to the leader. Sessions therefore survive a leader
//! change.
//!
//! Invariants:
//! - A session acts only for the node in its certificate.
//! - One host has the identity of a node (`leader/host_choice.rs`). The leader refuses another host
//!   only if the node's session or its data path still responds, so a move needs no operator. The
//!   refused host remembers that. A copy gets the node if both are silent. An encrypted reply
//!   counts only from the old address, because WireGuard follows a host that moves.
//! - No content of the state ends a session, because the node would be down and its tasks would
//!   start elsewhere.
//! - Heartbeats and sessions are not replicated, so an idle cluster commits nothing. Only the
//!   resulting node states enter the log.
//! - A manager that has applied less than the agent knows catches up before it sends an assignment.
//! - A manager whose history lacks what a node has seen does not register that node.
//! - A new leader gives every node time to reconnect before it marks the node as down.
//! - A worker receives only the names and the layers of its own images, and its claims displace no
//!   other node's (`leader/node_claims.rs`), because a worker may be compromised.
//! - A new epoch exceeds every epoch that a node has proved, so a wrong clock cannot defeat a
//!   restore.
//!
//! # Where to look
//!
//! - `session/assignments.rs` sends the difference between the state and what the session has sent.
//!   An assignment that the agent cannot receive waits, and the node's status says so.
//! - `session/wake_ups.rs` merges the wake-ups while the planner changes thousands of tasks.
//! - `claim_table.rs` lists the claimed data of each node.
//! - `networks/` builds the network tables and that of the proxies (`proxy_table.rs`).
//! - `leader/` commits reports and the liveness of nodes.
//! - `epoch_choice.rs` chooses an epoch that the nodes accept.
//! - `history.rs` lets the nodes tell this manager from a copy of it.

mod claim_table;
mod draining;
pub mod epoch_choice;
mod history;
mod host_check;
mod leader;
mod leader_link;
mod leader_probe;
mod networks;
mod own_sessions;
mod questions;
mod responses;
mod restrictions;
mod session;
mod shared;
mod usage_reports;

#[cfg(test)]
mod tests;

pub use history::{HistoryError, HistoryStorage, ReadDurableIndex, SaveRunLog};
pub use leader::Timing;
pub use leader_link::{LeaderLink, LinkError, LinkFuture};
pub use session::assignments::complete_assignment;

use axum::{body::Body, response::Response};
use futures_util::future::BoxFuture;
use networks::change_journal;
use session::digests::send_digests;
use session::{outbox, wake_ups};
use shared::{DispatcherState, LeaderPresence};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex},
};
use swarm_pki::NodeIdentity;
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, EndpointsRemoved, FindNetworkRequest,
    FindNetworkResponse, LeaderMessage, LeaderResponse,
    history::{HistoryMarks, ManagerHistory},
};
use swarm_store::{Leadership, Store, connection_limits::Quota, loops::Loops, now};
use swarm_types::{NodeId, error_chain::chain};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::Instant,
};

/// A handle to the dispatcher. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher {
    shared: Arc<DispatcherState>,
}

impl Dispatcher {
    #[must_use]
    pub fn start(
        store: Store,
        link: Arc<dyn LeaderLink>,
        timing: Timing,
        storage: HistoryStorage,
    ) -> Self {
        let loops = Loops::default();
        let leader = leader::LeaderHandle::start(&loops, store.clone(), timing, Arc::clone(&link));

        let history = Arc::new(history::History::new(store.clone(), Arc::clone(&link), storage));
        loops.spawn("history", Arc::clone(&history).run());

        // Subscribing before reading the state ensures that no entry is missed.
        let changes = store.subscribe();
        let journal = change_journal::Journal::new(store.state());

        let shared = DispatcherState {
            store,
            link,
            timing,
            history,
            sessions: Mutex::default(),
            opening: Quota::new(session::OPENING_MAX),
            unread: Quota::new(session::UNREAD_BYTES_MAX),
            outbox_permits: Semaphore::new(outbox::MESSAGES_IN_FLIGHT_MAX),
            journal: Mutex::new(journal),
            progress: watch::Sender::new(()),
            data_path_changed: Notify::new(),
            drains: draining::PendingDrains::default(),
            questions: responses::PendingRequests::default(),
            typed_questions: responses::PendingRequests::default(),
            closed: Mutex::default(),
            digest_now: Notify::new(),
            leader,
            leader_presence: watch::Sender::new(LeaderPresence::Unknown { since: Instant::now() }),
            loops: loops.clone(),
            stopping: watch::Sender::new(false),
        };
        let shared = Arc::new(shared);

        loops.spawn("session wake-ups", wake_ups::wake_sessions(Arc::clone(&shared), changes));
        loops.spawn("data path addresses", wake_ups::announce_data_paths(Arc::clone(&shared)));
        loops.spawn("session digests", send_digests(Arc::clone(&shared)));
        loops.spawn("leader probe", leader_probe::watch(Arc::clone(&shared)));

        Self { shared }
    }

    /// Waits until one of the dispatcher's loops has ended, and returns its name. The loops end
    /// only when Raft stops.
    pub async fn ended(&self) -> &'static str {
        self.shared.loops.ended().await
    }

    /// Opens a session. The request body carries the agent's frames, and the response body carries
    /// the manager's.
    pub fn session(
        &self,
        peer: NodeIdentity,
        from: SocketAddr,
        body: Body,
    ) -> BoxFuture<'_, Response> {
        Box::pin(async move { session::open(Arc::clone(&self.shared), peer, from, body) })
    }

    /// Fails if a node with these marks must not follow this manager. A refusal of the `caller` is
    /// recorded for the doctor.
    pub async fn check_history(
        &self,
        caller: Option<&NodeIdentity>,
        marks: &HistoryMarks,
    ) -> Result<(), HistoryError> {
        self.shared.check_history(caller, marks).await
    }

    #[must_use]
    pub fn describe_history(&self) -> ManagerHistory {
        self.shared.history.describe()
    }

    /// Whether this manager knows a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        *self.shared.store.leadership().borrow() != Leadership::None
    }

    pub fn session_count(&self) -> usize {
        self.shared.sessions.lock().expect("the lock is not poisoned").len()
    }

    /// Handles a message for the leader, from this manager or another one.
    pub async fn handle_leader_message(
        &self,
        from: NodeId,
        message: LeaderMessage,
    ) -> LeaderResponse {
        tracing::trace!(%from, ?message, "message for the leader");
        host_check::check_and_handle(&self.shared, message).await
    }

    /// Whether a request of this node to leave comes from a copy of its host.
    pub fn is_leave_of_copy(&self, node_id: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(host_check::is_leave_of_copy(&self.shared, node_id))
    }

    /// Waits until the nodes with sessions on this manager have confirmed the removal, or the drain
    /// times out.
    pub async fn wait_for_drain(&self, removal: &EndpointsRemoved) {
        // The requesting manager has the same timeout.
        let _ = tokio::time::timeout(
            draining::DRAIN_TIMEOUT,
            draining::wait_for_local_drain(&self.shared, removal),
        )
        .await;
    }

    /// Waits until the proxies of all connected nodes serve the state at this log index, for a few
    /// seconds at most.
    pub async fn wait_for_proxies(self, index: u64) {
        let change =
            EndpointsRemoved { networks: [*networks::proxy_table::PROXY_NETWORK].into(), index };
        if !draining::wait_until_applied(&self.shared, change).await {
            tracing::warn!(index, "not every proxy has confirmed a change in time");
        }
    }

    /// Resolves the name or id of an attachable network.
    pub async fn find_network(&self, request: &FindNetworkRequest) -> FindNetworkResponse {
        leader::attachments::find(&self.shared.store, request).await
    }

    /// Returns the host names of those `nodes` that have a session. The stored state of a node can
    /// lag behind by more than a minute.
    pub async fn connected_nodes(
        &self,
        mut nodes: BTreeSet<NodeId>,
    ) -> Result<BTreeMap<NodeId, String>, LinkError> {
        // Invented ids must not take memory in the leader's queue.
        let state = self.shared.store.state();
        nodes.retain(|id| state.node(*id).is_some());

        match self.shared.link.send(LeaderMessage::ConnectedNodes(nodes)).await? {
            LeaderResponse::ConnectedNodes(names) => Ok(names),
            LeaderResponse::NotLeader => Err(LinkError::NoLeader),
            other => Err(LinkError::Failed(format!("{other:?}"))),
        }
    }

    /// Asks the leader to attach a standalone container to a network.
    pub async fn attach(&self, node_id: NodeId, request: AttachRequest) -> AttachResponse {
        match self.shared.link.send(LeaderMessage::Attach { node_id, request }).await {
            Ok(LeaderResponse::Attached(response)) => *response,
            Ok(other) => AttachResponse::Unavailable(format!(
                "the leader did not handle the request: {other:?}"
            )),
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

    /// Closes all sessions. Their nodes have the full grace period to open new ones.
    pub fn redirect_agents(&self, reason: &str) {
        self.shared.redirect_agents(reason);
    }
}

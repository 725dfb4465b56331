//! Holds the state that the dispatcher's loops and sessions share, including the table of sessions.

use crate::{
    LeaderLink, Timing, draining, history::History, leader, networks::change_journal,
    responses::PendingRequests, usage_reports::SessionUsage,
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex},
};
use swarm_protocol::{
    CloseReason, ClosedSession, FromAgent, FromManager,
    questions::EncodedValue,
    usage::{UsageReport, VolumeList},
};
use swarm_store::{Store, connection_limits::Quota, loops::Loops};
use swarm_types::{NetworkId, NodeId, SessionId};
use tokio::{
    sync::{Notify, Semaphore, mpsc, watch},
    time::Instant,
};

/// Limits the queued calls per agent. Further calls are dropped, and the caller retries or times
/// out.
const CALLS_QUEUED_MAX: usize = 256;

pub(crate) struct DispatcherState {
    pub(crate) store: Store,
    pub(crate) link: Arc<dyn LeaderLink>,
    pub(crate) timing: Timing,
    pub(crate) history: Arc<History>,
    pub(crate) sessions: Mutex<HashMap<NodeId, SessionHandle>>,
    /// Sessions that are being opened, by the node of the certificate.
    pub(crate) opening: Quota<String>,
    /// Bytes of frames that each node has not read.
    pub(crate) unread: Quota<String>,
    pub(crate) outbox_permits: Semaphore,
    pub(crate) journal: Mutex<change_journal::Journal>,
    /// Signals that the journal grew, or that a session sent or confirmed network changes, or
    /// ended.
    pub(crate) progress: watch::Sender<()>,
    /// Signals that a node's data path address changed.
    pub(crate) data_path_changed: Notify,
    pub(crate) drains: draining::PendingDrains,
    pub(crate) questions: PendingRequests<Option<EncodedValue>>,
    /// Diagnoses and image searches, whose responses are messages of their own.
    pub(crate) typed_questions: PendingRequests<FromAgent>,
    pub(crate) closed: Mutex<Vec<ClosedSession>>,
    pub(crate) digest_now: Notify,
    pub(crate) leader: leader::LeaderHandle,
    pub(crate) leader_presence: watch::Sender<LeaderPresence>,
    pub(crate) loops: Loops,
    pub(crate) stopping: watch::Sender<bool>,
}

/// Controls a session on this manager. The calls are boxed, because even an idle channel reserves
/// space for 32 of them.
pub(crate) struct SessionHandle {
    pub(crate) session_id: SessionId,
    /// Signals a change that affects the node.
    pub(crate) wake: Arc<Notify>,
    /// Closes the session when set.
    pub(crate) close: watch::Sender<Option<CloseReason>>,
    pub(crate) progress: draining::NetworkProgress,
    /// Carries the requests for logs and streams, and the questions.
    pub(crate) calls_tx: mpsc::Sender<Box<FromManager>>,
    pub(crate) services: AgentServices,
    pub(crate) usage: SessionUsage,
}

/// The fields of the agent's Hello that say which calls it accepts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AgentServices {
    pub(crate) remote_access: bool,
    pub(crate) has_images: bool,
}

/// The receiving ends of a [`SessionHandle`].
pub(crate) struct SessionInbox {
    pub(crate) wake: Arc<Notify>,
    pub(crate) closing: watch::Receiver<Option<CloseReason>>,
    pub(crate) calls_rx: mpsc::Receiver<Box<FromManager>>,
}

/// Whether an agent can reach a leader through this or another manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderPresence {
    /// This manager knows the leader.
    Known,
    /// This manager knows no leader, but other managers may.
    Unknown { since: Instant },
    /// A quorum of the managers reports that there is no leader.
    NoLeader,
}

impl DispatcherState {
    /// Adds a session, and closes the node's previous one.
    pub(crate) fn add_session(
        &self,
        node_id: NodeId,
        session_id: SessionId,
        services: AgentServices,
    ) -> SessionInbox {
        let wake = Arc::new(Notify::new());
        let close = watch::Sender::new(None);
        let (calls_tx, calls_rx) = mpsc::channel(CALLS_QUEUED_MAX);
        let inbox = SessionInbox { wake: Arc::clone(&wake), closing: close.subscribe(), calls_rx };

        let usage = SessionUsage::default();
        let entry = SessionHandle {
            session_id,
            wake,
            close,
            progress: draining::NetworkProgress::default(),
            calls_tx,
            services,
            usage,
        };

        let old = self.sessions.lock().expect("the lock is not poisoned").insert(node_id, entry);
        if let Some(old) = old {
            old.close.send_replace(Some(CloseReason::Replaced));
        }

        inbox
    }

    /// Removes a session and triggers a digest, unless a newer session replaced it.
    pub(crate) fn remove_session(&self, closed: ClosedSession) {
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
    pub(crate) fn redirect_agents(&self, reason: &str) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        for entry in sessions.values() {
            entry.close.send_replace(Some(CloseReason::TryAnotherManager(reason.into())));
        }
    }

    /// Records a session's networks, whose changes wake it, and the log index that it has
    /// `processed`. `sent` is the generation of an assignment with network changes.
    pub(crate) fn record_networks<'a>(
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

    pub(crate) fn record_applied(&self, node_id: NodeId, session_id: SessionId, generation: u64) {
        let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            entry.progress.applied = entry.progress.applied.max(Some(generation));
        }
        drop(sessions);

        self.progress.send_replace(());
    }

    pub(crate) fn record_usage(
        &self,
        node_id: NodeId,
        report: UsageReport,
        volumes: Option<Arc<VolumeList>>,
    ) {
        if let Some(entry) =
            self.sessions.lock().expect("the lock is not poisoned").get_mut(&node_id)
        {
            entry.usage.record(report, volumes);
        }
    }

    /// Wakes the sessions whose node is on one of the networks.
    pub(crate) fn wake_on_networks(&self, networks: &BTreeSet<NetworkId>) {
        // Most entries change no network, and must not cost a scan of all sessions.
        if networks.is_empty() {
            return;
        }

        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        sessions
            .values()
            .filter(|e| !e.progress.networks.is_disjoint(networks))
            .for_each(|e| e.wake.notify_one());
    }

    pub(crate) fn wake(&self, nodes: Option<&[NodeId]>) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        match nodes {
            None => sessions.values().for_each(|e| e.wake.notify_one()),
            Some(nodes) => {
                nodes.iter().filter_map(|n| sessions.get(n)).for_each(|e| e.wake.notify_one())
            }
        }
    }
}

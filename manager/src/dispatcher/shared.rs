//! Holds the state that the dispatcher's loops and sessions share, including the table of sessions.

use super::{
    LeaderLink, Timing, draining, leader, networks::journal, responses::PendingRequests,
    usage_reports::SessionUsage,
};
use crate::{connection_limits::Quota, loops::Loops, store::Store};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex},
};
use swarm_protocol::{
    CloseReason, ClosedSession, FromManager,
    usage::{UsageReport, VolumeList},
};
use swarm_types::{NetworkId, NodeDiagnosis, NodeId, SessionId};
use tokio::{
    sync::{Notify, Semaphore, mpsc, watch},
    time::Instant,
};

/// Limits the queued calls per agent. Further calls are dropped, and the caller retries or times
/// out.
const CALLS_QUEUED_MAX: usize = 256;

pub(super) struct DispatcherState {
    pub(super) store: Store,
    pub(super) link: Arc<dyn LeaderLink>,
    pub(super) timing: Timing,
    pub(super) sessions: Mutex<HashMap<NodeId, SessionHandle>>,
    /// Sessions that are being opened, by the node of the certificate.
    pub(super) opening: Quota<String>,
    /// Bytes of frames that each node has not read.
    pub(super) unread: Quota<String>,
    pub(super) outbox_permits: Semaphore,
    pub(super) journal: Mutex<journal::Journal>,
    /// Signals that the journal grew, or that a session sent or confirmed network changes, or
    /// ended.
    pub(super) progress: watch::Sender<()>,
    /// Signals that a node's data path address changed.
    pub(super) data_path_changed: Notify,
    pub(super) drains: draining::PendingDrains,
    pub(super) diagnoses: PendingRequests<NodeDiagnosis>,
    pub(super) image_searches: PendingRequests<super::image_search::ImageResponse>,
    pub(super) closed: Mutex<Vec<ClosedSession>>,
    pub(super) digest_now: Notify,
    pub(super) leader: leader::LeaderHandle,
    pub(super) leader_presence: watch::Sender<LeaderPresence>,
    pub(super) loops: Loops,
    pub(super) stopping: watch::Sender<bool>,
}

/// Controls a session on this manager. The calls are boxed, because even an idle channel reserves
/// space for 32 of them.
pub(super) struct SessionHandle {
    pub(super) session_id: SessionId,
    /// Signals a change that affects the node.
    pub(super) wake: Arc<Notify>,
    /// Closes the session when set.
    pub(super) close: watch::Sender<Option<CloseReason>>,
    pub(super) progress: draining::NetworkProgress,
    /// Carries the requests for logs, streams, images and diagnoses.
    pub(super) calls_tx: mpsc::Sender<Box<FromManager>>,
    pub(super) services: AgentServices,
    pub(super) usage: SessionUsage,
}

/// The fields of the agent's Hello that say which calls it accepts.
#[derive(Debug, Clone, Copy)]
pub(super) struct AgentServices {
    pub(super) remote_access: Option<bool>,
    pub(super) has_images: bool,
    pub(super) has_logs: bool,
}

/// The receiving ends of a [`SessionHandle`].
pub(super) struct SessionInbox {
    pub(super) wake: Arc<Notify>,
    pub(super) closing: watch::Receiver<Option<CloseReason>>,
    pub(super) calls_rx: mpsc::Receiver<Box<FromManager>>,
}

/// Whether an agent can reach a leader through this or another manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaderPresence {
    /// This manager knows the leader.
    Known,
    /// This manager knows no leader, but other managers may.
    Unknown { since: Instant },
    /// A quorum of the managers reports that there is no leader.
    NoLeader,
}

impl DispatcherState {
    /// Adds a session, and closes the node's previous one.
    pub(super) fn add_session(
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
    pub(super) fn remove_session(&self, closed: ClosedSession) {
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
    pub(super) fn redirect_agents(&self, reason: &str) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        for entry in sessions.values() {
            entry.close.send_replace(Some(CloseReason::TryAnotherManager(reason.into())));
        }
    }

    /// Records a session's networks, whose changes wake it, and the log index that it has
    /// `processed`. `sent` is the generation of an assignment with network changes.
    pub(super) fn record_networks<'a>(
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

    pub(super) fn record_applied(&self, node_id: NodeId, session_id: SessionId, generation: u64) {
        let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
        if let Some(entry) = sessions.get_mut(&node_id).filter(|e| e.session_id == session_id) {
            entry.progress.applied = entry.progress.applied.max(Some(generation));
        }
        drop(sessions);

        self.progress.send_replace(());
    }

    pub(super) fn record_usage(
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
    pub(super) fn wake_on_networks(&self, networks: &BTreeSet<NetworkId>) {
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

    pub(super) fn wake(&self, nodes: Option<&[NodeId]>) {
        let sessions = self.sessions.lock().expect("the lock is not poisoned");
        match nodes {
            None => sessions.values().for_each(|e| e.wake.notify_one()),
            Some(nodes) => {
                nodes.iter().filter_map(|n| sessions.get(n)).for_each(|e| e.wake.notify_one())
            }
        }
    }
}

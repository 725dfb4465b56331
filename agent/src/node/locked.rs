//! The state of a manager's host after a reboot with autolock.
//!
//! The node's private key is sealed on disk, so the agent cannot open a session. Only the manager
//! runs, and it waits for the unlock key. It then stores the seal in a tmpfs, where the seal
//! survives restarts of both processes until the next reboot.

use crate::{
    host_context::HostContext,
    member::{RunningManager, host_of, start_manager},
};
use std::time::Duration;
use swarm_host::{
    identity::{interfaces::interfaces, record::NodeRecord, relocation},
    membership::{ManagerView, NodeView},
    supervisor::{ManagerState, StopMode},
};
use swarm_pki::{CertStore, StoreError, StoredIdentity};
use swarm_types::{LocalNodeState, NodeId, error_chain::chain};
use tokio::time::sleep;

/// An unlocked manager provides the seal at once, but its state changes only when a quorum is
/// unlocked. Polling lets this host's tasks start earlier.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct LockedMember {
    pub(super) record: NodeRecord,
    pub(super) node_id: NodeId,
    pub(super) manager: RunningManager,
}

impl LockedMember {
    pub(super) fn start(host: &HostContext, record: NodeRecord, node_id: NodeId) -> Self {
        tracing::warn!(
            node = %node_id,
            "this node's key is sealed; unlock its manager to reconnect to the swarm"
        );

        // A later change of the listen address would restart the manager, and lock it again.
        let mut relocated = record.clone();
        relocation::follow_interfaces(&mut relocated, &interfaces().unwrap_or_default());
        let manager = start_manager(host, &relocated, node_id);
        Self { record, node_id, manager }
    }

    /// Waits until the manager's state changes or the next poll is due. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        let is_starting = *self.manager.state.borrow() == ManagerState::Starting;
        // Both are cancel-safe.
        tokio::select! {
            Ok(()) = self.manager.state.changed() => {}
            () = sleep(KEY_POLL_INTERVAL), if is_starting => {}
            // The supervisor has exited, so the state is final.
            else => std::future::pending().await,
        }
    }

    pub(super) fn view(&self) -> NodeView {
        let (state, manager, error) = match &*self.manager.state.borrow() {
            ManagerState::Locked => (LocalNodeState::Locked, ManagerView::Locked, String::new()),
            ManagerState::Failed(error) => {
                (LocalNodeState::Error, ManagerView::NotReady, error.clone())
            }
            ManagerState::Starting | ManagerState::Ready(_) | ManagerState::NotMember => {
                (LocalNodeState::Pending, ManagerView::NotReady, String::new())
            }
        };

        NodeView {
            state,
            manager,
            error,
            node_id: Some(self.node_id),
            node_addr: host_of(&self.record.advertise_addr),
            managers: self.record.managers.clone(),
            is_expired: false,
            clock_fault: None,
        }
    }

    /// Returns `None` until the manager has provided the seal.
    pub(super) fn certificates(&self, host: &HostContext) -> Option<StoredIdentity> {
        let certificates = CertStore::new(&host.paths.state_dir);
        match certificates.recover().and_then(|()| certificates.load()) {
            Ok(stored) => stored,
            Err(StoreError::Locked { .. }) => None,
            Err(error) => {
                tracing::error!(error = chain(&error), "this node's certificate cannot be read");
                None
            }
        }
    }

    pub(super) async fn stop(self, mode: StopMode) -> NodeRecord {
        self.manager.stop(mode).await;
        self.record
    }
}

//! A member that nobody can be told of: its key is sealed on the disk, and what opens it comes with the unlock key. So it is after
//! a boot of a manager's host while managers are locked. Only the manager runs, and waits for the key.

use crate::{
    chain,
    daemon::{
        host::HostContext,
        member::{RunningManager, host_of, start_manager},
    },
    identity::record::NodeRecord,
    membership::{ManagerView, NodeView},
    supervisor::{ManagerState, StopMode},
};
use std::time::Duration;
use swarm_pki::{CertStore, StoreError, Stored};
use swarm_types::{LocalNodeState, NodeId};
use tokio::time::sleep;

/// Between two looks at the key while the manager starts: it says what opens the key long before it has news, if most managers are
/// still locked. This host's tasks need not wait for them.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What there is of the member.
pub(crate) struct LockedMember {
    pub(super) record: NodeRecord,
    pub(super) node_id: NodeId,
    pub(super) manager: RunningManager,
}

impl LockedMember {
    /// Starts the manager.
    pub(super) fn start(host: &HostContext, record: NodeRecord, node_id: NodeId) -> Self {
        tracing::warn!(node = %node_id, "this node's key is sealed; it takes part in its swarm when its manager is unlocked");
        let manager = start_manager(host, &record, node_id);
        Self { record, node_id, manager }
    }

    /// Waits until the manager has news, or may have said what opens the key. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        let is_starting = *self.manager.state.borrow() == ManagerState::Starting;
        // Both are cancel-safe.
        tokio::select! {
            Ok(()) = self.manager.state.changed() => {}
            () = sleep(KEY_POLL_INTERVAL), if is_starting => {}
            // A supervisor ends when told to, and with nothing to come any more.
            else => std::future::pending().await,
        }
    }

    /// What the host is to its swarm.
    pub(super) fn view(&self) -> NodeView {
        let (state, manager, error) = match &*self.manager.state.borrow() {
            ManagerState::Locked => (LocalNodeState::Locked, ManagerView::Locked, String::new()),
            ManagerState::Failed(error) => (LocalNodeState::Error, ManagerView::NotReady, error.clone()),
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

    /// The certificates, once the manager has said what opens them.
    pub(super) fn certificates(&self, host: &HostContext) -> Option<Stored> {
        let certificates = CertStore::new(&host.paths.state_dir);
        match certificates.settle().and_then(|()| certificates.load()) {
            Ok(stored) => stored,
            Err(StoreError::Locked { .. }) => None,
            Err(error) => {
                tracing::error!(error = chain(&error), "this node's certificate cannot be read");
                None
            }
        }
    }

    /// Ends the manager's run, or leaves it to the next agent.
    pub(super) async fn stop(self, mode: StopMode) -> NodeRecord {
        self.manager.stop(mode).await;
        self.record
    }
}

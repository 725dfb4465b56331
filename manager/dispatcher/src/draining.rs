//! Delays the shutdown of a task until all nodes have removed it from DNS and from the load
//! balancer.
//!
//! The log entry that shuts a task down takes it out of service, and all nodes on its networks
//! receive that change at once. The task's own node receives the shutdown after these nodes have
//! confirmed the change, or after [`DRAIN_TIMEOUT`].
//!
//! Draining is not replicated. The manager with the node's session queries the other managers, and
//! the wait ends with the session. A node that reconnects to another manager may therefore stop a
//! task slightly early.

use crate::shared::DispatcherState;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_protocol::EndpointsRemoved;
use swarm_types::{NetworkId, TaskId};

/// A task stops after this time even without all confirmations. Docker always waits two seconds.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The network changes that a session has sent and its node has confirmed.
#[derive(Debug, Default)]
pub(crate) struct NetworkProgress {
    /// The networks that the node has received.
    pub(crate) networks: BTreeSet<NetworkId>,
    /// The log index up to which the session has processed network changes.
    pub(crate) processed: u64,
    /// The last generation that contained network changes.
    pub(crate) sent: u64,
    /// The newest generation that the node confirmed; `None` if it never confirmed one.
    pub(crate) applied: Option<u64>,
}

impl NetworkProgress {
    /// Whether the node has applied the removal, is not affected, or sends no confirmations.
    fn has_applied(&self, removal: &EndpointsRemoved) -> bool {
        let confirmed = |applied: u64| self.processed >= removal.index && applied >= self.sent;
        self.networks.is_disjoint(&removal.networks) || self.applied.is_none_or(confirmed)
    }
}

/// A weak handle: the wait is cancelled when its last waiter is dropped.
type SharedWait = WeakShared<BoxFuture<'static, ()>>;

/// The drains in progress. Sessions that wait for the same removal share one wait.
#[derive(Debug, Default)]
pub(crate) struct PendingDrains(Mutex<Vec<(EndpointsRemoved, SharedWait)>>);

impl PendingDrains {
    /// Waits until the nodes of all managers have confirmed the removal.
    fn wait_for_all_nodes(
        &self,
        shared: &Arc<DispatcherState>,
        removal: EndpointsRemoved,
    ) -> Shared<BoxFuture<'static, ()>> {
        let mut waits = self.0.lock().expect("the lock is not poisoned");
        waits.retain(|(_, wait)| wait.upgrade().is_some());
        if let Some(wait) =
            waits.iter().find(|(same, _)| *same == removal).and_then(|(_, wait)| wait.upgrade())
        {
            return wait;
        }

        let shared = Arc::clone(shared);
        let owned = removal.clone();
        let wait = async move {
            tokio::join!(
                wait_for_local_drain(&shared, &owned),
                shared.link.wait_for_remote_drain(&owned)
            );
        }
        .boxed()
        .shared();

        waits.extend(wait.downgrade().map(|wait| (removal, wait)));
        wait
    }
}

/// Returns `tasks` once all nodes have confirmed the removal, or after [`DRAIN_TIMEOUT`].
pub(crate) async fn drain(
    shared: Arc<DispatcherState>,
    removal: EndpointsRemoved,
    tasks: Vec<TaskId>,
) -> Vec<TaskId> {
    let networks = removal.networks.clone();
    if !wait_until_applied(&shared, removal).await {
        tracing::warn!(
            ?tasks,
            ?networks,
            "tasks are stopped before every node confirmed that they left the load balancing"
        );
    }
    tasks
}

/// Returns whether all nodes have confirmed the change within [`DRAIN_TIMEOUT`].
pub(crate) async fn wait_until_applied(
    shared: &Arc<DispatcherState>,
    change: EndpointsRemoved,
) -> bool {
    tokio::time::timeout(DRAIN_TIMEOUT, shared.drains.wait_for_all_nodes(shared, change))
        .await
        .is_ok()
}

/// Waits until the nodes with a session on this manager have confirmed the removal, or the manager
/// stops.
pub(crate) async fn wait_for_local_drain(shared: &DispatcherState, removal: &EndpointsRemoved) {
    let mut progress = shared.progress.subscribe();
    let is_in_journal =
        || shared.journal.lock().expect("the lock is not poisoned").until() >= removal.index;
    loop {
        progress.borrow_and_update();
        if is_in_journal() {
            break;
        }
        if progress.changed().await.is_err() {
            return;
        }
    }

    // Sessions that the entry did not affect were not woken, and have not advanced their index.
    shared.wake_on_networks(&removal.networks);
    loop {
        progress.borrow_and_update();
        let all_applied = shared
            .sessions
            .lock()
            .expect("the lock is not poisoned")
            .values()
            .all(|e| e.progress.has_applied(removal));
        if all_applied || progress.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_counts_as_applied_once_it_is_processed_and_confirmed() {
        let blue = NetworkId::from_random([1; 16]);
        let green = NetworkId::from_random([2; 16]);
        let removal = EndpointsRemoved { networks: [blue].into(), index: 10 };
        let progress = |networks: &[NetworkId], processed, sent, applied| NetworkProgress {
            networks: networks.iter().copied().collect(),
            processed,
            sent,
            applied,
        };
        assert!(
            progress(&[green], 0, 0, Some(0)).has_applied(&removal),
            "the node is not on the network"
        );
        assert!(
            progress(&[blue], 0, 0, None).has_applied(&removal),
            "the node sends no confirmations"
        );
        assert!(
            !progress(&[blue], 9, 9, Some(9)).has_applied(&removal),
            "the entry is not processed"
        );
        assert!(
            !progress(&[blue, green], 10, 10, Some(9)).has_applied(&removal),
            "it has not confirmed"
        );
        assert!(progress(&[blue], 12, 10, Some(10)).has_applied(&removal));
        assert!(
            progress(&[blue], 12, 8, Some(8)).has_applied(&removal),
            "there was nothing to send"
        );
    }
}

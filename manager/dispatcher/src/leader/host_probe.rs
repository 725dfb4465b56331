//! Lets a new leader detect dead hosts of other managers.
//!
//! An agent prefers the manager on its own host. When that host dies, no other manager sees a
//! session end, and a new leader would wait the full grace period for the agent. So the leader
//! probes the managers' ports. A running manager accepts connections even when it hangs. A manager
//! that accepts none is dead or partitioned, and so are its sessions. A live agent reconnects to
//! another manager before its shortened deadline.

use crate::LeaderLink;
use std::{sync::Arc, time::Duration};
use swarm_store::Store;
use swarm_types::NodeId;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A host that accepts no connection for this long is dead. A link comes up and a supervisor
/// restarts a manager in less time.
const DEAD_AFTER: Duration = Duration::from_secs(4);
/// More than any realistic number of managers.
const DEAD_HOSTS_QUEUED_MAX: usize = 64;

/// Probes each other manager and reports the dead hosts. Dropping the receiver stops the probes.
pub(super) fn find_dead_hosts(store: &Store, link: &Arc<dyn LeaderLink>) -> mpsc::Receiver<NodeId> {
    let (dead_tx, dead_rx) = mpsc::channel(DEAD_HOSTS_QUEUED_MAX);
    for peer in store.peers().into_iter().filter(|peer| !peer.leader) {
        let dead_tx = dead_tx.clone();
        let link = Arc::clone(link);
        tokio::spawn(async move {
            // Both are cancel-safe.
            tokio::select! {
                is_dead = is_dead(&*link, &peer.addr) => {
                    if is_dead && dead_tx.send(peer.node_id).await.is_err() {
                        tracing::debug!(
                            node = %peer.node_id,
                            "a host is dead, but this manager is no longer the leader"
                        );
                    }
                }
                () = dead_tx.closed() => {}
            }
        });
    }

    dead_rx
}

/// Whether `addr` accepts no connection for [`DEAD_AFTER`].
async fn is_dead(link: &dyn LeaderLink, addr: &str) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < DEAD_AFTER {
        if link.accepts_connections(addr).await {
            return false;
        }
        sleep(PROBE_INTERVAL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LinkError, LinkFuture};
    use swarm_protocol::{LeaderMessage, LeaderResponse};

    struct FakeLink(bool);

    impl LeaderLink for FakeLink {
        fn send(
            &self,
            _message: LeaderMessage,
        ) -> LinkFuture<'_, Result<LeaderResponse, LinkError>> {
            Box::pin(async { Err(LinkError::NoLeader) })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> LinkFuture<'a, bool> {
            Box::pin(async { self.0 })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_dead_only_if_it_accepts_no_connection_in_time() {
        let begun = Instant::now();
        assert!(!is_dead(&FakeLink(true), "10.0.0.2:2377").await);
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert!(is_dead(&FakeLink(false), "10.0.0.2:2377").await);
        assert_eq!(begun.elapsed(), DEAD_AFTER);
    }
}

//! Which managers' hosts are dead, as a new leader finds out by itself.
//!
//! An agent keeps its session with the manager of its own host if there is one. So when a whole host dies, nobody else holds a
//! session whose end would tell, and a new leader would have to wait for the agent as long as for those it knows nothing of.
//! Whether a manager is there is easier to see than whether its agent is: one that runs takes a connection, even when it stands
//! still. Where none is taken the manager is dead or cut off, and so is every session with it. Its agent, if it lives, is with
//! another manager long before it is missed.

use super::LeaderLink;
use crate::store::Store;
use std::{sync::Arc, time::Duration};
use swarm_types::NodeId;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

/// Between two tries.
const TRY_EVERY: Duration = Duration::from_millis(250);
/// A host counts as dead when no connection was taken for this time: longer than a link takes to settle, and than a supervisor
/// needs to start its manager again.
const SILENT_FOR: Duration = Duration::from_secs(4);
/// Hosts found dead that may wait to be read; as many as one could have managers.
const FOUND_MAX: usize = 64;

/// Looks at the hosts of all other managers, once each. Those that are found dead come out; dropping the receiver ends it.
pub(super) fn find_dead(store: &Store, link: &Arc<dyn LeaderLink>) -> mpsc::Receiver<NodeId> {
    let (found, receiver) = mpsc::channel(FOUND_MAX);
    for peer in store.peers().into_iter().filter(|peer| !peer.leader) {
        let (found, link) = (found.clone(), Arc::clone(link));
        tokio::spawn(async move {
            // Both are cancel-safe.
            tokio::select! {
                is_dead = is_dead(&*link, &peer.addr) => if is_dead && found.send(peer.node_id).await.is_err() {
                    tracing::debug!(node = %peer.node_id, "a host is dead, but this manager leads no more");
                },
                () = found.closed() => {}
            }
        });
    }
    receiver
}

/// Whether no connection is taken for [`SILENT_FOR`]; `false` as soon as one is.
async fn is_dead(link: &dyn LeaderLink, addr: &str) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < SILENT_FOR {
        if link.accepts_connections(addr).await {
            return false;
        }
        sleep(TRY_EVERY).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatcher::{LinkError, LinkFuture};
    use swarm_protocol::{LeaderMessage, LeaderResponse};

    struct Hosts(bool);

    impl LeaderLink for Hosts {
        fn send(&self, _message: LeaderMessage) -> LinkFuture<'_, Result<LeaderResponse, LinkError>> {
            Box::pin(async { Err(LinkError::NoLeader) })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> LinkFuture<'a, bool> {
            Box::pin(async { self.0 })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_dead_after_some_silence_and_alive_with_one_answer() {
        let begun = Instant::now();
        assert!(!is_dead(&Hosts(true), "10.0.0.2:2377").await);
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert!(is_dead(&Hosts(false), "10.0.0.2:2377").await);
        assert_eq!(begun.elapsed(), SILENT_FOR);
    }
}

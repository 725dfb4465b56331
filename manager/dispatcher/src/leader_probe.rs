//! Finds out whether other managers know a leader while this manager knows none.
//!
//! Agents gain nothing by reconnecting during an election, however long it takes. So this manager
//! redirects its agents only if another manager may know a leader.

use crate::shared::{DispatcherState, LeaderPresence};
use std::{sync::Arc, time::Duration};
use swarm_store::Leadership;
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long new sessions wait for a missing leader: about one election. A reconnecting agent has
/// only a short grace period to find a manager with a leader.
const LEADER_WAIT: Duration = Duration::from_secs(1);

impl DispatcherState {
    /// Waits until the status has been [`LeaderPresence::Unknown`] for [`LEADER_WAIT`].
    pub(crate) async fn until_leader_unreachable(&self) {
        let mut leader_presence = self.leader_presence.subscribe();
        loop {
            let since = match *leader_presence.borrow_and_update() {
                LeaderPresence::Unknown { since } => Some(since),
                LeaderPresence::Known | LeaderPresence::NoLeader => None,
            };

            // Both are cancel-safe. The sender lives as long as the dispatcher.
            tokio::select! {
                Ok(()) = leader_presence.changed() => {}
                () = tokio::time::sleep_until(since.unwrap_or_else(Instant::now) + LEADER_WAIT), if since.is_some() => return,
                else => std::future::pending().await,
            }
        }
    }

    fn set_unknown(&self) {
        self.leader_presence.send_if_modified(|status| {
            let is_new = !matches!(status, LeaderPresence::Unknown { .. });
            if is_new {
                *status = LeaderPresence::Unknown { since: Instant::now() };
            }
            is_new
        });
    }

    /// Polls the other managers forever.
    async fn poll_managers(&self) {
        loop {
            if self.link.is_leaderless().await {
                self.leader_presence.send_replace(LeaderPresence::NoLeader);
            } else {
                self.set_unknown();
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Updates the [`LeaderPresence`] until Raft stops.
pub(crate) async fn watch(shared: Arc<DispatcherState>) {
    let mut leadership = shared.store.leadership();
    loop {
        let has_leader = *leadership.borrow_and_update() != Leadership::None;
        if has_leader {
            shared.leader_presence.send_replace(LeaderPresence::Known);
        } else {
            shared.set_unknown();
        }

        // Both are cancel-safe.
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = shared.poll_managers(), if !has_leader => {}
        }
    }
}

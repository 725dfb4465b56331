//! Finds out whether other managers know a leader while this manager knows none.
//!
//! Agents gain nothing by reconnecting during an election, however long it takes. So this manager
//! redirects its agents only if another manager may know a leader.

use super::shared::{DispatcherState, LeaderStatus};
use crate::store::Leadership;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long new sessions wait for a missing leader: about one election. A reconnecting agent has
/// only a short grace period to find a manager with a leader.
const LEADER_WAIT: Duration = Duration::from_secs(1);

impl DispatcherState {
    /// Waits until the status has been [`LeaderStatus::Unknown`] for [`LEADER_WAIT`].
    pub(super) async fn until_leader_unreachable(&self) {
        let mut leader_status = self.leader_status.subscribe();
        loop {
            let since = match *leader_status.borrow_and_update() {
                LeaderStatus::Unknown { since } => Some(since),
                LeaderStatus::Known | LeaderStatus::NoLeader => None,
            };

            // Both are cancel-safe. The sender lives as long as the dispatcher.
            tokio::select! {
                Ok(()) = leader_status.changed() => {}
                () = tokio::time::sleep_until(since.unwrap_or_else(Instant::now) + LEADER_WAIT), if since.is_some() => return,
                else => std::future::pending().await,
            }
        }
    }

    fn set_unknown(&self) {
        self.leader_status.send_if_modified(|status| {
            let is_new = !matches!(status, LeaderStatus::Unknown { .. });
            if is_new {
                *status = LeaderStatus::Unknown { since: Instant::now() };
            }
            is_new
        });
    }

    /// Polls the other managers forever.
    async fn poll_managers(&self) {
        loop {
            if self.link.is_leaderless().await {
                self.leader_status.send_replace(LeaderStatus::NoLeader);
            } else {
                self.set_unknown();
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Updates the [`LeaderStatus`] until Raft stops.
pub(super) async fn watch(shared: Arc<DispatcherState>) {
    let mut leadership = shared.store.leadership();
    loop {
        let has_leader = *leadership.borrow_and_update() != Leadership::None;
        if has_leader {
            shared.leader_status.send_replace(LeaderStatus::Known);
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

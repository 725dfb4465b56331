//! Reports this manager's sessions to the leader, and redirects the agents when the leader is
//! unreachable.

use crate::shared::{DispatcherState, LeaderPresence};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{LeaderMessage, LeaderResponse};
use swarm_store::Leadership;
use tokio::time::Instant;

/// Digests are sent at the heartbeat interval, but at least this often. A closed session or a new
/// leader triggers one at once.
const DIGEST_PERIOD_MAX: Duration = Duration::from_secs(1);

/// The delay after a failed digest. A newly elected leader may not be ready yet.
const DIGEST_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A manager that cannot reach the leader for this long redirects its agents, so that they can
/// report through another manager within their grace period. The time restarts with each new
/// leader, and does not run while the cluster has no leader.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Runs until Raft stops.
pub(crate) async fn send_digests(shared: Arc<DispatcherState>) {
    let mut leadership = shared.store.leadership();
    let mut reached_at = Instant::now();
    let mut leader = Leadership::None;

    loop {
        let closed = std::mem::take(&mut *shared.closed.lock().expect("the lock is not poisoned"));
        let connected = {
            let sessions = shared.sessions.lock().expect("the lock is not poisoned");
            sessions.iter().map(|(n, e)| (*n, e.session_id)).collect()
        };

        let current = leadership.borrow_and_update().clone();
        let has_leader = current != Leadership::None;
        if has_leader && current != leader {
            leader = current;
            reached_at = Instant::now();
        }

        let sent = async {
            let digest = LeaderMessage::Digest { connected, closed: closed.clone() };
            has_leader && matches!(shared.link.send(digest).await, Ok(LeaderResponse::Done))
        };
        // A lost digest is repeated within the grace period of the nodes, also with a short
        // heartbeat period.
        let time_limit = (shared.timing.grace(&shared.store.state()) / 2)
            .clamp(DIGEST_PERIOD_MAX, LEADERLESS_MAX);
        // An unresponsive leader must not delay the digest for its successor.
        let sent = tokio::select! {
            sent = tokio::time::timeout(time_limit, sent) => sent.unwrap_or(false),
            changed = leadership.changed() => if changed.is_err() { return } else { false },
        };

        if sent || *shared.leader_presence.borrow() == LeaderPresence::NoLeader {
            reached_at = Instant::now();
        }
        if !sent {
            // The next digest repeats the closed sessions.
            shared.closed.lock().expect("the lock is not poisoned").extend(closed);
        }

        if reached_at.elapsed() >= LEADERLESS_MAX {
            shared.redirect_agents("this manager reaches no leader");
            // A new leader needs only the connected sessions.
            shared.closed.lock().expect("the lock is not poisoned").clear();
        }

        if !sent && leadership.has_changed().unwrap_or(true) {
            continue;
        }
        let period = shared.timing.heartbeat_interval(&shared.store.state()).min(DIGEST_PERIOD_MAX);
        let pause = if has_leader && !sent { DIGEST_RETRY_DELAY } else { period };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = shared.digest_now.notified() => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

//! Pauses the replication of a leader that reaches no quorum.
//!
//! Such a leader would keep sending heartbeats. A follower that receives them neither votes nor
//! starts an election, although the other managers may need it for a majority. The leader keeps its
//! term, and resumes when a quorum responds.
//!
//! The check uses status requests, which do not wait for a disk. Slow followers therefore cause no
//! election.

use crate::{Member, RaftNode, StoredMembership};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use openraft::{ServerState, async_runtime::WatchReceiver};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::calls;
use swarm_store::Leadership;
use tokio::time::timeout;

/// Shorter than an election timeout, so that the leader resumes before a restarted follower starts
/// an election.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until Raft stops. `is_paused` stops all appends.
pub(crate) async fn run(node: RaftNode, is_paused: Arc<AtomicBool>) {
    let mut leadership = node.store().leadership();
    while leadership.wait_for(|leadership| *leadership == Leadership::None).await.is_ok()
        && leadership.has_changed().is_ok()
    {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if node.raft.metrics().borrow_watched().state != ServerState::Leader {
            continue;
        }

        // All are cancel-safe.
        tokio::select! {
            biased;
            _ = leadership.wait_for(Leadership::is_own) => {}
            () = node.until_deposed() => {}
            () = pause_until_quorum(&node, &is_paused) => {}
        }
        is_paused.store(false, Ordering::Relaxed);
    }
}

async fn pause_until_quorum(node: &RaftNode, is_paused: &AtomicBool) {
    while !timeout(PROBE_TIMEOUT + node.peers.latency().margin(), reaches_quorum(node))
        .await
        .unwrap_or(false)
    {
        if !is_paused.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the leader reaches no majority of the managers, and pauses its heartbeats so that \
                 they can elect another one"
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn reaches_quorum(node: &RaftNode) -> bool {
    let membership = Arc::clone(&node.raft.metrics().borrow_watched().membership_config);
    ask_quorum(&membership, node.raft_id, |raft_id, member| probe_member(node, raft_id, member))
        .await
}

/// Returns whether the member responds.
async fn probe_member(node: &RaftNode, raft_id: u64, member: &Member) -> bool {
    let addr = node.peers.current_addr(raft_id, &member.addr);
    node.peers.call_member::<calls::GetMemberStatus>(&addr, raft_id, &()).await.is_ok()
}

/// Asks the other voters, and returns whether a quorum agrees with this member. During joint
/// consensus the old and the new voters each need a majority.
pub(crate) async fn ask_quorum<'a, F: Future<Output = bool>>(
    membership: &'a StoredMembership,
    own: u64,
    ask: impl Fn(u64, &'a Member) -> F,
) -> bool {
    let configs = membership.get_joint_config();
    let mut responses = FuturesUnordered::new();
    for (&raft_id, member) in membership.nodes() {
        if raft_id != own && configs.iter().any(|voters| voters.contains(&raft_id)) {
            responses.push(ask(raft_id, member).map(move |agrees| agrees.then_some(raft_id)));
        }
    }

    let mut agreed = BTreeSet::from([own]);
    while configs.iter().any(|voters| 2 * voters.intersection(&agreed).count() <= voters.len()) {
        let Some(raft_id) = responses.next().await else { return false };
        agreed.extend(raft_id);
    }
    true
}

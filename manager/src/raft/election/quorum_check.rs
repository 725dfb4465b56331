//! Pauses the replication of a leader that reaches no quorum.
//!
//! In openraft 0.9 such a leader keeps sending heartbeats. A follower that receives them neither votes nor starts an election, although the
//! other managers may need it for a majority. The leader keeps its term, and resumes when a quorum responds.
//!
//! The check uses status requests, which do not wait for a disk. Slow followers therefore cause no election.

use crate::{
    raft::{Member, RaftNode, replication::network::status_path},
    store::Leadership,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::ServerState;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::MemberStatus;
use tokio::time::timeout;

/// Shorter than an election timeout, so that the leader resumes before a restarted follower starts an election.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until Raft stops. `is_paused` stops all appends.
pub(crate) async fn run(node: RaftNode, is_paused: Arc<AtomicBool>) {
    let mut leadership = node.store().leadership();
    while leadership.wait_for(|leadership| *leadership == Leadership::None).await.is_ok() && leadership.has_changed().is_ok() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if node.raft.metrics().borrow().state != ServerState::Leader {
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
    while !timeout(PROBE_TIMEOUT + node.peers.latency().margin(), reaches_quorum(node)).await.unwrap_or(false) {
        if !is_paused.swap(true, Ordering::Relaxed) {
            tracing::warn!("the leader reaches no majority of the managers, and pauses its heartbeats so that they can elect another one");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// During joint consensus the old and the new voters each need a majority.
async fn reaches_quorum(node: &RaftNode) -> bool {
    let stored = Arc::clone(&node.raft.metrics().borrow().membership_config);
    let mut probes = FuturesUnordered::new();
    for (raft_id, member) in stored.nodes().filter(|(raft_id, _)| **raft_id != node.raft_id) {
        probes.push(probe_member(node, *raft_id, member));
    }
    let mut reached = BTreeSet::from([node.raft_id]);
    while stored.membership().get_joint_config().iter().any(|voters| 2 * voters.intersection(&reached).count() <= voters.len()) {
        let Some(raft_id) = probes.next().await else { return false };
        reached.extend(raft_id);
    }
    true
}

/// Returns the id if the member responds.
async fn probe_member(node: &RaftNode, raft_id: u64, member: &Member) -> Option<u64> {
    let addr = node.peers.current_addr(raft_id, &member.addr);
    node.peers.call::<_, MemberStatus>(&addr, &status_path(raft_id), &()).await.is_ok().then_some(raft_id)
}

//! Keeps the copy of a manager's host out of the Raft group.
//!
//! For example, a clone of member 2 boots at 10.0.0.9 while member 2 runs at 10.0.0.2. The clone
//! finds another process at its recorded address, and stays suspended. The other members make the
//! same check before they accept a new address. This bridges the seconds until the leader refuses
//! the clone's agent, which then stops its manager.

use crate::RaftNode;
use std::time::Duration;
use swarm_protocol::{RaftJoinRequest, calls};
use swarm_store::{Leadership, Peer};
use tokio::time::{Instant, sleep, timeout};

/// A manager that has moved waits this long for its former address.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Without a leader, the quorum may depend on the manager that has moved.
const LEADERLESS_RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a reboot of the original. A restart of the copy's manager ends the wait earlier.
const ORIGINAL_SILENCE_MIN: Duration = Duration::from_secs(300);

impl RaftNode {
    /// Waits while another process is this member.
    pub(super) async fn wait_while_copy(&self) {
        let peers = self.store.peers();
        let Some(own) = peers.iter().find(|peer| peer.raft_id == self.raft_id) else { return };
        // The copy of the only manager has no group to disturb.
        if peers.len() == 1 || !self.has_other_instance(own, self.instance, RESPONSE_TIMEOUT).await
        {
            return;
        }

        tracing::error!(
            original = own.addr,
            "this manager is a copy of one that runs, and takes no part in Raft"
        );
        let mut responded_at = Instant::now();
        while responded_at.elapsed() < ORIGINAL_SILENCE_MIN {
            sleep(CHECK_INTERVAL).await;
            if self.has_other_instance(own, self.instance, RESPONSE_TIMEOUT).await {
                responded_at = Instant::now();
            }
        }
    }

    /// Returns the address at which the node of `request` runs another manager than `instance`.
    /// A copy with a damaged log has a new Raft id, so only the node counts.
    pub(super) async fn find_original(
        &self,
        request: &RaftJoinRequest,
        instance: u64,
    ) -> Option<String> {
        let is_leaderless = *self.store.leadership().borrow() == Leadership::None;
        let time_limit = if is_leaderless { LEADERLESS_RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT };

        for member in self.store.peers() {
            let is_known_addr = request.addr == member.addr
                || request.addr == self.peers.current_addr(member.raft_id, &member.addr);
            if member.node_id == request.node_id
                && !is_known_addr
                && self.has_other_instance(&member, instance, time_limit).await
            {
                return Some(member.addr);
            }
        }
        None
    }

    /// One process may respond at two addresses, so a response alone proves no copy.
    async fn has_other_instance(&self, member: &Peer, instance: u64, time_limit: Duration) -> bool {
        let status =
            self.peers.call_member::<calls::GetMemberStatus>(&member.addr, member.raft_id, &());

        match timeout(time_limit + self.peers.latency().margin(), status).await {
            Ok(Ok(status)) => status.instance != instance,
            // The member has left that address.
            Ok(Err(_)) | Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{leader, member_status};

    #[tokio::test]
    async fn only_another_process_at_the_recorded_address_proves_a_copy() {
        let (_dir, node) = leader().await;
        let node_id = node.store().peers()[0].node_id;
        let request = RaftJoinRequest { node_id, raft_id: 1, addr: "new:2377".into() };
        let original = member_status().instance;

        assert_eq!(node.find_original(&request, original).await, None);
        assert_eq!(node.find_original(&request, original + 1).await.as_deref(), Some("one:2377"));
        node.shutdown().await;
    }
}

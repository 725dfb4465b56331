//! Transfers leadership away from a manager with a full disk or a wrong clock.
//!
//! The protocol has no message for a transfer, so the leader stops its heartbeats until another
//! manager is elected. It starts no election while a healthy manager has a log that is at least as
//! long. Without such a manager it keeps leading. With a full disk it then rejects writes and still
//! serves reads.

use crate::{RaftNode, disk_space::WriteClass};
use futures_util::future::join_all;
use std::{sync::atomic::Ordering, time::Duration};
use swarm_protocol::calls;
use swarm_store::{Leadership, Peer};
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The leader resumes if it is not replaced within this time. The other managers may be unable to
/// reach each other.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// On slow disks the election timeout and the election take up to this many syncs longer.
const SYNCS_UNTIL_REPLACED: u32 = 10;
/// The delay after a failed transfer.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// After this time without a leader, an unhealthy manager starts elections too.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Runs until Raft stops.
pub(crate) async fn run(node: RaftNode) {
    let mut leadership = node.store().leadership();
    let mut was_full = false;
    let mut leader_seen_at = Instant::now();
    let mut next_attempt = leader_seen_at;

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if leadership.has_changed().is_err() {
            return;
        }

        let full = node.disk_space.check(WriteClass::Addition, 0).err();
        if full.is_some() != was_full {
            was_full = full.is_some();
            match &full {
                Some(error) => {
                    tracing::error!(%error, "writes are rejected until disk space is freed")
                }
                None => tracing::info!("the disk has free space again"),
            }
        }

        if *leadership.borrow() != Leadership::None {
            leader_seen_at = Instant::now();
        }
        let is_unhealthy = full.is_some() || node.clock_fault().is_some();
        let should_yield =
            is_unhealthy && leader_seen_at.elapsed() < LEADERLESS_MAX && has_successor(&node).await;
        node.may_campaign.send_if_modified(|may_campaign| {
            let previous = std::mem::replace(may_campaign, !should_yield);
            previous != *may_campaign
        });

        if should_yield
            && leadership.borrow_and_update().is_own()
            && Instant::now() >= next_attempt
            && !transfer(&node).await
        {
            tracing::warn!("no other manager was elected; this manager stays the leader");
            next_attempt = Instant::now() + RETRY_DELAY;
        }
    }
}

/// Returns whether another manager has taken over.
async fn transfer(node: &RaftNode) -> bool {
    tracing::warn!("transferring leadership to another manager");
    let set_silent = |is_silent: bool| {
        // Reads and writes must stop too, because followers treat their messages as heartbeats.
        node.is_transferring.store(is_silent, Ordering::Relaxed);
        node.raft.runtime_config().heartbeat(!is_silent);
    };

    set_silent(true);
    // The followers wait for one margin, and the election needs less than another.
    let timeout = TRANSFER_TIMEOUT
        + SYNCS_UNTIL_REPLACED * node.sync_time.average()
        + 2 * node.peers.latency().margin();
    let replaced = tokio::time::timeout(timeout, node.until_deposed()).await;
    set_silent(false);

    replaced.is_ok()
}

/// Whether another voter has disk space, a correct clock, and a log that is at least as long.
async fn has_successor(node: &RaftNode) -> bool {
    let own_end = node.log_end();
    let is_other = |peer: &Peer| peer.voter && peer.raft_id != node.raft_id;
    let others: Vec<Peer> = node.store().peers().into_iter().filter(is_other).collect();

    let is_eligible = async |peer: &Peer| {
        let status = tokio::time::timeout(
            PROBE_TIMEOUT,
            node.peers.call_member::<calls::GetMemberStatus>(&peer.addr, peer.raft_id, &()),
        )
        .await;
        let Ok(Ok(status)) = status else { return false };

        let is_healthy = status.has_disk_space && !status.has_clock_fault;
        status.raft_id == peer.raft_id && is_healthy && status.log_end >= own_end
    };

    join_all(others.iter().map(is_eligible)).await.contains(&true)
}

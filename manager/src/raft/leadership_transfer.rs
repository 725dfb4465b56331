//! A leader without room on its disk, or with a wrong clock, lets another manager lead.
//!
//! openraft 0.9 cannot hand leadership over. So the leader falls silent until the others have elected one of them. It does not stand for
//! election while another manager is fit to lead and has a log that is as long: others cannot be elected. If no manager can take its
//! place, things stay as they are: a leader without room refuses writes with the reason and still answers reads.

use super::{RaftNode, network::hello_path};
use crate::{
    disk_space::Purpose,
    store::{Leadership, Peer},
};
use futures_util::future::join_all;
use std::{sync::atomic::Ordering, time::Duration};
use swarm_protocol::MemberStatus;
use tokio::time::Instant;

/// Between two looks at the disk.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Another manager says within this time whether it has room.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader that fell silent is replaced within this time or goes on: perhaps the others cannot reach each other.
const SILENT_MAX: Duration = Duration::from_secs(3);
/// On slow disks the election timeout and the election take up to so many syncs longer.
const SYNCS_UNTIL_REPLACED: u32 = 10;
/// A leader that was not replaced works for this long before it falls silent again.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// Whoever could lead has done so by then; if not, this manager stands for election without room, too.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Runs until consensus stops.
pub(super) async fn keep_out_of_the_way(node: RaftNode) {
    let mut leadership = node.store().leadership();
    let mut was_full = false;
    let mut led_at = Instant::now();
    let mut next_attempt = led_at;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if leadership.has_changed().is_err() {
            return;
        }
        let full = node.room.check(Purpose::Addition, 0).err();
        if full.is_some() != was_full {
            was_full = full.is_some();
            match &full {
                Some(error) => tracing::error!(%error, "writes are refused until there is room"),
                None => tracing::info!("there is room on the disk again"),
            }
        }
        if *leadership.borrow() != Leadership::None {
            led_at = Instant::now();
        }
        let is_unfit = full.is_some() || node.clock_fault().is_some();
        let give_way = is_unfit && led_at.elapsed() < LEADERLESS_MAX && somebody_can_lead(&node).await;
        node.stands.send_if_modified(|stands| std::mem::replace(stands, !give_way) == give_way);
        if give_way && leadership.borrow_and_update().is_own() && Instant::now() >= next_attempt && !hand_over(&node).await {
            tracing::warn!("no other manager was elected; this one goes on leading");
            next_attempt = Instant::now() + RETRY_AFTER;
        }
    }
}

/// Returns whether another manager has taken over.
async fn hand_over(node: &RaftNode) -> bool {
    tracing::warn!("this manager stops leading, and another one takes over");
    let set_silent = |is_silent: bool| {
        // Followers take the messages of reads and writes for heartbeats, too.
        node.hands_over.store(is_silent, Ordering::Relaxed);
        node.raft.runtime_config().heartbeat(!is_silent);
    };
    set_silent(true);
    let replaced = tokio::time::timeout(SILENT_MAX + SYNCS_UNTIL_REPLACED * node.sync_time.average(), node.deposed()).await;
    set_silent(false);
    replaced.is_ok()
}

/// Whether another manager has room, a clock that is right, and everything that this one has.
async fn somebody_can_lead(node: &RaftNode) -> bool {
    let own_end = node.log_end();
    let is_other = |peer: &Peer| peer.voter && peer.raft_id != node.raft_id;
    let others: Vec<Peer> = node.store().peers().into_iter().filter(is_other).collect();
    let ask = async |peer: &Peer| {
        let hello = tokio::time::timeout(ASK_TIMEOUT, node.peers.call::<_, MemberStatus>(&peer.addr, &hello_path(peer.raft_id), &())).await;
        matches!(hello, Ok(Ok(hello)) if hello.raft_id == peer.raft_id && hello.has_disk_space && !hello.has_clock_fault && hello.log_end >= own_end)
    };
    join_all(others.iter().map(ask)).await.contains(&true)
}

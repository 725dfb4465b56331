//! Who leads, as openraft's metrics tell it.

use super::{Member, Raft};
use crate::store::Leadership;
use openraft::{RaftMetrics, ServerState, StoredMembership, metrics::RaftServerMetrics};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_types::RemoteManager;
use tokio::sync::watch;

/// A leader that no majority has answered for this time leads nobody: others may have elected another one long ago.
const QUORUM_LOST_AFTER_MS: u64 = 3_000;
/// Between two looks at whether a majority answers this leader.
const QUORUM_LOOK_EVERY: Duration = Duration::from_millis(100);

/// Tells who leads until consensus stops.
pub(super) async fn watch_leadership(raft: Raft, raft_id: u64, leadership: watch::Sender<Leadership>, hands_over: Arc<AtomicBool>) {
    let (mut metrics, mut roles) = (raft.metrics(), raft.server_metrics());
    // The term this member leads in, and the end of its log when that was first seen. A leader that was restarted goes on in
    // its old term, and must apply again what it acknowledged before.
    let mut began: Option<(u64, u64)> = None;
    loop {
        let (now, is_leader) = {
            let metrics = metrics.borrow_and_update();
            let is_leader = metrics.state == ServerState::Leader;
            if !is_leader {
                began = None;
            } else if began.is_none_or(|(term, _)| term != metrics.current_term) {
                began = Some((metrics.current_term, metrics.last_log_index.unwrap_or(0)));
            }
            let applied = metrics.last_applied.map_or(0, |l| l.index);
            let now = match leadership_of(&metrics, raft_id) {
                Leadership::Own { .. } if began.is_none_or(|(_, end)| applied < end) => Leadership::None,
                Leadership::Own { .. } if hands_over.load(Ordering::Relaxed) => Leadership::None,
                known => known,
            };
            (now, is_leader)
        };
        let is_own = now.is_own();
        leadership.send_if_modified(|old| {
            let changed = *old != now;
            if changed {
                tracing::info!(leader = ?now, "leadership changed");
                *old = now;
            }
            changed
        });
        // A leader that is not caught up or not heard is so by the next entry or answer; otherwise only roles count.
        let changed = if is_leader && !is_own { metrics.changed().await } else { role_changed(&mut metrics, &mut roles, is_own).await };
        if changed.is_err() {
            leadership.send_replace(Leadership::None);
            return;
        }
    }
}

type Metrics = watch::Receiver<RaftMetrics<u64, Member>>;
type Roles = watch::Receiver<RaftServerMetrics<u64, Member>>;

/// Waits for another leader, term or membership, which spares whoever waits a look at every entry. While this member leads, it
/// ends every so often too, since nobody tells that the others have fallen silent.
async fn role_changed(metrics: &mut Metrics, roles: &mut Roles, is_own: bool) -> Result<(), watch::error::RecvError> {
    tokio::select! {
        changed = roles.changed() => changed?,
        () = tokio::time::sleep(QUORUM_LOOK_EVERY), if is_own => return Ok(()),
    }
    // The metrics as a whole follow the roles in them.
    let has_followed = |m: &RaftMetrics<u64, Member>| {
        let roles = roles.borrow();
        let membership = |m: &StoredMembership<u64, Member>| *m.log_id();
        (m.vote, m.state, m.current_leader) == (roles.vote, roles.state, roles.current_leader)
            && membership(&m.membership_config) == membership(&roles.membership_config)
    };
    metrics.wait_for(has_followed).await.map(drop)
}

/// Who leads, as these metrics have it.
pub(super) fn leadership_of(metrics: &RaftMetrics<u64, Member>, raft_id: u64) -> Leadership {
    match metrics.current_leader {
        Some(id) if id == raft_id => {
            // Until an entry of its own term is applied, a new leader may lack writes that its predecessor acknowledged.
            let caught_up = metrics.last_applied.is_some_and(|l| l.leader_id.term == metrics.current_term);
            let is_alone = metrics.membership_config.membership().voter_ids().take(2).count() < 2;
            let is_heard = is_alone || metrics.millis_since_quorum_ack.is_some_and(|since| since < QUORUM_LOST_AFTER_MS);
            if metrics.state == ServerState::Leader && caught_up && is_heard {
                Leadership::Own { term: metrics.current_term }
            } else {
                Leadership::None
            }
        }
        // Who is out is led by nobody, and hears of no other leader any more.
        Some(_) if metrics.membership_config.membership().get_node(&raft_id).is_none() => Leadership::None,
        Some(id) => match metrics.membership_config.membership().get_node(&id) {
            Some(member) => Leadership::Other(RemoteManager { node_id: member.node_id, addr: member.addr.clone() }),
            None => Leadership::None,
        },
        None => Leadership::None,
    }
}

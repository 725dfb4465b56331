//! Derives the [`Leadership`] from openraft's metrics.

use crate::{Metrics, Raft, StoredMembership, TypeConfig};
use openraft::{
    Instant as _, ServerState,
    async_runtime::{WatchReceiver, watch::RecvError},
    metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_store::{Leadership, peer::QuorumLatency};
use swarm_types::RemoteManager;
use tokio::sync::watch;

/// A leader without a quorum acknowledgement for this long stops acting as the leader. It may have
/// been replaced.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(3);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The vote, the leader and the membership. The published value lacks the time of the last
/// heartbeat, so it rarely changes.
pub(crate) type Roles = RaftServerMetrics<TypeConfig>;

/// Publishes the leadership and the roles until Raft stops.
pub(crate) async fn watch_leadership(
    raft: Raft,
    raft_id: u64,
    leadership: watch::Sender<Leadership>,
    roles_tx: watch::Sender<Roles>,
    latency: QuorumLatency,
    is_transferring: Arc<AtomicBool>,
) {
    let mut metrics = raft.metrics();
    let mut roles = raft.server_metrics();
    // The term in which this member leads, and its last log index at the start of that term. The
    // member must apply the log up to there before it acts as the leader.
    let mut term_start: Option<(u64, u64)> = None;

    loop {
        let (current, is_leader) = {
            let metrics = metrics.borrow_and_update();
            let is_leader = metrics.state == ServerState::Leader;
            if !is_leader {
                term_start = None;
            } else if term_start.is_none_or(|(term, _)| term != metrics.current_term) {
                term_start = Some((metrics.current_term, metrics.last_log_index.unwrap_or(0)));
            }

            let applied = metrics.last_applied.map_or(0, |l| l.index);
            let current = match leadership_of(&metrics, raft_id) {
                Leadership::Local { .. } if term_start.is_none_or(|(_, end)| applied < end) => {
                    Leadership::None
                }
                Leadership::Local { .. } if is_transferring.load(Ordering::Relaxed) => {
                    Leadership::None
                }
                Leadership::Local { .. }
                    if !has_quorum(&metrics, QUORUM_LOST_AFTER + latency.margin()) =>
                {
                    Leadership::None
                }
                known => known,
            };
            (current, is_leader)
        };

        let current_roles = Roles { last_leader_contact: None, ..roles.borrow_watched().clone() };
        roles_tx.send_if_modified(|old| std::mem::replace(old, current_roles) != *old);

        let is_own = current.is_own();
        leadership.send_if_modified(|old| {
            let changed = *old != current;
            if changed {
                tracing::info!(leader = ?current, "leadership changed");
                *old = current;
            }
            changed
        });

        // A leader that is not ready can become ready with any entry or acknowledgement. Otherwise
        // only role changes matter.
        let changed = if is_leader && !is_own {
            metrics.changed().await
        } else {
            role_changed(&mut metrics, &mut roles, is_own).await
        };
        if changed.is_err() {
            leadership.send_replace(Leadership::None);
            return;
        }
    }
}

type Receiver<T> = WatchReceiverOf<TypeConfig, T>;

/// Waits for a change of leader, term or membership, or for a message from the leader. On the
/// leader it also returns periodically, because a lost quorum causes no event.
async fn role_changed(
    metrics: &mut Receiver<Metrics>,
    roles: &mut Receiver<Roles>,
    is_own: bool,
) -> Result<(), RecvError> {
    tokio::select! {
        changed = roles.changed() => changed?,
        () = tokio::time::sleep(QUORUM_CHECK_INTERVAL), if is_own => return Ok(()),
    }

    // openraft updates the full metrics after the server metrics.
    let is_in_sync = |m: &Metrics| {
        let roles = roles.borrow_watched();
        let membership = |m: &StoredMembership| *m.log_id();
        (m.vote, m.state, m.current_leader) == (roles.vote, roles.state, roles.current_leader)
            && membership(&m.membership_config) == membership(&roles.membership_config)
    };
    metrics.wait_until(is_in_sync).await.map(drop)
}

/// Whether a quorum has confirmed a message that this leader sent within `silence_max`.
pub(crate) fn has_quorum(metrics: &Metrics, silence_max: Duration) -> bool {
    let is_only_voter = metrics.membership_config.membership().voter_ids().take(2).count() < 2;
    is_only_voter
        || metrics.last_quorum_acked.is_some_and(|sent_at| sent_at.elapsed() < silence_max)
}

/// Does not check that a local leader still has its quorum.
pub(crate) fn leadership_of(metrics: &Metrics, raft_id: u64) -> Leadership {
    match metrics.current_leader {
        Some(id) if id == raft_id => {
            // Until an entry of its own term is applied, a new leader may lack writes that its
            // predecessor acknowledged.
            let caught_up =
                metrics.last_applied.is_some_and(|l| l.leader_id.term == metrics.current_term);

            if metrics.state == ServerState::Leader && caught_up {
                Leadership::Local { term: metrics.current_term }
            } else {
                Leadership::None
            }
        }
        // A removed member has no leader, and receives no further updates.
        Some(_) if metrics.membership_config.membership().get_node(&raft_id).is_none() => {
            Leadership::None
        }
        Some(id) => match metrics.membership_config.membership().get_node(&id) {
            Some(member) => Leadership::Other(RemoteManager {
                node_id: member.node_id,
                addr: member.addr.clone(),
            }),
            None => Leadership::None,
        },
        None => Leadership::None,
    }
}

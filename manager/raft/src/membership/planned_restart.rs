//! Decides whether the other managers can do without this one while it restarts.
//!
//! A manager announces its restart before it queries the others, and withdraws if another one has
//! announced too. Of two managers that try at once, at least one therefore sees the other. This
//! needs no leader, so it also holds across an election.

use crate::{RaftNode, node::RestartState};
use futures_util::future::join_all;
use std::time::Duration;
use swarm_protocol::{MemberStatus, calls};
use swarm_store::{Leadership, Peer};
use tokio::time::{Instant, timeout};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// An announcement expires, because the agent may fail before it stops the manager.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(30);

/// A reason to postpone a restart. The caller retries.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestartError {
    #[error("autolock would lock it; restart and unlock the managers by hand, one at a time")]
    Autolock,
    #[error("the swarm has no leader")]
    NoLeader,
    #[error("another manager is restarting")]
    OtherRestart,
    #[error("{available} other managers are up to date, and {needed} are needed")]
    Quorum { available: usize, needed: usize },
}

impl RaftNode {
    /// Succeeds if this manager may restart now. The others keep their quorum, even if they make
    /// the same request.
    pub async fn prepare_restart(&self) -> Result<(), RestartError> {
        let withdraw = |error: &RestartError| RestartState {
            announced_until: None,
            obstacle: Some(error.to_string()),
        };
        self.announce_restart()
            .await
            .inspect_err(|error| drop(self.restart.send_replace(withdraw(error))))
    }

    /// Returns a warning for the operator while the restart after an upgrade is postponed.
    #[must_use]
    pub fn restart_warning(&self) -> Option<String> {
        self.restart
            .borrow()
            .obstacle
            .as_ref()
            .map(|reason| format!("WARNING: This manager still runs its previous build: {reason}"))
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.restart.borrow().announced_until.is_some_and(|until| Instant::now() < until)
    }

    async fn announce_restart(&self) -> Result<(), RestartError> {
        let state = self.store.state();
        let has_autolock = state
            .cluster()
            .is_some_and(|cluster| cluster.api.spec.encryption_config.auto_lock_managers);
        if has_autolock {
            return Err(RestartError::Autolock);
        }
        if *self.store.leadership().borrow() == Leadership::None {
            return Err(RestartError::NoLeader);
        }

        self.restart.send_modify(|restart| {
            restart.announced_until = Some(Instant::now() + ANNOUNCEMENT_LIFETIME)
        });

        let others: Vec<Peer> = self
            .store
            .peers()
            .into_iter()
            .filter(|peer| peer.voter && peer.raft_id != self.raft_id)
            .collect();
        let probe = async |peer: &Peer| {
            timeout(
                PROBE_TIMEOUT,
                self.peers.call_member::<calls::GetMemberStatus>(&peer.addr, peer.raft_id, &()),
            )
            .await
            .ok()?
            .ok()
        };
        let statuses = join_all(others.iter().map(probe)).await;

        check_others(&statuses, state.applied())
    }
}

/// `others` has one entry per other voter, `None` if it did not respond.
fn check_others(others: &[Option<MemberStatus>], applied: u64) -> Result<(), RestartError> {
    if others.iter().flatten().any(|status| status.is_restarting) {
        return Err(RestartError::OtherRestart);
    }

    let available = others
        .iter()
        .flatten()
        .filter(|status| status.has_disk_space && status.log_end >= Some(applied))
        .count();

    // One or two managers lose their quorum during any restart, so waiting would not help them.
    let needed = (others.len().div_ceil(2) + 1).min(others.len());
    if available < needed { Err(RestartError::Quorum { available, needed }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::member_status;

    #[test]
    fn a_restart_needs_a_quorum_of_current_managers_and_no_other_restart() {
        let at = |log_end| Some(MemberStatus { log_end: Some(log_end), ..member_status() });
        let restarting = at(9).map(|status| MemberStatus { is_restarting: true, ..status });
        let lacks = |available, needed| Err(RestartError::Quorum { available, needed });
        for (others, expected) in [
            (vec![], Ok(())),
            (vec![at(9)], Ok(())),
            (vec![None], lacks(0, 1)),
            (vec![at(9), at(10)], Ok(())),
            (vec![at(9), at(8)], lacks(1, 2)),
            (vec![at(9), at(9), None], lacks(2, 3)),
            (vec![at(9), at(9), at(9), None], Ok(())),
            (vec![at(9), at(9), at(9), restarting], Err(RestartError::OtherRestart)),
        ] {
            assert_eq!(check_others(&others, 9), expected, "{others:?}");
        }
    }
}

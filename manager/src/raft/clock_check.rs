//! Finds out whether this manager's clock is wrong, by the clocks of the other managers.
//!
//! The leader's clock decides when restarts, removals and the ends of certificates are due. A manager whose clock a majority of the
//! managers contradicts leaves the lead to another one ([`super::step_aside`]). Without such a majority nobody can tell which clock is
//! wrong, and things stay as they are.

use super::{RaftNode, network::hello_path};
use crate::{peer::Peers, store::Store};
use futures_util::{Stream, StreamExt, stream::FuturesUnordered};
use std::time::{Duration, SystemTime};
use swarm_pki::ClockFault;
use swarm_protocol::MemberStatus;
use swarm_rpc::RpcError;
use tokio::sync::watch;

/// Between two comparisons.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Another manager tells its time within this span.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Clocks that differ by less count as equal. Nothing that the leader plans by its clock needs more than this.
const DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// A certificate may lose this part of its validity to a clock that is behind. Nodes renew before the last fifth.
const LOST_VALIDITY_PART: u32 = 8;

/// What one of the other managers shows of this manager's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OtherClock {
    /// It says this time.
    Time(SystemTime),
    /// Its certificate seems to have ended, though it runs.
    Fault(ClockFault),
}

/// Runs until consensus stops.
pub(super) async fn compare_clocks(node: RaftNode, fault: watch::Sender<Option<ClockFault>>) {
    let leadership = node.store().leadership();
    while leadership.has_changed().is_ok() {
        let others: Vec<_> = ask_others(&node.store, &node.peers, node.raft_id).collect().await;
        let now = SystemTime::now();
        let found = find_fault(now, &others, count_voters(&node.store)).or(ClockFault::before_first_swarm(now));
        fault.send_if_modified(|known| {
            let is_news = known.is_some() != found.is_some();
            match found {
                Some(fault) if is_news => tracing::error!("{fault}"),
                None if is_news => tracing::info!("the clock of this host is right again"),
                _ => {}
            }
            *known = found;
            is_news
        });
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Compares the clocks now, before the member `raft_id` signs a certificate that is valid for `validity`.
///
/// A clock that is behind signs certificates that end early, and their nodes are locked out. So a manager that is far behind all
/// others that respond does not sign, even if they are no majority.
pub(crate) async fn check_clock_for_signing(store: &Store, peers: &Peers, raft_id: u64, validity: Duration) -> Result<(), ClockFault> {
    ClockFault::before_first_swarm(SystemTime::now()).map_or(Ok(()), Err)?;
    let (mut responses, mut others) = (ask_others(store, peers, raft_id), Vec::new());
    while let Some(other) = responses.next().await {
        if matches!(other, OtherClock::Time(time) if difference(time, SystemTime::now()) <= DIFFERENCE_MAX) {
            return Ok(());
        }
        others.push(other);
    }
    let now = SystemTime::now();
    let earliest = others.iter().filter_map(|other| if let OtherClock::Time(time) = other { Some(*time) } else { None }).min();
    let behind = earliest.filter(|time| now + validity / LOST_VALIDITY_PART < *time).map(|time| ClockFault::other_than_managers(now, time));
    behind.or_else(|| find_fault(now, &others, count_voters(store))).map_or(Ok(()), Err)
}

fn count_voters(store: &Store) -> usize {
    store.peers().iter().filter(|peer| peer.voter).count()
}

fn ask_others(store: &Store, peers: &Peers, raft_id: u64) -> impl Stream<Item = OtherClock> + Unpin {
    let others = store.peers().into_iter().filter(|peer| peer.voter && peer.raft_id != raft_id);
    let asked = others.map(|peer| async move {
        let path = hello_path(peer.raft_id);
        match tokio::time::timeout(ASK_TIMEOUT, peers.call::<_, MemberStatus>(&peer.addr, &path, &())).await {
            Ok(Ok(hello)) => hello.clock.map(OtherClock::Time),
            Ok(Err(RpcError::Clock(fault))) => Some(OtherClock::Fault(fault)),
            Ok(Err(_)) | Err(_) => None,
        }
    });
    asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready)
}

fn difference(a: SystemTime, b: SystemTime) -> Duration {
    a.duration_since(b).unwrap_or_else(|error| error.duration())
}

/// Why this manager's clock, which says `now`, is wrong: more than half of the `voters` contradict it and agree with each other.
fn find_fault(now: SystemTime, others: &[OtherClock], voters: usize) -> Option<ClockFault> {
    let contradicts = |other: &OtherClock| match other {
        OtherClock::Time(time) => difference(*time, now) > DIFFERENCE_MAX,
        OtherClock::Fault(_) => true,
    };
    let agree = |a: &OtherClock, b: &OtherClock| match (a, b) {
        (OtherClock::Time(a), OtherClock::Time(b)) => difference(*a, *b) <= DIFFERENCE_MAX,
        // Certificates end by a clock that is ahead.
        (OtherClock::Time(time), OtherClock::Fault(_)) | (OtherClock::Fault(_), OtherClock::Time(time)) => *time < now,
        (OtherClock::Fault(_), OtherClock::Fault(_)) => true,
    };
    let against: Vec<&OtherClock> = others.iter().filter(|other| contradicts(other)).collect();
    let has_majority = |one: &&&OtherClock| against.iter().filter(|other| agree(one, other)).count() > voters / 2;
    against.iter().find(has_majority).map(|other| match other {
        OtherClock::Time(time) => ClockFault::other_than_managers(now, *time),
        OtherClock::Fault(fault) => *fault,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;

    /// Whether a manager's clock is wrong if those of the others are off from it by so many seconds.
    fn is_wrong(others: &[i64], voters: usize) -> bool {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_797_865_200);
        let shifted = |seconds: &i64| {
            let span = Duration::from_secs(seconds.unsigned_abs());
            OtherClock::Time(if *seconds < 0 { now - span } else { now + span })
        };
        find_fault(now, &others.iter().map(shifted).collect::<Vec<_>>(), voters).is_some()
    }

    #[test]
    fn a_majority_that_agrees_tells_that_a_clock_is_wrong() {
        assert!(is_wrong(&[2 * HOUR, 2 * HOUR + 1], 3), "this one is behind");
        assert!(is_wrong(&[-2 * HOUR, -2 * HOUR], 3), "this one is ahead");
        assert!(!is_wrong(&[0, 2 * HOUR], 3), "the other one is wrong");
        assert!(!is_wrong(&[30, -30], 3), "nothing depends on half a minute");
        assert!(!is_wrong(&[2 * HOUR, -2 * HOUR], 3), "they do not agree");
        assert!(!is_wrong(&[2 * HOUR], 2) && !is_wrong(&[2 * HOUR], 3), "one against one");
        assert!(is_wrong(&[HOUR, HOUR, HOUR, 0], 5) && !is_wrong(&[HOUR, HOUR, 0, 0], 5));
        assert!(!is_wrong(&[], 1));
    }

    #[test]
    fn certificates_that_seem_to_have_ended_count_against_a_clock_that_is_ahead() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_797_865_200);
        let ended = OtherClock::Fault(ClockFault::before_begin(now, now));
        let at = |time| OtherClock::Time(time);
        let hour = Duration::from_secs(3600);
        assert!(find_fault(now, &[ended, at(now - hour)], 3).is_some());
        assert!(find_fault(now, &[ended, at(now + hour)], 3).is_none());
        assert!(find_fault(now, &[ended, at(now)], 3).is_none());
    }
}

//! Detects a wrong clock by comparing it with the clocks of the other managers.
//!
//! The leader's clock decides when restarts and removals are due and when certificates expire. If a
//! quorum contradicts this manager's clock, the manager signs no certificates and avoids leadership
//! ([`super::leadership_transfer`]). Without such a quorum it is unknown which clock is wrong, and
//! leadership does not change.

use crate::RaftNode;
use futures_util::{Stream, StreamExt, stream::FuturesUnordered};
use std::time::{Duration, SystemTime};
use swarm_pki::ClockFault;
use swarm_protocol::calls;
use swarm_rpc::RpcError;
use swarm_store::{Store, peer::Peers};
use tokio::{sync::watch, time::Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Clocks within this difference count as equal. The leader needs no higher precision.
const DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// A slow clock may cost a certificate an eighth of its validity. Nodes renew before the last
/// fifth.
const LOST_VALIDITY_DIVISOR: u32 = 8;

/// The result of querying another manager's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerClock {
    Time(SystemTime),
    /// The peer runs, but its certificate has expired according to the local clock.
    Fault(ClockFault),
}

/// Runs until Raft stops. The queries wait for no disk, so they also measure the latency of the
/// quorum.
pub(crate) async fn compare_clocks(node: RaftNode, fault: watch::Sender<Option<ClockFault>>) {
    let leadership = node.store().leadership();
    while leadership.has_changed().is_ok() {
        let started_at = Instant::now();
        let responses = query_peer_clocks(&node.store, &node.peers, node.raft_id);
        let (others, round_trips): (Vec<_>, Vec<_>) =
            responses.map(|clock| (clock, started_at.elapsed())).unzip().await;
        node.peers.latency().record(&round_trips, count_voters(&node.store));

        let now = SystemTime::now();
        let found = find_fault(now, &others, count_voters(&node.store))
            .or(ClockFault::before_first_swarm(now));
        fault.send_if_modified(|known| {
            let has_changed = known.is_some() != found.is_some();
            match found {
                Some(fault) if has_changed => tracing::error!("{fault}"),
                None if has_changed => tracing::info!("the clock of this host is right again"),
                _ => {}
            }
            *known = found;
            has_changed
        });

        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Compares the clocks before the member `raft_id` signs a certificate that is valid for
/// `validity`.
///
/// A slow clock produces certificates that expire early and lock their nodes out. So a manager that
/// is far behind all responding peers does not sign, even if they are not a quorum.
pub async fn check_clock_for_signing(
    store: &Store,
    peers: &Peers,
    raft_id: u64,
    validity: Duration,
) -> Result<(), ClockFault> {
    if let Some(fault) = ClockFault::before_first_swarm(SystemTime::now()) {
        return Err(fault);
    }

    let mut responses = query_peer_clocks(store, peers, raft_id);
    let mut others = Vec::new();
    while let Some(other) = responses.next().await {
        // One manager with the same time is enough.
        if let PeerClock::Time(time) = other
            && difference(time, SystemTime::now()) <= DIFFERENCE_MAX
        {
            return Ok(());
        }
        others.push(other);
    }

    let now = SystemTime::now();
    let earliest = others
        .iter()
        .filter_map(|other| if let PeerClock::Time(time) = other { Some(*time) } else { None })
        .min();
    if let Some(earliest) = earliest
        && now + validity / LOST_VALIDITY_DIVISOR < earliest
    {
        return Err(ClockFault::differs_from_managers(now, earliest));
    }

    match find_fault(now, &others, count_voters(store)) {
        Some(fault) => Err(fault),
        None => Ok(()),
    }
}

fn count_voters(store: &Store) -> usize {
    store.peers().iter().filter(|peer| peer.voter).count()
}

fn query_peer_clocks(
    store: &Store,
    peers: &Peers,
    raft_id: u64,
) -> impl Stream<Item = PeerClock> + Unpin {
    let others = store.peers().into_iter().filter(|peer| peer.voter && peer.raft_id != raft_id);
    let queries = others.map(|peer| async move {
        match tokio::time::timeout(
            PROBE_TIMEOUT,
            peers.call_member::<calls::GetMemberStatus>(&peer.addr, peer.raft_id, &()),
        )
        .await
        {
            Ok(Ok(status)) => status.clock.map(PeerClock::Time),
            Ok(Err(RpcError::Clock(fault))) => Some(PeerClock::Fault(fault)),
            Ok(Err(_)) | Err(_) => None,
        }
    });

    queries.collect::<FuturesUnordered<_>>().filter_map(std::future::ready)
}

fn difference(a: SystemTime, b: SystemTime) -> Duration {
    a.duration_since(b).unwrap_or_else(|error| error.duration())
}

/// Returns an error if more than half of the `voters` contradict `now` and agree with each other.
fn find_fault(now: SystemTime, others: &[PeerClock], voters: usize) -> Option<ClockFault> {
    let contradicts = |other: &PeerClock| match other {
        PeerClock::Time(time) => difference(*time, now) > DIFFERENCE_MAX,
        PeerClock::Fault(_) => true,
    };
    let agree = |a: &PeerClock, b: &PeerClock| match (a, b) {
        (PeerClock::Time(a), PeerClock::Time(b)) => difference(*a, *b) <= DIFFERENCE_MAX,
        // Certificates appear expired when the local clock is ahead.
        (PeerClock::Time(time), PeerClock::Fault(_))
        | (PeerClock::Fault(_), PeerClock::Time(time)) => *time < now,
        (PeerClock::Fault(_), PeerClock::Fault(_)) => true,
    };

    let against: Vec<&PeerClock> = others.iter().filter(|other| contradicts(other)).collect();
    let has_majority =
        |one: &&&PeerClock| against.iter().filter(|other| agree(one, other)).count() > voters / 2;
    against.iter().find(has_majority).map(|other| match other {
        PeerClock::Time(time) => ClockFault::differs_from_managers(now, *time),
        PeerClock::Fault(fault) => *fault,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;

    /// `others` are the offsets of the peers' clocks in seconds.
    fn is_wrong(others: &[i64], voters: usize) -> bool {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_797_865_200);
        let shifted = |seconds: &i64| {
            let span = Duration::from_secs(seconds.unsigned_abs());
            PeerClock::Time(if *seconds < 0 { now - span } else { now + span })
        };
        find_fault(now, &others.iter().map(shifted).collect::<Vec<_>>(), voters).is_some()
    }

    #[test]
    fn a_clock_is_wrong_if_a_quorum_agrees_on_another_time() {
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
    fn expired_peer_certificates_indicate_a_clock_that_is_ahead() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_797_865_200);
        let ended = PeerClock::Fault(ClockFault::not_yet_valid(now, now));
        let at = |time| PeerClock::Time(time);
        let hour = Duration::from_secs(3600);
        assert!(find_fault(now, &[ended, at(now - hour)], 3).is_some());
        assert!(find_fault(now, &[ended, at(now + hour)], 3).is_none());
        assert!(find_fault(now, &[ended, at(now)], 3).is_none());
    }
}

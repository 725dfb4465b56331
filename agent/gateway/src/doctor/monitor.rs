//! Decides which paths the agent probes in the background, and when a path has failed. Does no I/O.
//!
//! Each round probes the next few paths in turn, and every *suspect*: a path whose last probe got
//! no reply. A suspect fails after many silent rounds, and only if the leader confirms that its
//! node has a session. One reply clears it.

use super::paths::{NamedPaths, PeerPath, ReplySizes};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub(super) const ROUND: Duration = Duration::from_secs(2);
/// With 1,000 nodes each path has its turn every eight minutes. A node behind a closed port loses
/// all probes, and so needs no full turn.
const PATHS_PER_ROUND: usize = 4;
/// Further silent paths wait for their next turn.
const SUSPECTS_MAX: usize = 32;
/// These rounds take longer than the 15 s after which a manager closes a dead connection, whatever
/// the heartbeat period is.
const SILENT_ROUNDS_MIN: usize = 8;
/// The pause between two queries grows with the cluster, so that all nodes together send the leader
/// at most this many per round.
const CLUSTER_QUERIES_PER_ROUND: usize = 10;

#[derive(Default)]
pub(super) struct PathMonitor {
    next_index: usize,
    path_count: usize,
    /// The number of consecutive rounds without a reply.
    suspects: BTreeMap<PeerPath, usize>,
    rounds_until_query: usize,
    /// A subset of the suspects.
    pub(super) failed: NamedPaths,
}

impl PathMonitor {
    /// A random `first_index` spreads the probes of the cluster over all nodes.
    pub(super) fn new(first_index: usize) -> Self {
        Self { next_index: first_index, ..Self::default() }
    }

    /// Selects the paths of the next round. `paths` is in ascending order.
    pub(super) fn plan_round(&mut self, paths: &[PeerPath]) -> BTreeSet<PeerPath> {
        self.path_count = paths.len();
        self.suspects.retain(|path, _| paths.binary_search(path).is_ok());

        let first = self.next_index.checked_rem(paths.len()).unwrap_or(self.next_index);
        self.next_index = first + PATHS_PER_ROUND;
        let in_turn = paths.iter().cycle().skip(first).take(PATHS_PER_ROUND);
        in_turn.chain(self.suspects.keys()).copied().collect()
    }

    /// Returns the suspects about which the caller must query the leader now.
    pub(super) fn record_round(
        &mut self,
        probed: &BTreeSet<PeerPath>,
        replies: &ReplySizes,
    ) -> Vec<PeerPath> {
        for path in probed {
            if replies.contains_key(path) {
                self.suspects.remove(path);
            } else if self.suspects.len() < SUSPECTS_MAX || self.suspects.contains_key(path) {
                *self.suspects.entry(*path).or_default() += 1;
            }
        }
        self.failed.retain(|path, _| self.suspects.contains_key(path));

        self.rounds_until_query = self.rounds_until_query.saturating_sub(1);
        let is_due = |rounds: usize| self.rounds_until_query == 0 && rounds >= SILENT_ROUNDS_MIN;
        let due: Vec<_> = self
            .suspects
            .iter()
            .filter(|(_, rounds)| is_due(**rounds))
            .map(|(path, _)| *path)
            .collect();
        if !due.is_empty() {
            self.rounds_until_query =
                SILENT_ROUNDS_MIN.max(self.path_count / CLUSTER_QUERIES_PER_ROUND);
        }
        due
    }

    /// `failed` has those of the `queried` paths that stayed silent although their node has a
    /// session.
    pub(super) fn record_query(&mut self, queried: &[PeerPath], failed: NamedPaths) {
        self.suspects.retain(|path, _| failed.contains_key(path) || !queried.contains(path));
        self.failed = failed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Simulation {
        monitor: PathMonitor,
        probed: BTreeSet<PeerPath>,
        probes_per_round_max: usize,
        queries: usize,
        status_changes: usize,
    }

    impl Simulation {
        /// `replies` takes the number of the round and the number of the peer.
        fn run(
            &mut self,
            peers: u16,
            rounds: usize,
            is_connected: bool,
            replies: impl Fn(usize, u16) -> bool,
        ) {
            let paths: Vec<_> = (0..peers).map(PeerPath::sample).collect();
            for round in 0..rounds {
                let before = self.monitor.failed.clone();
                let probed = self.monitor.plan_round(&paths);
                let sizes = probed
                    .iter()
                    .filter(|path| replies(round, path.remote.port()))
                    .map(|path| (*path, 1))
                    .collect();
                let due = self.monitor.record_round(&probed, &sizes);
                if !due.is_empty() {
                    self.queries += 1;
                    let failed = if is_connected {
                        due.iter().map(|path| (*path, String::new())).collect()
                    } else {
                        NamedPaths::default()
                    };
                    self.monitor.record_query(&due, failed);
                }
                self.status_changes += usize::from(before != self.monitor.failed);
                self.probes_per_round_max = self.probes_per_round_max.max(probed.len());
                self.probed.extend(probed);
            }
        }
    }

    #[test]
    fn a_thousand_healthy_peers_cost_four_probes_per_round_and_no_request() {
        let mut node = Simulation::default();
        node.run(1000, 250, true, |_, _| true);
        assert_eq!(
            (node.probed.len(), node.probes_per_round_max, node.queries, node.status_changes),
            (1000, 4, 0, 0)
        );
    }

    #[test]
    fn peers_that_are_down_or_overloaded_raise_no_alarm() {
        let mut node = Simulation::default();
        node.run(3, 1000, true, |round, _| round % SILENT_ROUNDS_MIN == 0);
        assert_eq!(node.queries, 0);
        node.run(1000, 1000, false, |_, peer| peer % 2 == 0);
        assert_eq!((node.queries, node.status_changes), (10, 0));
    }

    #[test]
    fn a_closed_port_is_reported_early_and_the_report_stays_unchanged() {
        let mut node = Simulation::default();
        node.run(1000, SILENT_ROUNDS_MIN, true, |_, _| false);
        assert_eq!(node.status_changes, 1);
        node.run(1000, 1000, true, |_, _| false);
        assert_eq!(
            (node.status_changes, node.probes_per_round_max),
            (2, SUSPECTS_MAX + PATHS_PER_ROUND)
        );
    }

    #[test]
    fn a_failure_ends_when_the_peer_replies_or_is_removed_or_goes_down() {
        for (peers, rounds, is_connected, replies) in
            [(1, 1, true, true), (0, 1, true, false), (1, SILENT_ROUNDS_MIN, false, false)]
        {
            let mut node = Simulation::default();
            node.run(1, SILENT_ROUNDS_MIN, true, |_, _| false);
            node.run(peers, rounds, is_connected, |_, _| replies);
            assert_eq!((node.status_changes, node.monitor.failed.len()), (2, 0));
        }
    }
}

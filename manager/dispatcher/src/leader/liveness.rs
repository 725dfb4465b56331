//! Decides which nodes are down. This is a pure state machine on the leader.
//!
//! Each node has a deadline for its next heartbeat. The grace period is two heartbeat periods, 10 s
//! by default. The times below hold for that default, and grow with the period.
//!
//! - A broken session leaves the node 3 s to reconnect. A silent session counts as broken after 7
//!   s.
//! - An announced disconnect, such as an agent restart, leaves the full grace period.
//! - A new leader grants two grace periods, but only 7 s on hosts that [`super::host_probe`] finds
//!   dead.
//! - When more than half of at least four nodes vanish at once, the leader suspects its own
//!   connectivity and waits six more grace periods.

use std::{collections::BTreeMap, time::Duration};
use swarm_types::{NodeId, SessionId, Timestamp};

/// A session that a digest listed within this time takes precedence over another session of the
/// same node. Digests arrive once a second.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);
/// The number of additional grace periods when most nodes vanish at once.
const MASS_OUTAGE_GRACES: u32 = 6;
/// In a smaller cluster the loss of most nodes is not suspicious.
const MASS_OUTAGE_NODES_MIN: usize = 4;

/// The liveness of one node. The node is down when its `deadline` passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeLiveness {
    /// The node has a session.
    Connected { session: SessionId, confirmed_at: Timestamp, deadline: Timestamp },
    /// The node has no session.
    Disconnected {
        deadline: Timestamp,
        /// Whether the deadline was extended for a mass outage.
        extended: bool,
    },
    Down {
        /// The session of a node that left the swarm, and the time until which digests of it are
        /// ignored. Its manager may list the session briefly after it ended. If it is listed for
        /// longer, the node is ready again.
        ended: Option<(SessionId, Timestamp)>,
    },
}

/// A change of a node's state that the leader must commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LivenessChange {
    /// The node is down for the given reason.
    Down(NodeId, DownCause),
    /// A digest lists a session of a node that was down.
    Ready(NodeId),
}

/// Why a node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownCause {
    HeartbeatFailure,
    /// The node has run `swarm leave`.
    Left,
}

impl DownCause {
    /// Returns the status message of the node. The first one is Docker's.
    pub(super) fn message(self) -> &'static str {
        match self {
            Self::HeartbeatFailure => "heartbeat failure",
            Self::Left => "node left the swarm",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Liveness {
    nodes: BTreeMap<NodeId, NodeLiveness>,
    /// A lower bound of all deadlines, which avoids a scan of all nodes per message.
    earliest_deadline: Option<Timestamp>,
}

impl Liveness {
    /// Gives two grace periods to every node that is not down. `nodes` yields each id and whether
    /// the node is down.
    #[must_use]
    pub(super) fn for_new_leader(
        nodes: impl Iterator<Item = (NodeId, bool)>,
        grace: Duration,
        now: Timestamp,
    ) -> Self {
        let deadline = now.after(grace * 2);
        let entry = |down| {
            if down {
                NodeLiveness::Down { ended: None }
            } else {
                NodeLiveness::Disconnected { deadline, extended: false }
            }
        };

        Self {
            nodes: nodes.map(|(id, down)| (id, entry(down))).collect(),
            earliest_deadline: Some(deadline),
        }
    }

    pub(super) fn registered(
        &mut self,
        node: NodeId,
        session: SessionId,
        grace: Duration,
        now: Timestamp,
    ) {
        self.set(
            node,
            NodeLiveness::Connected { session, confirmed_at: now, deadline: now.after(grace) },
        );
    }

    fn set(&mut self, node: NodeId, entry: NodeLiveness) {
        self.nodes.insert(node, entry);
        self.track_deadline(deadline_of(&entry));
    }

    fn track_deadline(&mut self, deadline: Option<Timestamp>) {
        self.earliest_deadline = self.earliest_deadline.into_iter().chain(deadline).min();
    }

    /// Applies a manager's list of connected sessions.
    pub(crate) fn digest(
        &mut self,
        connected: &[(NodeId, SessionId)],
        grace: Duration,
        now: Timestamp,
    ) -> Vec<LivenessChange> {
        let mut changes = Vec::new();
        for (node, session) in connected {
            let Some(entry) = self.nodes.get_mut(node) else { continue };
            match entry {
                // Another session of the node was confirmed a moment ago.
                NodeLiveness::Connected { session: known, confirmed_at, .. }
                    if known != session && now.since(*confirmed_at) < CONFIRMED_FOR =>
                {
                    continue;
                }
                // The node left the swarm, and its manager still lists the session.
                NodeLiveness::Down { ended: Some((ended, until)) }
                    if ended == session && now < *until =>
                {
                    continue;
                }
                NodeLiveness::Down { .. } => changes.push(LivenessChange::Ready(*node)),
                NodeLiveness::Connected { .. } | NodeLiveness::Disconnected { .. } => {}
            }

            *entry = NodeLiveness::Connected {
                session: *session,
                confirmed_at: now,
                deadline: now.after(grace),
            };
        }

        if !connected.is_empty() {
            self.track_deadline(Some(now.after(grace)));
        }
        changes
    }

    /// A session ended, and the node has `grace` to open another one.
    pub(crate) fn closed(
        &mut self,
        node: NodeId,
        session: SessionId,
        grace: Duration,
        now: Timestamp,
    ) {
        if let Some(entry @ NodeLiveness::Connected { .. }) = self.nodes.get_mut(&node)
            && matches!(entry, NodeLiveness::Connected { session: known, .. } if *known == session)
        {
            let deadline = now.after(grace);
            *entry = NodeLiveness::Disconnected { deadline, extended: false };
            self.track_deadline(Some(deadline));
        }
    }

    /// The node left the swarm and is down at once.
    pub(crate) fn left(
        &mut self,
        node: NodeId,
        grace: Duration,
        now: Timestamp,
    ) -> Vec<LivenessChange> {
        let ended = match self.nodes.get(&node) {
            Some(NodeLiveness::Connected { session, .. }) => Some((*session, now.after(grace))),
            Some(NodeLiveness::Down { ended }) => *ended,
            Some(NodeLiveness::Disconnected { .. }) => None,
            // The node is not in the cluster.
            None => return Vec::new(),
        };

        match self.nodes.insert(node, NodeLiveness::Down { ended }) {
            Some(NodeLiveness::Down { .. }) => Vec::new(),
            _ => vec![LivenessChange::Down(node, DownCause::Left)],
        }
    }

    /// Shortens the deadline of a disconnected node whose host is dead.
    pub(super) fn shorten_deadline(&mut self, node: NodeId, until: Timestamp) {
        if let Some(NodeLiveness::Disconnected { deadline, extended: false }) =
            self.nodes.get_mut(&node)
        {
            *deadline = until.min(*deadline);
            self.track_deadline(Some(until));
        }
    }

    /// Extends the deadline of a disconnected node that still runs its tasks.
    pub(super) fn extend_deadline(&mut self, node: NodeId, until: Timestamp) {
        if let Some(NodeLiveness::Disconnected { deadline, .. }) = self.nodes.get_mut(&node) {
            *deadline = until.max(*deadline);
        }
    }

    /// Like [`Self::extend_deadline`], but also for a node that still counts as connected. The
    /// manager of its last session may have stopped without reporting the end.
    pub(super) fn keep_up(&mut self, node: NodeId, until: Timestamp) {
        if let Some(
            NodeLiveness::Connected { deadline, .. } | NodeLiveness::Disconnected { deadline, .. },
        ) = self.nodes.get_mut(&node)
        {
            *deadline = until.max(*deadline);
        }
    }

    /// A node appeared in the state.
    pub(crate) fn added(&mut self, node: NodeId, grace: Duration, now: Timestamp) {
        let deadline = now.after(grace * 2);
        self.nodes.entry(node).or_insert(NodeLiveness::Disconnected { deadline, extended: false });
        self.track_deadline(Some(deadline));
    }

    /// A node is gone from the state.
    pub(crate) fn removed(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Removes the nodes that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|id, _| exists(*id));
    }

    /// Returns `None` for a node that is unknown or may still reconnect.
    #[must_use]
    pub(super) fn is_down(&self, node: NodeId) -> Option<bool> {
        match self.nodes.get(&node)? {
            NodeLiveness::Down { .. } => Some(true),
            NodeLiveness::Connected { .. } => Some(false),
            NodeLiveness::Disconnected { .. } => None,
        }
    }

    /// Extends all deadlines after the leader itself was paused for `gap` and read no heartbeats.
    pub(super) fn extend_deadlines(&mut self, gap: Duration) {
        for entry in self.nodes.values_mut() {
            match entry {
                NodeLiveness::Connected { confirmed_at, deadline, .. } => {
                    *confirmed_at = confirmed_at.after(gap);
                    *deadline = deadline.after(gap);
                }
                NodeLiveness::Disconnected { deadline, .. } => *deadline = deadline.after(gap),
                NodeLiveness::Down { .. } => {}
            }
        }
    }

    /// Applies a new grace period, also to the nodes that are already absent. A shorter one leaves
    /// them as much time as a new leader does.
    pub(super) fn change_grace(&mut self, old: Duration, new: Duration, now: Timestamp) {
        for entry in self.nodes.values_mut() {
            let (deadline, graces_max) = match entry {
                NodeLiveness::Disconnected { deadline, extended: true } => {
                    (deadline, MASS_OUTAGE_GRACES)
                }
                NodeLiveness::Disconnected { deadline, .. }
                | NodeLiveness::Connected { deadline, .. } => (deadline, 2),
                NodeLiveness::Down { .. } => continue,
            };

            *deadline = match new.checked_sub(old) {
                Some(increase) => deadline.after(increase),
                None => now.after(new * graces_max).min(*deadline),
            };
        }

        self.earliest_deadline = self.nodes.values().filter_map(deadline_of).min();
    }

    /// Marks overdue nodes as down.
    pub(super) fn tick(&mut self, grace: Duration, now: Timestamp) -> Vec<LivenessChange> {
        if self.earliest_deadline.is_none_or(|deadline| deadline > now) {
            return Vec::new();
        }

        let changes = self.expire(grace, now);
        self.earliest_deadline = self.nodes.values().filter_map(deadline_of).min();
        changes
    }

    fn expire(&mut self, grace: Duration, now: Timestamp) -> Vec<LivenessChange> {
        let overdue: Vec<NodeId> = self
            .nodes
            .iter()
            .filter(|(_, l)| deadline_of(l).is_some_and(|d| d <= now))
            .map(|(n, _)| *n)
            .collect();
        if overdue.is_empty() {
            return Vec::new();
        }

        let up = self.nodes.values().filter(|l| !matches!(l, NodeLiveness::Down { .. })).count();
        let missing = self
            .nodes
            .values()
            .filter(|l| matches!(l, NodeLiveness::Disconnected { .. }))
            .count()
            .max(overdue.len());
        let is_mass_outage = up >= MASS_OUTAGE_NODES_MIN && missing * 2 > up;

        let mut changes = Vec::new();
        for node in overdue {
            let Some(entry) = self.nodes.get_mut(&node) else { continue };
            let waited = matches!(entry, NodeLiveness::Disconnected { extended: true, .. });
            if is_mass_outage && !waited {
                *entry = NodeLiveness::Disconnected {
                    deadline: now.after(grace * MASS_OUTAGE_GRACES),
                    extended: true,
                };
            } else {
                *entry = NodeLiveness::Down { ended: None };
                changes.push(LivenessChange::Down(node, DownCause::HeartbeatFailure));
            }
        }

        changes
    }

    /// When [`tick`](Self::tick) is due next, or earlier.
    #[must_use]
    pub(super) fn next_deadline(&self) -> Option<Timestamp> {
        self.earliest_deadline
    }
}

fn deadline_of(entry: &NodeLiveness) -> Option<Timestamp> {
    match entry {
        NodeLiveness::Connected { deadline, .. } | NodeLiveness::Disconnected { deadline, .. } => {
            Some(*deadline)
        }
        NodeLiveness::Down { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(10);
    const BROKEN_GRACE: Duration = Duration::from_secs(3);

    fn node(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    fn session(n: u8) -> SessionId {
        SessionId::from_random([n; 16])
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(1).after(Duration::from_secs(seconds))
    }

    fn live(count: u8) -> Liveness {
        let mut liveness = Liveness::default();
        for n in 1..=count {
            liveness.registered(node(n), session(n), GRACE, at(0));
        }
        liveness
    }

    #[test]
    fn a_broken_session_gets_the_short_grace_and_an_announced_end_the_full_one() {
        let mut liveness = live(3);
        liveness.closed(node(1), session(1), BROKEN_GRACE, at(0));
        liveness.closed(node(2), session(2), GRACE, at(0));
        assert_eq!(liveness.tick(GRACE, at(2)), []);
        assert_eq!(
            liveness.tick(GRACE, at(3)),
            [LivenessChange::Down(node(1), DownCause::HeartbeatFailure)]
        );
        liveness.digest(&[(node(3), session(3))], GRACE, at(9));
        assert_eq!(
            liveness.tick(GRACE, at(10)),
            [LivenessChange::Down(node(2), DownCause::HeartbeatFailure)]
        );
        assert_eq!(liveness.tick(GRACE, at(18)), []);
    }

    #[test]
    fn the_end_of_an_old_session_does_not_touch_a_new_one() {
        let mut liveness = live(1);
        liveness.registered(node(1), session(9), GRACE, at(1));
        liveness.closed(node(1), session(1), BROKEN_GRACE, at(1));
        assert_eq!(liveness.tick(GRACE, at(5)), []);
    }

    #[test]
    fn a_new_leader_gives_every_node_its_whole_grace() {
        let nodes = [(node(1), false), (node(2), true)].into_iter();
        let mut liveness = Liveness::for_new_leader(nodes, GRACE, at(0));
        assert_eq!(liveness.tick(GRACE, at(19)), []);
        assert_eq!(
            liveness.tick(GRACE, at(20)),
            [LivenessChange::Down(node(1), DownCause::HeartbeatFailure)]
        );
        let back = liveness.digest(&[(node(2), session(2))], GRACE, at(21));
        assert_eq!(back, [LivenessChange::Ready(node(2))]);
    }

    #[test]
    fn a_new_leader_waits_less_for_a_host_that_it_found_dead() {
        let mut liveness =
            Liveness::for_new_leader((1..=3).map(|n| (node(n), false)), GRACE, at(0));
        liveness.registered(node(2), session(2), GRACE, at(1));
        for dead in [1, 2] {
            liveness.shorten_deadline(node(dead), at(7));
        }
        assert_eq!(liveness.tick(GRACE, at(6)), []);
        // Node 2 has a session, so its agent is alive although its manager is dead.
        assert_eq!(
            liveness.tick(GRACE, at(7)),
            [LivenessChange::Down(node(1), DownCause::HeartbeatFailure)]
        );
        liveness.shorten_deadline(node(3), at(30));
        assert_eq!(liveness.tick(GRACE, at(20)).len(), 2, "the deadline is never extended");
    }

    #[test]
    fn when_most_nodes_vanish_at_once_the_leader_waits() {
        let mut liveness = live(5);
        for n in 1..=3 {
            liveness.closed(node(n), session(n), BROKEN_GRACE, at(0));
        }
        assert_eq!(liveness.tick(GRACE, at(3)), []);
        let alive = [(node(4), session(4)), (node(5), session(5))];
        liveness.digest(&alive, GRACE, at(60));
        assert_eq!(liveness.tick(GRACE, at(62)), []);
        assert_eq!(liveness.tick(GRACE, at(63)).len(), 3);
    }

    #[test]
    fn of_two_sessions_the_one_that_is_still_confirmed_counts() {
        let mut liveness = live(1);
        liveness.digest(&[(node(1), session(9))], GRACE, at(1));
        liveness.closed(node(1), session(9), BROKEN_GRACE, at(1));
        assert_eq!(liveness.is_down(node(1)), Some(false), "the end of another session is ignored");
        // The manager of the first session is gone. The second session takes over before the
        // deadline.
        for second in 3..20 {
            assert_eq!(liveness.digest(&[(node(1), session(9))], GRACE, at(second)), []);
            assert_eq!(liveness.tick(GRACE, at(second)), []);
        }
    }

    #[test]
    fn a_node_that_left_is_not_revived_by_the_session_it_had() {
        let mut liveness = live(2);
        assert_eq!(liveness.left(node(1), GRACE, at(0)).len(), 1);
        assert_eq!(liveness.digest(&[(node(1), session(1))], GRACE, at(1)), []);
        assert_eq!(liveness.is_down(node(1)), Some(true));
        assert_eq!(liveness.left(node(1), GRACE, at(1)), []);
        assert_eq!(liveness.left(node(7), GRACE, at(1)), [], "not in the cluster");
        let back = liveness.digest(&[(node(1), session(8))], GRACE, at(2));
        assert_eq!(back, [LivenessChange::Ready(node(1))]);
    }

    #[test]
    fn a_node_whose_session_outlives_its_leave_is_ready_again() {
        let mut liveness = live(1);
        liveness.left(node(1), GRACE, at(0));
        assert_eq!(liveness.digest(&[(node(1), session(1))], GRACE, at(9)), []);
        assert_eq!(
            liveness.digest(&[(node(1), session(1))], GRACE, at(10)),
            [LivenessChange::Ready(node(1))]
        );
        assert_eq!(liveness.is_down(node(1)), Some(false));
    }

    #[test]
    fn a_new_grace_applies_to_a_node_that_is_already_absent() {
        let long = Duration::from_secs(120);
        let mut liveness = live(1);
        liveness.closed(node(1), session(1), BROKEN_GRACE, at(0));

        liveness.change_grace(GRACE, long, at(1));
        assert_eq!(liveness.tick(long, at(40)), []);

        liveness.change_grace(long, GRACE, at(40));
        assert_eq!(liveness.tick(GRACE, at(59)), []);
        assert_eq!(liveness.tick(GRACE, at(60)).len(), 1);
    }

    #[test]
    fn a_paused_leader_extends_all_deadlines() {
        let mut liveness = live(2);
        liveness.closed(node(2), session(2), BROKEN_GRACE, at(0));
        liveness.extend_deadlines(Duration::from_secs(30));
        assert_eq!(liveness.tick(GRACE, at(30)), []);
        assert_eq!(
            liveness.tick(GRACE, at(33)),
            [LivenessChange::Down(node(2), DownCause::HeartbeatFailure)]
        );
    }
}

//! Chooses the epoch of a forced or restored cluster, so that its nodes accept it whatever the
//! clocks said.
//!
//! A new epoch exceeds every epoch of which the state has proof. The time only orders epochs that
//! know nothing of each other. A backup lacks the later epochs, so the leader records them from the
//! nodes that it must refuse ([`Node::epoch_claim`]).
//!
//! Invariants:
//! - Only a restore or `--force-new-cluster` raises the epoch. A stale cluster also meets newer
//!   nodes, and must not take them.
//! - No number from a node becomes the epoch unless the CA has signed it, so a worker can neither
//!   choose nor exhaust the epoch.

use std::time::SystemTime;
use swarm_protocol::history::MANAGER_COPY_ADVICE;
use swarm_state::{Cluster, Node, State};
use swarm_store::epochs::CHECK;
use swarm_types::{EpochClaim, Finding, NodeId};

/// Two clusters that pass the same epoch must get different ones. Each adds its time modulo this.
const SPREAD_MICROS: u64 = 1_000_000;
/// A node cannot prove an epoch whose managers were lost before its renewal. This fixed step of a
/// day covers a wrong time zone.
const UNPROVED_STEP_MICROS: u64 = 24 * 3600 * 1_000_000;
const FORCE_ADVICE: &str = "If this swarm comes from a backup or was forced, and is the one to \
    keep, run `swarm init --force-new-cluster` on one of its managers, and promote the others \
    again";
const JOIN_ADVICE: &str =
    "If this swarm is the one to keep, run `swarm leave --force` and `swarm join` on that node";

/// Returns the microseconds from which a new epoch derives. Two managers that are forced at once
/// must not get the same epoch.
pub fn unix_time() -> u64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(0))
}

/// Returns the epoch that the operator's command starts at the time `now`.
pub fn next_epoch(state: &State, now: u64) -> u64 {
    let epoch = pass_proved_epochs(state, now);
    let stepped = epoch.saturating_add(UNPROVED_STEP_MICROS);

    let step_passes_claim =
        newer_nodes(state).any(|(_, claim)| (epoch..stepped).contains(&claim.epoch));
    if step_passes_claim { stepped } else { epoch }
}

/// Returns the cluster with a higher epoch if a node proves one from the future. The cluster must
/// have been restored a moment ago.
///
/// Any other newer epoch may come from a later command of the operator, which must win.
pub fn correct_restored_epoch(state: &State, now: u64) -> Option<Cluster> {
    let cluster = state.cluster()?;
    if cluster.superseded_by.is_some() {
        return None;
    }

    let has_proof =
        newer_nodes(state).any(|(_, claim)| claim.certified_epoch > now.max(cluster.epoch));
    if !has_proof {
        return None;
    }

    Some(Cluster { epoch: pass_proved_epochs(state, now), ..(**cluster).clone() })
}

fn pass_proved_epochs(state: &State, now: u64) -> u64 {
    let stored = state.cluster().map_or(0, |cluster| {
        cluster.superseded_by.as_ref().map_or(cluster.epoch, |successor| successor.epoch)
    });
    let proved = newer_nodes(state).map(|(_, claim)| claim.certified_epoch).fold(stored, u64::max);

    if now > proved { now } else { proved.saturating_add(1 + now % SPREAD_MICROS) }
}

/// Omits the records that a new epoch has passed.
fn newer_nodes(state: &State) -> impl Iterator<Item = (&Node, EpochClaim)> {
    let epoch = state.cluster().map_or(0, |cluster| cluster.epoch);
    state.nodes().filter_map(move |node| {
        Some((&**node, node.epoch_claim.filter(|claim| claim.epoch >= epoch)?))
    })
}

/// Reports the first of the nodes that get no session because they know a newer state.
pub fn check_newer_nodes(state: &State, now: u64) -> Option<Finding> {
    let mut nodes = newer_nodes(state);
    let (node, claim) = nodes.next()?;
    let mut finding = explain_refusal(state, node.id(), claim, now);

    let others = nodes.count();
    if others > 0 {
        finding.message += &format!("; this affects {} nodes", others + 1);
    }
    Some(finding)
}

/// Advises `--force-new-cluster` only if that command gives the node a session.
pub(crate) fn explain_refusal(
    state: &State,
    node_id: NodeId,
    claim: EpochClaim,
    now: u64,
) -> Finding {
    let node = state.node(node_id);
    let name = node.map_or(node_id.as_str(), |node| swarm_health::node_name(node));

    // Within one epoch, only a disk that went back in time knows less than a node. The node may
    // lie, so the text does not take its side.
    if node.is_some() && state.cluster().is_some_and(|cluster| cluster.epoch == claim.epoch) {
        let message = format!(
            "node {name} gets no session, because it reports a history that the managers lack: \
             they are a copy or an old snapshot, or the node has followed one"
        );
        return Finding::error(CHECK, message, copy_advice());
    }

    let epoch_max = pass_proved_epochs(state, now)
        .max(claim.certified_epoch)
        .saturating_add(UNPROVED_STEP_MICROS);
    let advice = if node.is_some() && claim.epoch < epoch_max { FORCE_ADVICE } else { JOIN_ADVICE };

    Finding::error(
        CHECK,
        format!("node {name} gets no session, because it knows a newer state than the managers"),
        advice,
    )
}

/// Only the operator knows which side is the copy, and whether it is staging or a rollback.
pub(crate) fn copy_advice() -> String {
    format!(
        "{MANAGER_COPY_ADVICE}. Only if the original is gone and its nodes must go back to this \
         state, run `swarm init --force-new-cluster` on the copy. If it is the node that has \
         followed a copy, only the node must leave and join again"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use swarm_state::{Batch, Change, Object, Successor};
    use swarm_types::{Actor, RemoteManager};

    const MINUTE: u64 = 60_000_000;
    const YEAR: u64 = 365 * 24 * 60 * MINUTE;
    const NOW: u64 = 57 * YEAR;

    fn put(state: &mut State, object: Object) {
        state.apply(
            state.applied() + 1,
            vec![Batch {
                by: Actor::Operator,
                guards: vec![],
                changes: vec![Change::update(object)],
            }],
        );
    }

    /// Returns a cluster that was restored a minute ago, and has refused its node.
    fn restored(epoch: u64, certified_epoch: u64) -> State {
        let mut state = swarm_fixtures::state_with_managers(NOW - MINUTE, 1);
        let mut node = Node::clone(state.nodes().next().expect("exists"));
        node.epoch_claim = Some(EpochClaim { epoch, certified_epoch });
        put(&mut state, Object::Node(Arc::new(node)));
        state
    }

    fn advice(state: &State) -> String {
        check_newer_nodes(state, NOW).map(|finding| finding.advice).unwrap_or_default()
    }

    #[test]
    fn a_new_epoch_passes_a_certified_one_under_any_clock() {
        for (lost, now) in [(NOW + 30 * MINUTE, NOW), (NOW + YEAR, NOW), (NOW, NOW - YEAR)] {
            let mut state = restored(lost, lost);
            assert_eq!(advice(&state), FORCE_ADVICE);
            assert_eq!(next_epoch(&state, now), lost + 1);
            assert_ne!(
                next_epoch(&state, now + 7),
                lost + 1,
                "a second restore of the same backup"
            );
            let corrected =
                correct_restored_epoch(&state, now).expect("the epoch is from the future");
            put(&mut state, Object::Cluster(Arc::new(corrected)));
            assert!(advice(&state).is_empty() && correct_restored_epoch(&state, now).is_none());
            assert_eq!(next_epoch(&state, now), lost + 2, "a further command");
        }
    }

    #[test]
    fn a_claim_without_proof_causes_at_most_a_fixed_step() {
        for claim in [NOW + MINUTE, NOW + 600 * MINUTE] {
            let state = restored(claim, 0);
            assert_eq!(
                (next_epoch(&state, NOW), advice(&state).as_str()),
                (NOW + UNPROVED_STEP_MICROS, FORCE_ADVICE)
            );
            assert!(correct_restored_epoch(&state, NOW).is_none());
        }
        let state = restored(u64::MAX, 0);
        assert_eq!((next_epoch(&state, NOW), advice(&state).as_str()), (NOW, JOIN_ADVICE));
    }

    #[test]
    fn a_restore_yields_to_a_later_command() {
        assert!(correct_restored_epoch(&restored(NOW - 1, NOW - 1), NOW).is_none());
        let mut state = restored(NOW + YEAR, NOW + YEAR);
        let manager =
            RemoteManager { node_id: NodeId::from_random([7; 16]), addr: "h7:2377".to_owned() };
        let mut cluster = Cluster::clone(state.cluster().expect("exists"));
        cluster.superseded_by = Some(Successor { epoch: NOW + YEAR, manager });
        put(&mut state, Object::Cluster(Arc::new(cluster)));
        assert!(correct_restored_epoch(&state, NOW).is_none());
    }
}

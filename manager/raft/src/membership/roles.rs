//! Plans the steps that reconcile the Raft membership with the roles of the nodes. This is a pure
//! function.
//!
//! `spec.role` is the desired role. `role` is the current role: the agent renews its certificate
//! for it, and runs a manager if the certificate says so. A promotion sets `role` at once, and the
//! node then joins Raft itself. A demotion removes the member first, because a stopped voter would
//! weaken the quorum. The steps keep no other state, so any leader can continue after an
//! interruption.

use std::collections::BTreeSet;
use swarm_state::{Node, State};
use swarm_store::Peer;
use swarm_types::{NodeId, Role};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Sets the role to manager, which allows a manager certificate.
    Promote(NodeId),
    /// Writes a voter into its node, whose join was interrupted. The voter repeats its join request,
    /// but no other manager would accept it once that voter leads.
    RecordVoter { node: NodeId, raft_id: u64, addr: String },
    /// Sets the role to worker. The node has no Raft member left.
    Demote(NodeId),
    /// Removes a node's members from Raft.
    RemoveMembers {
        /// The node may no longer exist.
        node: NodeId,
        ids: BTreeSet<u64>,
    },
}

/// Returns the role updates first, then the removals. Unreachable members are removed first because
/// they weaken the quorum. The leader is last because it cannot act afterwards.
pub(crate) fn plan(state: &State, peers: &[Peer]) -> Vec<Step> {
    if state.cluster().is_none() {
        return Vec::new();
    }

    let is_member = |node: &Node| peers.iter().any(|p| p.node_id == node.id());
    let role_update = |node: &Node| match (node.api.spec.role, node.role) {
        (Role::Manager, Role::Worker) => Some(Step::Promote(node.id())),
        (Role::Worker, Role::Manager) if !is_member(node) => Some(Step::Demote(node.id())),
        _ => None,
    };
    let mut steps: Vec<Step> = state.nodes().filter_map(|n| role_update(n)).collect();

    let unrecorded = peers.iter().filter(|peer| is_unrecorded_voter(state, peer));
    steps.extend(unrecorded.map(|peer| Step::RecordVoter {
        node: peer.node_id,
        raft_id: peer.raft_id,
        addr: peer.addr.clone(),
    }));

    let must_leave =
        |p: &&Peer| state.node(p.node_id).is_none_or(|node| node.api.spec.role == Role::Worker);
    let mut leaving: Vec<&Peer> = peers.iter().filter(must_leave).collect();
    leaving.sort_by_key(|p| (p.leader, p.reachable == Some(true), p.raft_id));

    for peer in leaving {
        let same = steps.iter_mut().find_map(|step| match step {
            Step::RemoveMembers { node, ids } if *node == peer.node_id => Some(ids),
            _ => None,
        });
        match same {
            Some(ids) => drop(ids.insert(peer.raft_id)),
            None => steps.push(Step::RemoveMembers {
                node: peer.node_id,
                ids: BTreeSet::from([peer.raft_id]),
            }),
        }
    }

    steps
}

fn is_unrecorded_voter(state: &State, peer: &Peer) -> bool {
    let Some(node) = state.node(peer.node_id) else { return false };
    if !peer.voter || node.api.spec.role != Role::Manager {
        return false;
    }

    // A node with another id may be forcing a new cluster. That command replaces the id together
    // with the epoch, and takes a current id for a sign that it has done so.
    node.raft_id.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use swarm_state::{Batch, Change, Cluster, Object};
    use swarm_types::{Actor, ClusterId, JoinTokens, Swarm, Timestamp};

    const M: Role = Role::Manager;
    const W: Role = Role::Worker;

    fn id(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    fn peer(n: u8, leader: bool, reachable: bool) -> Peer {
        let node_id = id(n);
        let raft_id = u64::from(n);
        Peer {
            node_id,
            raft_id,
            addr: format!("10.0.0.{n}:2377"),
            voter: true,
            leader,
            reachable: Some(reachable),
        }
    }

    /// Each node is a number, a desired role and a current role.
    fn state(nodes: &[(u8, Role, Role)]) -> State {
        let api = Swarm {
            join_tokens: Some(JoinTokens { worker: "w".into(), manager: "m".into() }),
            ..swarm_fixtures::swarm(ClusterId::from_random([7; 16]), Timestamp::default())
        };
        let cluster = Cluster::new(api, String::new());
        let mut changes = vec![Change::create(Object::Cluster(Arc::new(cluster)))];
        for (n, desired, role) in nodes {
            let mut node = swarm_fixtures::manager(
                id(*n),
                u64::from(*n),
                "10.0.0.1:2377",
                Timestamp::default(),
            );
            (node.api.spec.role, node.role) = (*desired, *role);
            changes.push(Change::create(Object::Node(Arc::new(node))));
        }
        let mut state = State::default();
        assert!(
            state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }]).results[0]
                .is_ok()
        );
        state
    }

    fn text(nodes: &[(u8, Role, Role)], peers: &[Peer]) -> String {
        let number = |node: &NodeId| (1..9).find(|n| id(*n) == *node).expect("a node of the test");
        let line = |step: &Step| match step {
            Step::Promote(node) => format!("promote {}", number(node)),
            Step::RecordVoter { node, raft_id, .. } => {
                format!("record {} as {raft_id}", number(node))
            }
            Step::Demote(node) => format!("demote {}", number(node)),
            Step::RemoveMembers { node, ids } => format!("remove {} {ids:?}", number(node)),
        };
        plan(&state(nodes), peers).iter().map(line).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn a_voter_whose_join_was_interrupted_is_recorded() {
        let mut state = state(&[(1, M, M), (2, M, M)]);
        let changes = [1, 2].map(|n| {
            let node = Node { raft_id: None, ..Node::clone(state.node(id(n)).unwrap()) };
            Change::update(Object::Node(Arc::new(node)))
        });
        let batch = Batch { by: Actor::Operator, guards: vec![], changes: changes.into() };
        assert!(state.apply(2, vec![batch]).results[0].is_ok());
        let learner = Peer { voter: false, ..peer(2, false, true) };

        let steps = plan(&state, &[peer(1, true, true), learner]);

        let addr = "10.0.0.1:2377".to_owned();
        assert_eq!(steps, [Step::RecordVoter { node: id(1), raft_id: 1, addr }]);
    }

    #[test]
    fn the_new_member_of_a_forced_cluster_is_not_recorded() {
        let forced = Peer { raft_id: 9, ..peer(1, true, true) };

        assert_eq!(text(&[(1, M, M)], &[forced]), "");
    }

    #[test]
    fn matching_roles_need_no_steps() {
        assert_eq!(
            text(&[(1, M, M), (2, M, M), (3, W, W)], &[peer(1, true, true), peer(2, false, true)]),
            ""
        );
        // A promoted node joins Raft itself.
        assert_eq!(text(&[(1, M, M), (2, M, M)], &[peer(1, true, true)]), "");
    }

    #[test]
    fn a_promotion_is_recorded_at_once_and_a_demotion_after_the_removal() {
        assert_eq!(text(&[(1, M, M), (2, M, W)], &[peer(1, true, true)]), "promote 2");
        assert_eq!(
            text(&[(1, M, M), (2, W, M)], &[peer(1, true, true), peer(2, false, true)]),
            "remove 2 {2}"
        );
        assert_eq!(text(&[(1, M, M), (2, W, M)], &[peer(1, true, true)]), "demote 2");
    }

    #[test]
    fn unreachable_members_are_removed_first_and_the_leader_last() {
        let peers = [
            peer(1, true, true),
            peer(2, false, true),
            peer(3, false, false),
            peer(4, false, true),
        ];
        assert_eq!(
            text(&[(1, W, M), (2, W, M), (3, W, M), (4, M, M)], &peers),
            "remove 3 {3}; remove 2 {2}; remove 1 {1}"
        );
    }

    #[test]
    fn members_of_departed_nodes_are_removed() {
        // The node left or was removed. Node 2 had also rejoined under a second id.
        let again = Peer { raft_id: 7, ..peer(2, false, false) };
        assert_eq!(
            text(&[(1, M, M), (2, W, W)], &[peer(1, true, true), peer(2, false, false), again]),
            "remove 2 {2, 7}"
        );
        assert_eq!(
            text(&[(1, M, M)], &[peer(1, true, true), peer(5, false, false)]),
            "remove 5 {5}"
        );
    }
}

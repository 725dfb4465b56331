//! Looks up the current role of a caller of port 2377.
//!
//! A certificate proves which node (CN) of which cluster (O) calls, but its role (OU) may be months
//! old. The replicated state therefore decides per request whether the node is a manager. Each
//! certificate names the state that its role was read from. Only a manager that has applied less
//! than that trusts the certificate, and only for Raft.

use crate::{ReadError, Store};
use swarm_pki::{NodeIdentity, RoleInState, StateIndex};
use swarm_state::State;
use swarm_types::{NodeId, Role};

/// Returns the node's role according to the local state.
pub fn role_in_state(store: &Store, identity: &NodeIdentity) -> RoleInState {
    let state = store.state();
    let Ok(node_id) = NodeId::parse(&identity.node_id) else { return RoleInState::Worker };

    match recorded_role(&state, node_id, identity.issued_from) {
        // A leaving manager is recorded as a worker first, and takes part in Raft until the
        // membership change completes.
        RoleInState::Worker if store.peers().iter().any(|peer| peer.node_id == node_id) => {
            RoleInState::Manager
        }
        role => role,
    }
}

/// Returns whether the state or the Raft membership lists the node as a manager, regardless of its
/// certificate. A negative result is confirmed with a linearizable read.
pub async fn is_recorded_manager(store: &Store, node_id: NodeId) -> Result<bool, ReadError> {
    let is_manager =
        |state: &State| state.node(node_id).is_some_and(|node| node.role == Role::Manager);
    let is_member = || store.peers().iter().any(|peer| peer.node_id == node_id);
    if is_manager(&store.state()) || is_member() {
        return Ok(true);
    }

    // The local state may lag behind a promotion.
    Ok(is_manager(&store.linearizable().await?))
}

/// An upper bound for the log entries between signing a node's first certificate and storing the
/// node.
const ENTRIES_UNTIL_RECORDED_MAX: u64 = 100_000;

fn recorded_role(state: &State, node_id: NodeId, issued_from: Option<StateIndex>) -> RoleInState {
    if state.cluster().is_some_and(|cluster| cluster.removed_nodes.contains_key(&node_id)) {
        return RoleInState::Removed;
    }

    let now = state_index(state);
    let is_long_past = |from: StateIndex| {
        StateIndex { index: from.index.saturating_add(ENTRIES_UNTIL_RECORDED_MAX), ..from } < now
    };

    match state.node(node_id) {
        Some(node) if node.role == Role::Worker && issued_from <= Some(now) => RoleInState::Worker,
        // The node was removed, and its entry in `removed_nodes` has expired.
        None if issued_from.is_some_and(is_long_past) => RoleInState::Removed,
        // The node is a manager, or was admitted or promoted after the local state. The certificate
        // decides.
        Some(_) | None => RoleInState::Manager,
    }
}

pub fn state_index(state: &State) -> StateIndex {
    StateIndex { epoch: state.cluster().map_or(0, |cluster| cluster.epoch), index: state.applied() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::LocalLog;
    use std::{
        sync::Arc,
        time::{Duration, SystemTime},
    };
    use swarm_state::{Batch, Change, Cluster, Node, Object};
    use swarm_types::Actor;

    fn id(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    fn identity(n: u8, issued_from: Option<StateIndex>) -> NodeIdentity {
        NodeIdentity {
            node_id: id(n).to_string(),
            role: swarm_pki::Role::Manager,
            cluster_id: String::new(),
            not_before: SystemTime::UNIX_EPOCH,
            not_after: SystemTime::now() + Duration::from_secs(3600),
            issuer: Vec::new(),
            issued_from,
        }
    }

    /// Returns a cluster with two workers.
    async fn store() -> (Store, Arc<LocalLog>) {
        let (store, log, _leadership) = LocalLog::store(swarm_fixtures::state_with_managers(0, 2));
        for n in 0..2 {
            record(&store, n, |node| node.role = Role::Worker).await;
        }
        (store, log)
    }

    async fn record(store: &Store, n: u8, change: impl Fn(&mut Node)) {
        let mut node = (**store.state().node(id(n)).expect("exists")).clone();
        change(&mut node);
        let changes = vec![Change::update(Object::Node(Arc::new(node)))];
        store
            .propose(Batch { by: Actor::Operator, guards: vec![], changes })
            .await
            .expect("is stored");
    }

    #[tokio::test]
    async fn the_state_decides_once_it_is_as_new_as_the_certificate() {
        let (store, _log) = store().await;
        let now = state_index(&store.state());
        let role = |from| role_in_state(&store, &identity(0, from));
        assert_eq!(role(None), RoleInState::Worker, "the first manager of the cluster was demoted");
        assert_eq!(role(Some(now)), RoleInState::Worker);
        let promoted_since = StateIndex { index: now.index + 1, ..now };
        assert_eq!(
            role(Some(promoted_since)),
            RoleInState::Manager,
            "this manager does not know of the promotion yet"
        );
        assert_eq!(
            role_in_state(&store, &identity(7, Some(now))),
            RoleInState::Manager,
            "this manager does not know the node yet"
        );
        for n in [0, 7] {
            assert!(
                !is_recorded_manager(&store, id(n)).await.expect("this manager is the leader"),
                "the newest state does not know it either"
            );
        }
        record(&store, 0, |node| node.role = Role::Manager).await;
        assert_eq!(role(None), RoleInState::Manager);
    }

    #[tokio::test]
    async fn a_new_epoch_overrides_older_certificates() {
        let (store, _log) = store().await;
        let lost = StateIndex { index: store.state().applied() + 1000, epoch: 0 };
        let cluster = Cluster { epoch: 5, ..(**store.state().cluster().expect("exists")).clone() };
        let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
        store
            .propose(Batch { by: Actor::Operator, guards: vec![], changes })
            .await
            .expect("is stored");
        assert_eq!(role_in_state(&store, &identity(0, Some(lost))), RoleInState::Worker);
        assert_eq!(
            role_in_state(&store, &identity(7, Some(lost))),
            RoleInState::Removed,
            "a node that only the lost managers knew"
        );
    }

    #[tokio::test]
    async fn a_removed_node_is_refused_whatever_its_certificate_says() {
        let (store, _log) = store().await;
        let state = store.state();
        let mut cluster = Cluster::clone(state.cluster().expect("exists"));
        cluster.removed_nodes.insert(id(0), crate::now());
        let changes = vec![
            Change::delete(&Object::Node(Arc::clone(state.node(id(0)).expect("exists")))),
            Change::update(Object::Cluster(Arc::new(cluster))),
        ];
        store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes })
            .await
            .expect("is stored");
        let newer = StateIndex { index: u64::MAX, epoch: 0 };
        assert_eq!(role_in_state(&store, &identity(0, Some(newer))), RoleInState::Removed);
    }
}

//! Finds a new node for the tie of a Compose project that no restore of data takes along.
//!
//! For example, `web` has only a port on the loopback of n1, and `swarm restore` runs on new hosts.
//! Once n1 is down or removed, the leader ties `web` to a node that can run it.
//!
//! Invariant: an outage alone moves no tie. The node must be in `Cluster::lost_hosts`.

use super::{
    home_records::HomeRecords,
    hostname_ties::is_tied,
    restore_group::RestoreGroup,
    restores::{count_loads, find_tie_target},
    ties::ProjectTie,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{Change, Cluster, Object, Requirement, State};
use swarm_types::{NodeId, NodeState};

/// Lets the leader move all ties of a restored state, unless their nodes return.
///
/// This manager is the only one, so it sets the minimum release itself. An older manager that
/// joins first could otherwise hold up the restores at the version gate.
pub(super) fn mark_lost_hosts(state: &State) -> Option<Change> {
    let hosts = BTreeSet::from_iter(ProjectTie::list(state).into_iter().map(|tie| tie.node));
    let has_hostname_tie = state.services().any(|service| is_tied(state, &service.current.spec));
    if hosts.is_empty() && !has_hostname_tie {
        return store_lost_hosts(state, hosts);
    }

    let cluster = Cluster {
        lost_hosts: Vec::from_iter(hosts),
        min_release: Some(state.min_release().max(Requirement::HOMES.release)),
        ..Cluster::clone(state.cluster()?)
    };
    Some(Change::update(Object::Cluster(Arc::new(cluster))))
}

/// Returns the batch that moves the next tie, or else the one that drops the settled nodes.
pub(super) fn advance_lost_hosts(state: &State) -> Option<Vec<Change>> {
    let lost_hosts = &state.cluster()?.lost_hosts;
    if lost_hosts.is_empty() {
        return None;
    }

    let has_returned =
        |id| state.node(id).is_some_and(|node| node.api.status.state == NodeState::Ready);
    let mut ties = ProjectTie::list(state);
    ties.retain(|tie| lost_hosts.contains(&tie.node) && !has_returned(tie.node));

    for &tie in &ties {
        if is_node_gone(state, tie.node)
            && !awaits_data(state, tie)
            && let Some(target) = choose_node(state, tie)
        {
            let mut homes = HomeRecords::new(state);
            tie.move_home(state, &mut homes, target);
            return homes.change().map(|change| vec![change]);
        }
    }

    store_lost_hosts(state, ties.iter().map(|tie| tie.node).collect()).map(|change| vec![change])
}

fn store_lost_hosts(state: &State, hosts: BTreeSet<NodeId>) -> Option<Change> {
    let old = state.cluster()?;
    let lost_hosts = Vec::from_iter(hosts);
    if lost_hosts == old.lost_hosts {
        return None;
    }

    let cluster = Cluster { lost_hosts, ..Cluster::clone(old) };
    Some(Change::update(Object::Cluster(Arc::new(cluster))))
}

/// Whether a restore or the operator will choose the node, together with that of the data.
fn awaits_data(state: &State, tie: ProjectTie<'_>) -> bool {
    if find_tie_target(state, tie).is_some() {
        return true;
    }

    let group = RestoreGroup { state, origin: tie.node, home: tie.node };
    let mut missing = tie.list_data(state);
    missing.retain(|name| group.copy(name).is_some());
    if missing.iter().any(|name| group.has_current_backup(name) && !group.needs_dump(name)) {
        return true;
    }

    // Data without a backup holds back only its own services. If those are all, the operator may
    // adopt the files on any node.
    let models = tie.model_tasks(state);
    models.iter().all(|model| tie.data_of(state, model).iter().any(|name| missing.contains(name)))
}

/// Prefers a node with data of the services, then the former host name, then few tasks.
fn choose_node(state: &State, tie: ProjectTie<'_>) -> Option<NodeId> {
    let volumes = tie.list_data(state).into_iter().filter_map(|name| state.volumes().named(&name));
    let with_data =
        BTreeSet::from_iter(volumes.flat_map(|volume| volume.homes()).map(|(node, _)| node));
    let hostname = state.hostname(tie.node);

    let mut placement = count_loads(state);
    let mut nodes = placement.nodes_by_load();
    nodes.sort_by_key(|node| {
        (!with_data.contains(&node.id()), node.api.description.hostname != hostname)
    });

    let models = tie.model_tasks(state);
    nodes.into_iter().find(|node| placement.check(&models, node).is_ok()).map(|node| node.id())
}

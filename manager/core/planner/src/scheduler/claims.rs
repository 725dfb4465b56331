//! Lets a service that its rivals keep from all nodes claim one, which they then vacate.
//!
//! Without a claim, the service that happens to be created first would spread over all nodes and
//! keep the other from running. Each pass derives the claims anew.

use super::{affinity::has_staying_task, filters::PlacementRequest};
use crate::accounting::loads::Loads;
use std::collections::BTreeSet;
use swarm_data::volumes::{
    anonymous::has_slot_volumes, binding::Binding, mounts::has_anonymous_data,
    records::VolumeRecords,
};
use swarm_specs::{
    predicates::{group_restarts_in_place, is_live, is_unplaced},
    template::Templates,
};
use swarm_state::{State, Task};
use swarm_types::{NodeId, ServiceId, causes::Filter};

/// Returns whether the claims have changed.
pub(crate) fn claim_nodes(
    state: &State,
    waiting: &BTreeSet<ServiceId>,
    templates: &Templates,
    loads: &mut Loads,
) -> bool {
    let former = std::mem::take(&mut loads.affinities.claims);
    for &service in waiting {
        if let Some(node) = claim_of(state, service, templates, loads) {
            loads.affinities.claims.insert(service, node);
        }
    }

    former != loads.affinities.claims
}

fn claim_of(
    state: &State,
    service: ServiceId,
    templates: &Templates,
    loads: &Loads,
) -> Option<NodeId> {
    loads.affinities.rules(service)?;

    let is_kept_out = |task: &Task| {
        is_unplaced(task) && task.node_id.is_none() && task.status.is_rejected_by(Filter::NeverWith)
    };
    let task = state.tasks_of_service(service).find(|task| is_kept_out(task))?;

    let data_node = match VolumeRecords::new(state).binding(task, templates) {
        Binding::Node { node, .. } => Some(node),
        _ => None,
    };
    let request = PlacementRequest::of(state, service, templates.get(task.spec)?);
    node_to_claim(state, &request, data_node, loads)
}

/// Returns the node with the fewest tasks of rivals, all of which fit elsewhere. The choice is
/// stable, because that number only decreases. A task whose volume is on `data_node` can use no
/// other.
pub(super) fn node_to_claim(
    state: &State,
    request: &PlacementRequest<'_>,
    data_node: Option<NodeId>,
    loads: &Loads,
) -> Option<NodeId> {
    let service = request.service;
    let rules = loads.affinities.rules(service)?;
    if data_node.is_none() && has_staying_task(service, loads) {
        return None;
    }

    let mut rivals = Vec::new();
    for (id, rival) in rules.never_with.iter().filter(|(_, rival)| !rival.is_displaced) {
        let request = PlacementRequest::of(state, *id, &rival.template);
        // The rival could take a partner of the service along, and the next claim would chase both.
        let may_move = rival.is_stateless
            && !state.service(*id).is_some_and(|rival| {
                group_restarts_in_place(state, rival) || has_slot_volumes(state, rival)
            })
            && !state
                .tasks_of_service(*id)
                .any(|task| is_live(task) && has_anonymous_data(state, task))
            && (rules.with.is_empty()
                || loads.affinities.rules(*id).is_none_or(|rules| rules.followers.is_empty()));
        let fitting = loads
            .nodes()
            .map(|(node, _)| node)
            .filter(|node| may_move && request.check(*node, loads).is_ok());
        rivals.push((*id, fitting.take(2).collect::<Vec<_>>()));
    }

    let tasks_to_move = |node: NodeId| -> Option<u32> {
        let of_rival = |(id, fitting): &(ServiceId, Vec<NodeId>)| {
            let tasks = loads.of_service_on(*id, node).staying;
            let can_leave = tasks == 0 || fitting.iter().any(|other| *other != node);
            let keeps_node = loads.affinities.has_claimed(*id, node)
                || loads.affinities.is_reserved(node, *id, service);
            (can_leave && !keeps_node).then_some(tasks)
        };
        rivals.iter().map(of_rival).sum()
    };

    let allowed = loads.nodes().filter(|(node, _)| data_node.is_none_or(|only| only == *node));
    let suitable = allowed
        .filter(|(node, _)| matches!(request.check(*node, loads), Ok(_) | Err(Filter::NeverWith)));
    suitable.filter_map(|(node, _)| Some((tasks_to_move(node)?, node))).min().map(|(_, node)| node)
}

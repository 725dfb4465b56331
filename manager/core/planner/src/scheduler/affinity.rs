//! Applies the rules about other services to the choice of a node. `orchestrator/affinity.rs`
//! applies them to the tasks that have one.

use crate::accounting::loads::Loads;
use std::collections::BTreeSet;
use swarm_specs::predicates::may_run_tasks;
use swarm_state::{Node, State};
use swarm_types::{NodeId, ServiceId};

/// Any number of services may name one rival, and each of its pending tasks stores their names.
const RIVAL_NAMES_MAX: usize = 16;

pub(super) fn has_partners(service: ServiceId, node: &Node, loads: &Loads) -> bool {
    let Some(rules) = loads.affinities.rules(service) else { return true };
    if !rules.missing.is_empty() {
        return false;
    }

    rules.with.iter().all(|(id, partner)| {
        let tasks = loads.of_service_on(*id, node.id());
        // In a cycle one service goes first, to a node on which the others may follow.
        let may_follow = || partner.is_mutual && partner.template.fits(node);
        if tasks.staying > 0 || partner.is_global && may_follow() {
            return true;
        }

        !has_staying_task(*id, loads) && (tasks.all > 0 || may_follow())
    })
}

/// A task that is being stopped still counts, and so does the data of a task that has yet to start.
pub(super) fn has_rival(service: ServiceId, node: NodeId, loads: &Loads) -> bool {
    let holds_node = |id| {
        loads.of_service_on(id, node).all > 0
            || loads.affinities.has_claimed(id, node)
            || loads.affinities.is_reserved(node, id, service)
    };
    loads.affinities.rules(service).is_some_and(|rules| {
        rules.never_with.iter().any(|(id, rival)| !rival.is_displaced && holds_node(*id))
    })
}

/// Whether a rule keeps the service from the node until a spec or a label changes: a partner cannot
/// run there, or a rival holds the node and never moves.
pub(super) fn is_excluded_for_good(
    state: &State,
    service: ServiceId,
    node: &Node,
    loads: &Loads,
) -> bool {
    let Some(rules) = loads.affinities.rules(service) else { return false };
    if rules.with.values().any(|partner| !partner.template.fits(node)) {
        return true;
    }

    rules.never_with.iter().any(|(id, rival)| {
        let is_job = state.service(*id).is_some_and(|other| other.job.is_some());
        let may_leave = is_job || rival.is_displaced || rival.is_stateless;
        !may_leave && loads.of_service_on(*id, node.id()).staying > 0
    })
}

pub(crate) fn has_staying_task(service: ServiceId, loads: &Loads) -> bool {
    loads.of_service(service).any(|(node, tasks)| {
        tasks.staying > 0 && may_run_tasks(loads.node(node).and_then(|load| load.node.as_deref()))
    })
}

/// Returns the nodes on which followers lack a task of the service. Its new tasks go there first,
/// so that an update or a restart moves no follower.
pub(super) fn nodes_of_lone_followers(service: ServiceId, loads: &Loads) -> BTreeSet<NodeId> {
    let followers = loads.affinities.rules(service).into_iter().flat_map(|rules| &rules.followers);
    let nodes = followers
        .flat_map(|follower| loads.of_service(*follower))
        .filter(|(_, tasks)| tasks.staying > 0);
    nodes
        .map(|(node, _)| node)
        .filter(|node| loads.of_service_on(service, *node).staying == 0)
        .collect()
}

/// Sorts each service after its partners, so that one pass places both.
pub(super) fn placement_order(service: ServiceId, loads: &Loads) -> usize {
    loads.affinities.rules(service).map_or(0, |rules| rules.depth)
}

pub(super) fn partner_names(service: ServiceId, loads: &Loads) -> String {
    let Some(rules) = loads.affinities.rules(service) else { return String::new() };
    let existing = rules.with.values().map(|partner| &partner.template.spec.service_name);
    join_sorted(existing.chain(&rules.missing), " and ")
}

pub(super) fn rival_names(service: ServiceId, loads: &Loads) -> String {
    let rivals = loads
        .affinities
        .rules(service)
        .into_iter()
        .flat_map(|rules| rules.never_with.values())
        .filter(|rival| !rival.is_displaced);
    join_sorted(rivals.take(RIVAL_NAMES_MAX).map(|rival| &rival.template.spec.service_name), " or ")
}

fn join_sorted<'a>(names: impl Iterator<Item = &'a String>, separator: &str) -> String {
    Vec::from_iter(names.map(String::as_str).collect::<BTreeSet<_>>()).join(separator)
}

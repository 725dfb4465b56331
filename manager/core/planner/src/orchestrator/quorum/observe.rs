//! Derives the rosters from the tasks, with the decisions that the pass has made so far.

use super::{
    group::MemberGroup,
    roster::{Condition, Member, Roster},
};
use crate::{
    orchestrator::{
        affinity::nodes_excluded_by_affinity,
        causes::outdated::is_part_of_update,
        eligibility::{NodeEligibility, eligibility},
        orphans::violates_constraints,
        service_pass::ServicePass,
    },
    planning_pass::PlanningPass,
    scheduler::filters::PlacementRequest,
    sidecars::sidecars_of,
    slots::{Occupancy, SlotKey},
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{
    predicates::{is_drained, is_live, is_on_node, is_ready, may_run_tasks},
    service_status::replicas,
};
use swarm_state::{Node, Service, Task};
use swarm_types::{NodeState, ServiceId};

/// Returns a roster for each service that loses a member when a task of the pass's service stops.
pub(super) fn observe_rosters(pass: &ServicePass<'_, '_>) -> Vec<Roster> {
    let Some(group) = pass.member_group() else { return Vec::new() };
    let planning = &*pass.planning;
    let owner = &*group.owner;

    let primary = group.primary_slot(planning.state);
    let (slots, replicas) = if owner.current.spec.mode.is_global() {
        (list_global_slots(planning, owner), None)
    } else {
        (list_replica_slots(planning, owner), Some(replicas(owner)))
    };

    let mut rosters = Vec::new();
    for judged in &group.services {
        let id = judged.service.id;
        let members = slots.iter().map(|key| (*key, observe_member(pass, group, id, *key)));
        rosters.push(Roster {
            service: judged.service.current.spec.name.clone(),
            quorum: judged.quorum,
            replicas,
            primary: if judged.stops_primary_last { primary } else { None },
            members: members.collect(),
        });
    }
    rosters
}

/// Includes the slots that the service has yet to get.
fn list_replica_slots(planning: &PlanningPass<'_>, owner: &Service) -> BTreeSet<SlotKey> {
    let stored = planning.views.get(&owner.id).into_iter().flat_map(|view| view.slots());
    let mut slots = BTreeSet::from_iter(stored.map(|(key, _)| key));
    slots.retain(|key| {
        let tasks = planning.tasks(owner.id, *key);
        Occupancy::of(&tasks).is_taken() && tasks.last().is_some_and(|task| !task.is_canary())
    });

    let mut number = 0;
    while (slots.len() as u64) < replicas(owner) {
        number += 1;
        slots.insert(SlotKey::Number(number));
    }
    slots
}

/// A node that is down or drained stays a member if it has ever had a task.
fn list_global_slots(planning: &PlanningPass<'_>, owner: &Service) -> BTreeSet<SlotKey> {
    let template = planning.template(owner.current.template);
    let excluded = match planning.loads.affinities.rules(owner.id) {
        Some(_) => nodes_excluded_by_affinity(planning.state, owner),
        None => BTreeSet::new(),
    };

    let mut slots = BTreeSet::new();
    for node in planning.state.nodes() {
        let key = SlotKey::Node(node.id());
        let tasks = planning.tasks(owner.id, key);
        let is_suitable =
            template.is_some_and(|template| template.fits(node)) && !excluded.contains(&node.id());

        let is_expected = is_suitable && (is_ready(node) || !tasks.is_empty());
        if is_expected || tasks.iter().any(|task| is_live(task)) {
            slots.insert(key);
        }
    }
    slots
}

fn observe_member(
    pass: &ServicePass<'_, '_>,
    group: &MemberGroup,
    judged: ServiceId,
    key: SlotKey,
) -> Member {
    let planning = &*pass.planning;
    let owner = &*group.owner;
    let tasks = planning.tasks(owner.id, key);

    // During a start-first replacement, the better of the two tasks stands for the slot.
    let working = tasks
        .iter()
        .filter(|task| tasks_beside(planning, judged, task).iter().any(|own| is_working(pass, own)))
        .map(|task| classify_working(planning, owner, task))
        .max_by_key(|condition| *condition == Condition::Healthy);

    let mut stoppable =
        Vec::from_iter(tasks.iter().flat_map(|task| tasks_beside(planning, pass.id, task)));
    stoppable.retain(|task| is_live(task));

    Member {
        node: tasks.iter().rev().find_map(|task| task.node_id),
        condition: working.unwrap_or_else(|| classify_missing(planning, owner, &tasks)),
        is_protected: working.is_some(),
        is_due: stoppable.iter().any(|task| is_due(pass, task)),
        ignores_quorum: stoppable.iter().any(|task| task.ignores_quorum()),
    }
}

/// Returns `task` itself if it belongs to the service, and otherwise that sidecar's tasks.
fn tasks_beside(
    planning: &PlanningPass<'_>,
    service: ServiceId,
    task: &Arc<Task>,
) -> Vec<Arc<Task>> {
    if task.service_id == Some(service) {
        vec![Arc::clone(task)]
    } else if is_live(task) {
        planning.tasks(service, SlotKey::Primary(task.id)).into_owned()
    } else {
        Vec::new()
    }
}

/// The pass may not have marked the absence of a task yet, so this also asks its node.
pub(super) fn is_working(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    task.is_available() && pass.is_node_alive(task.node_id)
}

fn classify_working(planning: &PlanningPass<'_>, owner: &Service, task: &Task) -> Condition {
    let mut sidecars = sidecars_of(planning.state, owner.id);

    if planning.reboots.keeps(task) {
        Condition::Rebooting
    } else if task.is_unreported()
        || planning.node(task.node_id).is_none_or(|node| !reports_health(node))
    {
        Condition::Unconfirmed
    } else if sidecars.any(|sidecar| awaits_new_sidecar(planning, sidecar, task)) {
        Condition::Unhealthy
    } else {
        Condition::Healthy
    }
}

fn reports_health(node: &Node) -> bool {
    node.api.status.state == NodeState::Ready && !node.is_unresponsive()
}

/// A sidecar that fails outside an update, such as a log shipper, costs no member.
fn awaits_new_sidecar(planning: &PlanningPass<'_>, sidecar: &Service, task: &Task) -> bool {
    let tasks = planning.tasks(sidecar.id, SlotKey::Primary(task.id));
    let Some(newest) = tasks.last() else { return false };

    let is_new = newest.is_part_of_update() && newest.first_available_at().is_none();
    (is_new || sidecar.rollout.is_some()) && !tasks.iter().any(|task| task.is_available())
}

fn classify_missing(
    planning: &PlanningPass<'_>,
    owner: &Service,
    tasks: &[Arc<Task>],
) -> Condition {
    let Some(newest) = tasks.last() else { return Condition::Vacant };

    // A task that still stops may hold the place that its successor needs.
    let has_node = tasks.iter().any(|task| {
        is_on_node(task) && may_run_tasks(planning.node(task.node_id).map(|node| &**node))
    });

    if !has_node && !can_place_successor(planning, owner, newest) {
        Condition::Stranded
    } else if tasks.iter().any(|task| is_live(task)) {
        Condition::Unhealthy
    } else if Occupancy::of(tasks) == Occupancy::Exhausted {
        Condition::Ended
    } else {
        Condition::Vacant
    }
}

pub(super) fn can_place_successor(
    planning: &PlanningPass<'_>,
    service: &Service,
    task: &Task,
) -> bool {
    let spec = service.spec_for(task).template;
    let Some(template) = planning.template(spec) else { return false };
    if planning.reboots.delays_successor(task) {
        return false;
    }

    let fixed_node = if task.slot == 0 { task.node_id } else { None };
    let successor = task.clone().with(|successor| {
        successor.node_id = fixed_node;
        successor.spec = spec;
    });
    let binding = planning.volumes.binding(&successor, planning.templates);
    let request = PlacementRequest::of(planning.state, service.id, template);

    let loads = &*planning.loads;
    let fits = |node| binding.allows(node) && request.check(node, loads).is_ok();
    match fixed_node {
        Some(node) => fits(node),
        None => loads.nodes().any(|(node, _)| fits(node)),
    }
}

fn is_due(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    must_leave_node(pass, task)
        || is_left_by_update(pass, task) && is_part_of_update(pass, SlotKey::of(task))
}

/// Whether an update runs, and has yet to replace the task.
pub(super) fn is_left_by_update(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    pass.service().is_rolling() && pass.is_outdated(task)
}

/// Whether a drain or a constraint takes the task from its node. A sidecar only follows.
pub(super) fn must_leave_node(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let Some(node) = pass.planning.node(task.node_id) else { return false };
    if pass.is_sidecar || pass.planning.reboots.keeps(task) {
        return false;
    }

    is_drained(node) || violates_constraints(pass, task, node) || loses_slot(pass, task)
}

/// Whether the node of a global task is no longer suitable.
pub(super) fn loses_slot(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    !pass.is_sidecar && eligibility(pass, SlotKey::of(task)) == NodeEligibility::Unsuitable
}

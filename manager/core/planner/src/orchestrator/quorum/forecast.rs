//! Plays all stops of an operation through the rosters, before the first one happens.
//!
//! It assumes that each successor with a node becomes healthy. If one does not, the passes hold the
//! later stops.

use super::{
    group::owner_slot,
    observe::{
        can_place_successor, is_left_by_update, is_working, loses_slot, must_leave_node,
        observe_rosters,
    },
    roster::{Condition, Roster, StopEffect},
};
use crate::{
    orchestrator::{
        replacement::{restart::should_restart, settings::UpdateSettings},
        scaling::find_surplus_slots,
        service_pass::ServicePass,
    },
    planning_pass::PlanningPass,
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{predicates::is_live, service_status::replicas};
use swarm_state::{Service, Task};
use swarm_types::{NodeId, TaskId};

/// An operation that the state already contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Replaces the outdated tasks, and removes the surplus slots.
    Update,
    /// Only removes the surplus slots.
    Scaling,
    /// These nodes are drained, or have other labels.
    Eviction { nodes: BTreeSet<NodeId>, moves_volumes: bool },
    /// A move of volumes stops these tasks together.
    Move(BTreeSet<TaskId>),
}

#[derive(Debug, Default)]
pub struct QuorumForecast {
    /// The tasks of members and of their sidecars that would stop.
    pub stopped: BTreeSet<TaskId>,
    /// Why a stop would be held, once for each service. Empty if the operation can complete.
    pub obstacles: Vec<String>,
    pub stops_primary: bool,
}

/// How a member leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Departure {
    /// Its successor is healthy before it stops.
    Overlapping,
    /// Its successor is healthy before the next member stops.
    Temporary,
    /// It is missing until the operation is over, or longer.
    Lasting,
    /// The service no longer has its slot.
    Removal,
}

impl QuorumForecast {
    /// Returns `None` if the operation can complete.
    #[must_use]
    pub fn describe_refusal(&self) -> Option<String> {
        if self.obstacles.is_empty() {
            return None;
        }

        let advice = "Bring back or add a member first, or use --ignore-quorum of the swarm CLI.";
        Some(format!("{}\n{advice}", self.obstacles.join("\n")))
    }

    pub(crate) fn add(
        &mut self,
        planning: &mut PlanningPass<'_>,
        service: &Service,
        operation: &Operation,
    ) {
        let pass = ServicePass::new(planning, service.id, service.current.spec.mode.is_global());
        let mut departures = list_departures(&pass, operation);
        pass.sort_by_stop_order(&mut departures, |(task, _)| SlotKey::of(task));
        // The passes remove a healthy slot before they update one.
        departures.sort_by_key(|(task, departure)| {
            (is_working(&pass, task), *departure != Departure::Removal)
        });
        self.stopped.extend(departures.iter().map(|(task, _)| task.id));

        for mut roster in observe_rosters(&pass) {
            self.stops_primary |=
                departures.iter().any(|(task, _)| roster.primary == Some(owner_slot(task)));

            prepare_roster(&pass, &mut roster, operation);
            if let Some(obstacle) = play_departures(&pass, roster, &departures)
                && !self.obstacles.contains(&obstacle)
            {
                self.obstacles.push(obstacle);
            }
        }
    }
}

fn list_departures(
    pass: &ServicePass<'_, '_>,
    operation: &Operation,
) -> Vec<(Arc<Task>, Departure)> {
    let scales = !pass.is_global && matches!(operation, Operation::Update | Operation::Scaling);
    let surplus =
        if scales { find_surplus_slots(pass, replicas(&pass.service())) } else { Vec::new() };

    let mut departures = Vec::new();
    for key in pass.all_slots() {
        for task in pass.tasks(key).iter().filter(|task| is_live(task)) {
            if surplus.contains(&key) {
                departures.push((Arc::clone(task), Departure::Removal));
            } else if let Some(departure) = find_departure(pass, task, operation) {
                departures.push((Arc::clone(task), departure));
            }
        }
    }
    departures
}

fn find_departure(
    pass: &ServicePass<'_, '_>,
    task: &Task,
    operation: &Operation,
) -> Option<Departure> {
    match operation {
        Operation::Update if loses_slot(pass, task) => Some(Departure::Removal),
        Operation::Update if is_left_by_update(pass, task) => {
            let starts_first = UpdateSettings::of(&pass.service()).start_first;
            Some(if starts_first { Departure::Overlapping } else { Departure::Temporary })
        }
        Operation::Eviction { nodes, moves_volumes }
            if task.node_id.is_some_and(|node| nodes.contains(&node)) =>
        {
            find_eviction(pass, task, *moves_volumes)
        }
        Operation::Move(tasks) if tasks.contains(&task.id) => Some(Departure::Lasting),
        _ => None,
    }
}

fn find_eviction(
    pass: &ServicePass<'_, '_>,
    task: &Task,
    moves_volumes: bool,
) -> Option<Departure> {
    let planning = &*pass.planning;
    if !must_leave_node(pass, task) && !planning.reboots.keeps(task) {
        return None;
    }

    let service = pass.service();
    let can_move = should_restart(pass, task) && can_place_successor(planning, &service, task);
    // A constraint ends the task before its successor exists.
    let is_drain = task.node_id.is_some_and(|node| planning.drained.contains(&node));
    let starts_first = is_drain && UpdateSettings::for_move(planning.state, &service).start_first;

    Some(if loses_slot(pass, task) {
        Departure::Removal
    } else if can_move && starts_first {
        Departure::Overlapping
    } else if can_move || moves_volumes && !pass.is_global {
        Departure::Temporary
    } else {
        Departure::Lasting
    })
}

/// Takes other operations out of the roster. Only an earlier drain has a lasting effect.
fn prepare_roster(pass: &ServicePass<'_, '_>, roster: &mut Roster, operation: &Operation) {
    for member in roster.members.values_mut() {
        member.is_due = false;
        member.ignores_quorum = false;

        match (operation, member.condition, member.node) {
            (Operation::Update, Condition::Vacant | Condition::Ended, _) if !pass.is_sidecar => {
                member.condition = Condition::Healthy;
            }
            (Operation::Eviction { nodes, .. }, Condition::Healthy, Some(node))
                if pass.planning.drained.contains(&node) && !nodes.contains(&node) =>
            {
                member.condition = Condition::Stranded;
            }
            // This reboot has not begun, and its departures follow one by one.
            (Operation::Eviction { nodes, .. }, Condition::Rebooting, Some(node))
                if nodes.contains(&node) =>
            {
                member.condition = Condition::Healthy;
            }
            _ => {}
        }
    }
}

/// Returns the reason of the first stop that would be held.
fn play_departures(
    pass: &ServicePass<'_, '_>,
    mut roster: Roster,
    departures: &[(Arc<Task>, Departure)],
) -> Option<String> {
    for (task, departure) in departures {
        let slot = owner_slot(task);
        let effect = match departure {
            Departure::Overlapping => StopEffect::KeepsMember,
            _ => StopEffect::LosesMember,
        };
        if is_working(pass, task)
            && let Some(reason) = roster.judge_stop(slot, effect, pass.planning.state)
        {
            return Some(reason);
        }

        let condition = roster.members.get(&slot).map(|member| member.condition);
        match (departure, condition) {
            (Departure::Removal, _) => _ = roster.members.remove(&slot),
            (Departure::Lasting, _) => roster.assume(slot, Condition::StopsToo),
            (_, Some(Condition::Unhealthy)) => roster.assume(slot, Condition::Healthy),
            _ => {}
        }
    }

    None
}

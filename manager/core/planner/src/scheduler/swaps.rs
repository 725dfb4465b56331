//! Resolves deadlocks between updates that need each other's resources.
//!
//! Two services on one node may swap host ports, or CPU for memory. Neither new task fits when only
//! its own predecessor stops, so both updates would wait forever. This module finds the new tasks
//! that fit when all their predecessors stop together.

use super::{affinity, filters::PlacementRequest};
use crate::{accounting::loads::Loads, slots::ServiceView};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::{
    predicates::{awaits_handover, is_unschedulable, task_to_replace},
    template::{Template, Templates},
};
use swarm_state::{State, Task};
use swarm_types::{NodeId, ServiceId, TaskId, TaskState};

/// An unschedulable task and the task that it replaces.
struct Replacement<'a> {
    new: &'a Arc<Task>,
    old: &'a Arc<Task>,
    request: PlacementRequest<'a>,
}

pub(crate) fn is_handover_blocked(task: &Task) -> bool {
    awaits_handover(task) && is_unschedulable(task)
}

/// Returns the new tasks that fit on their predecessors' nodes once all those predecessors stop.
/// `waiting` holds the services with unplaced tasks.
pub(crate) fn find_swaps(
    state: &State,
    views: &BTreeMap<ServiceId, ServiceView>,
    waiting: &BTreeSet<ServiceId>,
    templates: &Templates,
    loads: &Loads,
) -> BTreeSet<TaskId> {
    let mut nodes: BTreeMap<NodeId, Vec<Replacement<'_>>> = BTreeMap::new();
    for (service, view) in waiting.iter().filter_map(|id| Some((*id, views.get(id)?))) {
        for key in view.handovers().intersection(view.unplaced()) {
            if let Some((node, replacement)) =
                blocked_replacement(state, service, view.tasks(*key), templates)
                && state.node(node).is_some_and(|node| {
                    affinity::has_partners(service, node, loads)
                        && !affinity::has_rival(service, node.id(), loads)
                })
            {
                nodes.entry(node).or_default().push(replacement);
            }
        }
    }

    // The orchestrator handles a node with a single replacement.
    let several = nodes.into_iter().filter(|(_, replacements)| replacements.len() > 1);
    several
        .flat_map(|(node, replacements)| fit_together(state, node, replacements, templates))
        .collect()
}

fn blocked_replacement<'a>(
    state: &'a State,
    service: ServiceId,
    tasks: &'a [Arc<Task>],
    templates: &'a Templates,
) -> Option<(NodeId, Replacement<'a>)> {
    // A task that still waits for its restart delay stops no predecessor.
    let new = tasks.iter().find(|t| is_handover_blocked(t) && !t.has_restart_delay())?;
    let old = task_to_replace(tasks, new)?;
    let template: &Template = templates.get(new.spec)?;

    Some((
        old.node_id?,
        Replacement { new, old, request: PlacementRequest::of(state, service, template) },
    ))
}

/// Returns the new tasks of one node if they all fit there without their predecessors.
///
/// A task that does not fit even on its own is left out, and its predecessor stays. If the rest do
/// not fit together, the result is empty: otherwise one new task would take the resources that
/// another service's task was stopped for.
fn fit_together(
    state: &State,
    node: NodeId,
    mut replacements: Vec<Replacement<'_>>,
    templates: &Templates,
) -> Vec<TaskId> {
    let mut loads = Loads::default();
    loads.set_node(node, state.node(node).cloned());
    for task in state.tasks_of_node(node) {
        loads.replace(None, Some(task), templates);
    }

    // A task leaves together with its sidecars.
    let group = |id: TaskId| {
        state.tasks_of_node(node).filter(move |task| task.id == id || task.primary() == Some(id))
    };
    let replaced: BTreeSet<_> = replacements.iter().map(|replacement| replacement.old.id).collect();
    replacements.retain(|replacement| {
        replacement.old.primary().is_none_or(|primary| !replaced.contains(&primary))
    });
    for replacement in &replacements {
        group(replacement.old.id).for_each(|task| loads.replace(Some(task), None, templates));
    }

    // Each predecessor that stays may keep a further new task from fitting.
    loop {
        let (fit, stay): (Vec<_>, Vec<_>) = replacements
            .into_iter()
            .partition(|replacement| replacement.request.check(node, &loads).is_ok());
        replacements = fit;
        if stay.is_empty() {
            break;
        }
        for replacement in stay {
            group(replacement.old.id).for_each(|task| loads.replace(None, Some(task), templates));
        }
    }

    for replacement in &replacements {
        let Ok(generic_resources) = replacement.request.check(node, &loads) else {
            return Vec::new();
        };
        let mut placed = (**replacement.new).clone();
        placed.node_id = Some(node);
        placed.generic_resources = generic_resources.into();
        placed.status.state = TaskState::Assigned;
        loads.replace(None, Some(&placed), templates);
        replacement.request.sidecars.add_loads(&placed, &mut loads, templates);
    }

    replacements.into_iter().map(|replacement| replacement.new.id).collect()
}

//! Resolves deadlocks between updates that need each other's resources.
//!
//! Two services on one node may swap host ports, or CPU for memory. Neither new task fits when only its own predecessor stops, so both
//! updates would wait forever. This module finds the new tasks that fit when all their predecessors stop together.

use crate::{
    restart::{is_refused, makes_way},
    scheduler::{filters::Request, loads::Loads},
    slots::{ServiceView, is_held},
    template::{Template, Templates},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{State, Task};
use swarm_types::{NodeId, ServiceId, TaskId, TaskState};

/// An unschedulable task and the task that it replaces.
struct Pair<'a> {
    new: &'a Arc<Task>,
    old: &'a Arc<Task>,
    request: Request<'a>,
}

pub(crate) fn is_held_without_room(task: &Task) -> bool {
    is_held(task) && is_refused(task)
}

/// Returns the new tasks that fit on their predecessors' nodes once all those predecessors stop. `waiting` holds the services with unplaced
/// tasks.
pub(crate) fn exchanges(
    state: &State,
    views: &BTreeMap<ServiceId, ServiceView>,
    waiting: &BTreeSet<ServiceId>,
    templates: &Templates,
) -> BTreeSet<TaskId> {
    let mut nodes: BTreeMap<NodeId, Vec<Pair<'_>>> = BTreeMap::new();
    for (service, view) in waiting.iter().filter_map(|id| Some((*id, views.get(id)?))) {
        for key in view.held().intersection(view.unplaced()) {
            if let Some((node, pair)) = pair(state, service, view.tasks(*key), templates) {
                nodes.entry(node).or_default().push(pair);
            }
        }
    }
    // `start_ready_tasks` handles a node with a single replacement.
    let several = nodes.into_iter().filter(|(_, pairs)| pairs.len() > 1);
    several.flat_map(|(node, pairs)| fit_together(state, node, pairs, templates)).collect()
}

fn pair<'a>(state: &'a State, service: ServiceId, tasks: &'a [Arc<Task>], templates: &'a Templates) -> Option<(NodeId, Pair<'a>)> {
    // A task that still waits for its restart delay stops no predecessor.
    let new = tasks.iter().find(|t| is_held_without_room(t) && t.start_after.is_none())?;
    let old = makes_way(tasks, new)?;
    let template: &Template = templates.get(new.spec)?;
    Some((old.node_id?, Pair { new, old, request: Request::of(state, service, template) }))
}

/// Returns the new tasks of one node if they all fit there without their predecessors.
///
/// A task that does not fit even on its own is left out, and its predecessor stays. If the rest do not fit together, the result is empty:
/// otherwise one new task would take the resources that another service's task was stopped for.
fn fit_together(state: &State, node: NodeId, mut pairs: Vec<Pair<'_>>, templates: &Templates) -> Vec<TaskId> {
    let mut loads = Loads::default();
    loads.set_node(node, state.node(node).cloned());
    for task in state.tasks_of_node(node) {
        loads.replace(None, Some(task), templates);
    }
    for pair in &pairs {
        loads.replace(Some(pair.old), None, templates);
    }
    loop {
        let (fit, stay): (Vec<_>, Vec<_>) = pairs.into_iter().partition(|pair| pair.request.check(node, &loads).is_ok());
        pairs = fit;
        if stay.is_empty() {
            break;
        }
        for pair in stay {
            loads.replace(None, Some(pair.old), templates);
        }
    }
    for pair in &pairs {
        let Ok(generic_resources) = pair.request.check(node, &loads) else { return Vec::new() };
        let mut placed = Task { node_id: Some(node), generic_resources, ..(**pair.new).clone() };
        placed.status.state = TaskState::Assigned;
        loads.replace(None, Some(&placed), templates);
    }
    pairs.into_iter().map(|pair| pair.new.id).collect()
}

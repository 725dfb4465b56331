//! Predicts where the tasks of a node go in a drain, with the filters and the ranking of a pass.

use super::{affinity::placement_order, filters::PlacementRequest, volumes::choose_node};
use crate::{
    accounting::{affinities::Affinities, loads::Loads},
    kept_tasks::reboot::RebootExemptions,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::{binding::Binding, records::VolumeRecords};
use swarm_specs::{predicates::is_live, template::Templates};
use swarm_state::{State, Task};
use swarm_types::{Availability, NodeId, RestartCondition};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainOutcome {
    Moves(NodeId),
    /// The service is global, or its restart policy allows no successor.
    Stops,
    /// Holds the text that the pending successor would have.
    Waits(String),
    /// The task keeps its container through a reboot.
    Stays,
}

/// Returns the outcome for each live task on the node that has no successor yet. Recent failures on
/// the other nodes do not count.
#[must_use]
pub fn preview_drain(state: &State, drained: NodeId) -> Vec<(&Task, DrainOutcome)> {
    preview(state, drained, &BTreeSet::new())
}

/// Like [`preview_drain`], for the drain of `swarm host reboot`.
#[must_use]
pub fn preview_reboot(state: &State, drained: NodeId) -> Vec<(&Task, DrainOutcome)> {
    preview(state, drained, &BTreeSet::from([drained]))
}

fn preview<'a>(
    state: &'a State,
    drained: NodeId,
    rebooting: &BTreeSet<NodeId>,
) -> Vec<(&'a Task, DrainOutcome)> {
    let templates = Templates::of(state);
    let mut loads = Loads::default();
    loads.affinities = Affinities::of(state);
    let reboots = RebootExemptions::of(state, &templates, &loads.affinities, rebooting);
    for mut node in state.nodes().cloned() {
        if node.id() == drained {
            Arc::make_mut(&mut node).api.spec.availability = Availability::Drain;
        }
        loads.set_node(node.id(), Some(node));
    }
    state
        .tasks()
        .filter(|task| task.node_id != Some(drained))
        .for_each(|task| loads.replace(None, Some(task), &templates));

    let mut tasks: Vec<_> =
        state.tasks_of_node(drained).filter(|task| is_live(task) && !task.is_draining()).collect();
    tasks.sort_by_key(|task| {
        (task.service_id.map(|id| (placement_order(id, &loads), id)), task.slot, task.id)
    });
    let primaries = tasks.iter().filter(|task| task.primary.is_none());
    let outcomes: BTreeMap<_, _> = primaries
        .filter_map(|task| {
            Some((task.id, place_successor(state, task, &templates, &reboots, &mut loads)?))
        })
        .collect();

    // A sidecar has the outcome of its primary.
    tasks
        .into_iter()
        .filter_map(|task| {
            Some((&**task, outcomes.get(&task.primary().unwrap_or(task.id))?.clone()))
        })
        .collect()
}

fn place_successor(
    state: &State,
    task: &Task,
    templates: &Templates,
    reboots: &RebootExemptions,
    loads: &mut Loads,
) -> Option<DrainOutcome> {
    let service = state.service(task.service_id?)?;
    if reboots.keeps(task) {
        return Some(DrainOutcome::Stays);
    }
    if task.slot == 0 || templates.get(task.spec)?.restart.condition == RestartCondition::None {
        return Some(DrainOutcome::Stops);
    }
    if reboots.delays_successor(task) {
        return Some(DrainOutcome::Waits("it belongs beside a task that stays".to_owned()));
    }

    let spec = service.spec_for(task).template;
    let request = PlacementRequest::of(state, service.id, templates.get(spec)?);
    let records = VolumeRecords::new(state);
    let mut successor = task.clone();
    successor.node_id = None;
    successor.spec = spec;

    let binding = records.binding(&successor, templates);
    if let Binding::Node { volume, .. } = &binding {
        return Some(DrainOutcome::Waits(format!("volume {volume} is on this node")));
    }

    let (node, generic) =
        match choose_node(&records, binding, None, &request, loads, &BTreeSet::new()) {
            Ok(choice) => choice,
            Err(reason) => return Some(DrainOutcome::Waits(reason.text)),
        };

    successor.node_id = Some(node);
    successor.generic_resources = generic.into();
    loads.replace(None, Some(&successor), templates);
    request.sidecars.add_loads(&successor, loads, templates);
    Some(DrainOutcome::Moves(node))
}

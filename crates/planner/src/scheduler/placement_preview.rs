//! Predicts which tasks of new or changed services fit on no node, with the filters and the ranking of a pass.

use super::{
    NodeSource,
    affinity::placement_order,
    claims::node_to_claim,
    filters::{Filter, FilterFailures, PlacementRequest},
};
use crate::{
    accounting::{affinities::Affinities, loads::Loads},
    plan::PlacementFailure,
    predicates::is_live,
    service_status::{job_size, replicas},
    specs::{
        spec_diff::is_up_to_date,
        template::{Template, Templates},
    },
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{NodeId, ServiceId, TaskId, TaskState, sidecar::is_sidecar};

/// Bounds the time of a preview. Further tasks count as fitting.
const PLACEMENTS_MAX: usize = 20_000;

/// Places the missing tasks of the stored services in this order, partners first, as if their outdated and surplus tasks had stopped.
#[must_use]
pub fn preview_placement(state: &State, services: &[ServiceId]) -> Vec<PlacementFailure> {
    if services.is_empty() {
        return Vec::new();
    }
    let mut preview = PlacementPreview { templates: Templates::of(state), loads: Loads::default(), placements_left: PLACEMENTS_MAX };
    preview.loads.affinities = Affinities::of(state);
    state.nodes().for_each(|node| preview.loads.set_node(node.id(), Some(node.clone())));
    let changed: BTreeSet<_> = services.iter().collect();
    let mut services: Vec<_> =
        services.iter().filter_map(|id| state.service(*id)).map(|service| (service, kept_tasks(state, service))).collect();
    services.sort_by_key(|(service, _)| placement_order(service.id, &preview.loads));
    let others = state.tasks().filter(|task| task.service_id.is_none_or(|id| !changed.contains(&id))).map(|task| &**task);
    let kept = || services.iter().flat_map(|(_, kept)| kept).copied();
    let kept_ids: BTreeSet<_> = kept().map(|task| task.id).collect();
    let stays = |task: &Task| kept_ids.contains(&task.id) || task.service_id.is_none_or(|id| !changed.contains(&id));
    for task in others.chain(kept()).filter(|task| task.primary().and_then(|id| state.task(id)).is_none_or(|primary| stays(primary))) {
        preview.loads.replace(None, Some(task), &preview.templates);
    }
    services.iter().filter_map(|(service, kept)| preview.place_service(state, service, kept)).collect()
}

fn kept_tasks<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let tasks = state.tasks_of_service(service.id).filter(|task| task.node_id.is_some() && is_live(task) && is_up_to_date(state, task));
    tasks.map(|task| &**task).take(concurrent_tasks(service).unwrap_or(usize::MAX)).collect()
}

/// Returns `None` for a global service or job, and for a sidecar.
fn concurrent_tasks(service: &Service) -> Option<usize> {
    let mode = &service.current.spec.mode;
    let count = match mode.replicated_job.as_ref().map(job_size) {
        Some((concurrent, total)) => concurrent.min(total),
        None if is_sidecar(&service.current.spec.labels) => return None,
        None => mode.replicated.as_ref().map(|_| replicas(service))?,
    };
    Some(usize::try_from(count).unwrap_or(usize::MAX))
}

struct PlacementPreview {
    templates: Templates,
    loads: Loads,
    placements_left: usize,
}

impl PlacementPreview {
    fn place_service(&mut self, state: &State, service: &Service, kept: &[&Task]) -> Option<PlacementFailure> {
        let Self { templates, loads, placements_left } = self;
        let request = PlacementRequest::of(state, service.id, templates.get(service.current.template)?);
        let mut task = Task::new(TaskId::from_random([0; 16]), service.current.template, service.updated_at);
        task.service_id = Some(service.id);
        task.status.state = TaskState::Assigned;
        task.desired_state = TaskState::Running;
        let mut assign = |loads: &mut Loads, (node, generic): (NodeId, Vec<_>)| {
            *placements_left = placements_left.checked_sub(1)?;
            task.node_id = Some(node);
            task.generic_resources = generic.into();
            loads.replace(None, Some(&task), templates);
            request.sidecars.add_loads(&task, loads, templates);
            Some(())
        };
        let mut failures = FilterFailures::default();
        let mut unplaced = 0;
        if let Some(count) = concurrent_tasks(service) {
            unplaced = count - kept.len();
            loads.sort();
            let mut nodes = NodeSource::new(&request, loads, BTreeSet::new());
            while unplaced > 0
                && let Some(choice) = nodes.next(&request, loads, &mut failures)
            {
                assign(loads, choice)?;
                unplaced -= 1;
            }
            if unplaced > 0 && node_to_claim(state, &request, None, loads).is_some() {
                return None;
            }
        } else {
            for node in unserved_nodes(state, service, request.template, kept) {
                match request.check(node.id(), loads) {
                    Ok(generic) => assign(loads, (node.id(), generic))?,
                    Err(Filter::Ready | Filter::With | Filter::NeverWith) => {}
                    Err(filter) => {
                        failures.record(filter);
                        unplaced += 1;
                    }
                }
            }
        }
        (unplaced > 0).then(|| PlacementFailure { service: service.id, tasks: unplaced, reason: failures.explain_for(service.id, loads) })
    }
}

/// Returns the node of each missing task of a global service or a sidecar. The new tasks of a primary include their sidecars.
fn unserved_nodes<'a>(state: &'a State, service: &Service, template: &Template, kept: &[&Task]) -> Vec<&'a Arc<Node>> {
    if is_sidecar(&service.current.spec.labels) {
        let served: BTreeSet<_> = kept.iter().filter_map(|task| task.primary()).collect();
        let primaries = state.primary_of(&service.current.spec).into_iter().flat_map(|primary| kept_tasks(state, primary));
        return primaries.filter(|task| !served.contains(&task.id)).filter_map(|task| state.node(task.node_id?)).collect();
    }
    let served: BTreeSet<_> = kept.iter().filter_map(|task| task.node_id).collect();
    state.nodes().filter(|node| !served.contains(&node.id()) && template.fits(node)).collect()
}

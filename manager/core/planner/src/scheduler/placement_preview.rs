//! Predicts which tasks of new or changed services fit on no node, with the filters and the ranking
//! of a pass.

use super::{
    NodeSource,
    affinity::{is_excluded_for_good, placement_order},
    claims::node_to_claim,
    filters::{FilterFailures, PlacementRequest},
    full_disk::adapt_to_preview,
    volumes::choose_node,
};
use crate::{
    accounting::{affinities::Affinities, loads::Loads},
    plan::PlacementFailure,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::{
    binding::Binding,
    mounts::{group_claims, slot_data},
    obstacle::VolumeObstacle,
    records::VolumeRecords,
    warnings::{autoscale_warning, departure_warnings, replacement_warnings},
};
use swarm_specs::{
    SpecConstraints,
    predicates::is_live,
    service_status::{job_size, replicas},
    spec_diff::is_up_to_date,
    template::{Template, Templates},
};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{
    NodeId, ServiceId, TaskId, TaskState, causes::Filter, claims::DataClaim, sidecar::is_sidecar,
};

/// Bounds the time of a preview. Further tasks count as fitting.
const PLACEMENTS_MAX: usize = 20_000;
/// A task with data counts as this many, because its placement may check all nodes.
const DATA_PLACEMENT_COST: usize = 20;

#[derive(Debug, Default)]
pub struct PlacementForecast {
    pub failures: Vec<PlacementFailure>,
    /// The services with a failure that outlasts every outage, drain, move and other task.
    pub unplaceable: BTreeMap<ServiceId, LastingObstacle>,
    /// Names the data that the new tasks leave behind or endanger, and the tasks that get no
    /// successor.
    pub data_warnings: Vec<(ServiceId, String)>,
}

impl PlacementForecast {
    /// Returns the failures of the `unplaceable` services, each with its obstacle.
    pub fn lasting_failures(&self) -> impl Iterator<Item = (&PlacementFailure, LastingObstacle)> {
        let failures = self.failures.iter();
        failures.filter_map(|failure| Some((failure, *self.unplaceable.get(&failure.service)?)))
    }
}

/// Why a task would find no node even if all nodes were ready and idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastingObstacle {
    /// The volumes of the task lead to no single node, so a further node would not help.
    DataOnSeveralNodes,
    /// No node has the labels, the platform or the resources, and satisfies the rules about other
    /// services, or a global service holds the host port. A new node or label may end that.
    NoMatchingNode,
}

/// Places the missing tasks of the stored services in this order, partners first, as if their
/// outdated and surplus tasks had stopped. A job on a schedule comes last, because it meets the
/// copies of all replicas.
#[must_use]
pub fn preview_placement(state: &State, services: &[ServiceId]) -> PlacementForecast {
    if services.is_empty() {
        return PlacementForecast::default();
    }

    let mut preview = PlacementPreview {
        templates: Templates::of(state),
        loads: Loads::default(),
        records: VolumeRecords::new(state),
        placements_left: PLACEMENTS_MAX,
        unplaceable: BTreeMap::new(),
    };
    preview.loads.affinities = Affinities::of(state);
    state.nodes().for_each(|node| preview.loads.set_node(node.id(), Some(node.clone())));

    let changed: BTreeSet<_> = services.iter().collect();
    let mut services: Vec<_> = services
        .iter()
        .filter_map(|id| state.service(*id))
        .map(|service| (service, kept_tasks(state, service)))
        .collect();
    services.sort_by_key(|(service, _)| {
        (service.schedule.is_some(), placement_order(service.id, &preview.loads))
    });

    // The loads count only the tasks that stay. A sidecar stays only with its primary.
    let others = state
        .tasks()
        .filter(|task| {
            task.service_id.is_none_or(|id| !changed.contains(&id) && state.service(id).is_some())
        })
        .map(|task| &**task);
    let kept = || services.iter().flat_map(|(_, kept)| kept).copied();
    let kept_ids: BTreeSet<_> = kept().map(|task| task.id).collect();
    let stays = |task: &Task| {
        kept_ids.contains(&task.id) || task.service_id.is_none_or(|id| !changed.contains(&id))
    };
    let staying = others.chain(kept()).filter(|task| {
        task.primary().and_then(|id| state.task(id)).is_none_or(|primary| stays(primary))
    });
    for task in staying {
        preview.loads.replace(None, Some(task), &preview.templates);
    }

    let mut forecast = PlacementForecast::default();
    for (service, kept) in &services {
        let has_data = concurrent_tasks(service).is_some()
            && group_claims(state, service).any(DataClaim::has_home);
        forecast.failures.extend(if has_data {
            preview.place_slots(state, service, kept)
        } else {
            preview.place_service(state, service, kept)
        });

        let warnings = [
            departure_warnings(&preview.records, service),
            replacement_warnings(&preview.records, service),
            Vec::from_iter(autoscale_warning(state, service)),
            Vec::from_iter(warn_of_no_node(state, service)),
        ];
        forecast
            .data_warnings
            .extend(warnings.concat().into_iter().map(|warning| (service.id, warning)));
    }

    PlacementForecast { unplaceable: preview.unplaceable, ..forecast }
}

/// Whether the service is global, and no node in any state satisfies its constraints.
///
/// Such a constraint is the usual way to pause a global service. But a typing error has the same
/// effect, and leaves no pending task that could show it.
#[must_use]
pub fn is_global_without_node(state: &State, service: &Service) -> bool {
    let spec = &service.current.spec;
    if spec.mode.global.is_none() || spec.task_template.placement.is_none() {
        return false;
    }

    let has_node = SpecConstraints::of(spec).resolve(state).is_ok_and(|constraints| {
        state.nodes().any(|node| constraints.iter().all(|constraint| constraint.matches(node)))
    });
    !has_node
}

fn warn_of_no_node(state: &State, service: &Service) -> Option<String> {
    if !is_global_without_node(state, service) {
        return None;
    }

    let count = state.tasks_of_service(service.id).filter(|task| is_live(task)).count();
    if count == 0 {
        return None;
    }
    Some(format!("no node satisfies the new placement, so all tasks stop, {count} in total"))
}

fn kept_tasks<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let tasks = state
        .tasks_of_service(service.id)
        .filter(|task| task.node_id.is_some() && is_live(task) && is_up_to_date(state, task));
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

struct PlacementPreview<'a> {
    records: VolumeRecords<'a>,
    templates: Templates,
    loads: Loads,
    placements_left: usize,
    unplaceable: BTreeMap<ServiceId, LastingObstacle>,
}

impl PlacementPreview<'_> {
    /// Places each slot as its data allows. A volume without a record counts as new.
    fn place_slots(
        &mut self,
        state: &State,
        service: &Service,
        kept: &[&Task],
    ) -> Option<PlacementFailure> {
        let Self { templates, loads, records, placements_left, unplaceable } = self;
        let spec = service.current.template;
        let request = PlacementRequest::of(state, service.id, templates.get(spec)?);
        let request = adapt_to_preview(request, state, kept);

        let live = BTreeSet::from_iter(
            state.tasks_of_service(service.id).filter(|task| is_live(task)).map(|task| task.slot),
        );
        let kept = BTreeSet::from_iter(kept.iter().map(|task| task.slot));
        let slots =
            live.difference(&kept).copied().chain((1..).filter(|slot| !live.contains(slot)));

        let mut failure = None;
        // Each claim of each slot may add a record.
        let cost = DATA_PLACEMENT_COST.max(group_claims(state, service).count());
        let missing = concurrent_tasks(service)? - kept.len();
        for slot in slots.take(missing.min(*placements_left / cost)) {
            *placements_left -= cost;
            let mut task = Task::new(TaskId::from_random([0; 16]), spec, service.updated_at);
            task.service_id = Some(service.id);
            task.slot = slot;
            task.job_iteration = service.job.map(|job| job.job_iteration);
            for name in slot_data(state, spec, slot) {
                records.edit(&name);
            }

            let binding = records.binding(&task, templates);
            let home = if matches!(binding, Binding::Node { .. }) { binding.home() } else { None };
            let may_claim = !matches!(binding, Binding::Blocked(_));
            match choose_node(records, binding.clone(), None, &request, loads, &BTreeSet::new()) {
                Ok((node, generic)) => {
                    records.record_placement(&task, node, service.updated_at);
                    task.node_id = Some(node);
                    task.desired_state = TaskState::Running;
                    task.generic_resources = generic.into();
                    task.status.state = TaskState::Assigned;
                    loads.replace(None, Some(&task), templates);
                    request.sidecars.add_loads(&task, loads, templates);
                }
                Err(_) if may_claim && node_to_claim(state, &request, home, loads).is_some() => {}
                Err(reason) => {
                    if let Some(obstacle) =
                        find_lasting_obstacle(state, &request, templates, loads, &binding)
                    {
                        unplaceable.insert(service.id, obstacle);
                    }
                    let reason = reason.text;
                    failure
                        .get_or_insert(PlacementFailure { service: service.id, tasks: 0, reason })
                        .tasks += 1
                }
            }
        }

        failure
    }

    fn place_service(
        &mut self,
        state: &State,
        service: &Service,
        kept: &[&Task],
    ) -> Option<PlacementFailure> {
        let Self { templates, loads, placements_left, unplaceable, .. } = self;
        let request =
            PlacementRequest::of(state, service.id, templates.get(service.current.template)?);
        let request = adapt_to_preview(request, state, kept);

        let mut task =
            Task::new(TaskId::from_random([0; 16]), service.current.template, service.updated_at);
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

        // A global service may have no task, but the run of a global job then fails.
        let is_global_job = service.current.spec.mode.global_job.is_some();
        if is_global_job && !state.nodes().any(|node| request.template.fits(node)) {
            state.nodes().for_each(|_| failures.record(Filter::Constraint));
            unplaced = 1;
        }

        if unplaced == 0 {
            return None;
        }
        if let Some(obstacle) =
            find_lasting_obstacle(state, &request, templates, loads, &Binding::Unbound)
        {
            unplaceable.insert(service.id, obstacle);
        }
        Some(PlacementFailure {
            service: service.id,
            tasks: unplaced,
            reason: failures.explain_for(service.id, loads),
        })
    }
}

/// Returns `None` if a task without a node only waits for an outage, a move or another task.
fn find_lasting_obstacle(
    state: &State,
    request: &PlacementRequest<'_>,
    templates: &Templates,
    loads: &Loads,
    binding: &Binding,
) -> Option<LastingObstacle> {
    let port_holders = find_global_port_holders(state, request, templates);
    let may_take = |node: &Arc<Node>| {
        let is_port_held =
            port_holders.iter().any(|holder| loads.of_service_on(*holder, node.id()).staying > 0);
        !is_port_held
            && request.fits_when_idle(node)
            && !is_excluded_for_good(state, request.service, node, loads)
    };

    let may_fit = match binding {
        Binding::Blocked(VolumeObstacle::Ambiguous { .. } | VolumeObstacle::Scattered { .. }) => {
            return Some(LastingObstacle::DataOnSeveralNodes);
        }
        // The data of a removed node may return with a restore.
        Binding::Node { node, .. } => state.node(*node).is_none_or(may_take),
        _ => state.nodes().any(may_take),
    };

    if may_fit { None } else { Some(LastingObstacle::NoMatchingNode) }
}

/// Returns the other global services with a host port of the task. They never vacate a node.
fn find_global_port_holders(
    state: &State,
    request: &PlacementRequest<'_>,
    templates: &Templates,
) -> Vec<ServiceId> {
    let needed = &request.template.host_ports;
    if needed.is_empty() {
        return Vec::new();
    }

    let mut holders = Vec::new();
    for other in state.services() {
        let spec = &other.current.spec;
        // A sidecar moves with its primary.
        if other.id == request.service || spec.mode.global.is_none() || is_sidecar(&spec.labels) {
            continue;
        }

        let Some(template) = templates.get(other.current.template) else { continue };
        if template.host_ports.iter().any(|port| needed.contains(port)) {
            holders.push(other.id);
        }
    }
    holders
}

/// Returns the node of each missing task of a global service or a sidecar. The new tasks of a
/// primary include their sidecars.
fn unserved_nodes<'a>(
    state: &'a State,
    service: &Service,
    template: &Template,
    kept: &[&Task],
) -> Vec<&'a Arc<Node>> {
    if is_sidecar(&service.current.spec.labels) {
        let served: BTreeSet<_> = kept.iter().filter_map(|task| task.primary()).collect();
        let primaries = state
            .primary_of(&service.current.spec)
            .into_iter()
            .flat_map(|primary| kept_tasks(state, primary));
        return primaries
            .filter(|task| !served.contains(&task.id))
            .filter_map(|task| state.node(task.node_id?))
            .collect();
    }

    let served: BTreeSet<_> = kept.iter().filter_map(|task| task.node_id).collect();
    state.nodes().filter(|node| !served.contains(&node.id()) && template.fits(node)).collect()
}

//! Places the tasks that their volumes bind, and checks the target of a move.

use super::{
    ASSIGNED, Group, NodeSource, assign, failing_nodes,
    filters::{FilterFailures, PlacementRequest},
    full_disk::is_slot_down,
    image_volumes::find_usable_home,
    keep_pending,
    rank::NodeChoice,
    wait_reason::WaitReason,
};
use crate::{
    accounting::{affinities::Affinities, loads::Loads},
    planning_pass::PlanningPass,
    sidecars::sidecars_of,
    slots::SlotKey,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::{
    binding::Binding, commands::VolumeError, mounts::group_claims, obstacle::VolumeObstacle,
    records::VolumeRecords,
};
use swarm_specs::{
    predicates::{is_desired, is_on_node, is_ready, may_become_ready},
    project_node::find_project_node,
    template::Templates,
};
use swarm_state::{Node, State, Task};
use swarm_types::{
    CauseKind, NodeId, ServiceId, SharedSpec, TaskId, TaskState, causes::Filter, claims::DataClaim,
};

const SEARCHING: &str = "searching the nodes for the volumes of the task";

/// Returns the tasks that no volume binds. The others are placed one by one, because each placement
/// may bind the next task.
pub(super) fn place_bound_tasks(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    mut tasks: Group,
    reasons: &mut BTreeMap<String, usize>,
) -> Group {
    let service = request.service;
    let spec = request.template.spec.id;
    // A slot that has data goes first, so that a new slot does not take its node.
    tasks.sort_by_cached_key(|(_, task)| {
        pass.volumes.binding(task, pass.templates).home().is_none()
    });

    let failing = failing_nodes(pass, service, spec);
    let last_resort = request.last_resort(pass.state);
    let mut unbound = Group::new();
    // Saves a check of all nodes for each further task that does not fit.
    let mut last_failure: Option<((Binding, bool), WaitReason)> = None;
    for (key, task) in tasks {
        let image_home = find_usable_home(pass, key, &task, &failing);
        match settle_binding(pass, request, &task, image_home) {
            Binding::Unbound => unbound.push((key, task)),
            binding if task.node_id.is_some_and(|node| binding.allows(node)) => {
                unbound.push((key, task))
            }
            Binding::Search if task.status.is_searching_volumes() => {}
            Binding::Search => pass.edit(service, key, task.id, |task| {
                SEARCHING.clone_into(&mut task.status.message);
                task.status.set_error(CauseKind::SearchingVolumes, "");
            }),
            binding => {
                let fallback = if is_slot_down(pass, &task) { last_resort.as_ref() } else { None };
                let case = (binding.clone(), fallback.is_some());
                let result = match last_failure.take() {
                    Some((failed, reason)) if failed == case && task.node_id.is_none() => {
                        Err(reason)
                    }
                    _ => request.try_with_fallback(fallback, |request| {
                        choose_node(
                            &pass.volumes,
                            binding.clone(),
                            task.node_id,
                            request,
                            pass.loads,
                            &failing,
                        )
                    }),
                };

                match result {
                    Ok(choice) => {
                        pass.volumes.record_placement(&task, choice.0, pass.now);
                        assign(pass, service, key, task.id, choice, ASSIGNED);
                    }
                    Err(reason) => {
                        keep_pending(pass, service, key, &task, &reason, reasons);
                        last_failure = Some((case, reason));
                    }
                }
            }
        }
    }

    unbound
}

/// Decides whether a task that is not sticky waits for its home. A task that would start at once
/// also waits for a former writer. `image_home` keeps the slot's volume of the image.
fn settle_binding(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    task: &Task,
    image_home: Option<NodeId>,
) -> Binding {
    let binding = match pass.volumes.binding(task, pass.templates) {
        Binding::Home { node, volume }
            if task.node_id.is_none() && will_fit(pass, request, task, node) =>
        {
            Binding::Node { node, volume }
        }
        // The task has its node already, or its home cannot run it.
        Binding::Home { .. } => {
            pass.volumes.avoid_newer_copies(Binding::Unbound, task, pass.templates)
        }
        // The named volume is empty or pruned, because the rows are in the volume of the image.
        Binding::New { excluded, .. }
            if image_home.is_some_and(|node| !excluded.contains(&node))
                && pass.volumes.find_unsettled_copy(task).is_none() =>
        {
            Binding::New { excluded, preferred: image_home }
        }
        binding => binding,
    };

    // The task would leave an empty copy that its predecessor may still fill. Nothing tells a Redis
    // from a web server before that stop, so start-first waits too.
    if let Binding::New { .. } = binding
        && task.node_id.is_none()
        && let Some((node, volume)) = pass.volumes.find_unsettled_copy(task)
        && request.check(node, pass.loads).is_err()
        && will_fit_anywhere(pass, request, task)
    {
        let host = pass.state.hostname(node);
        return Binding::Blocked(VolumeObstacle::Predecessor { volume, host });
    }

    let starts_at_once = task.desired_state > TaskState::Ready;
    if starts_at_once
        && let Some(node) = task.node_id.or(binding.first_choice())
        && pass.state.node(node).is_some_and(|node| is_ready(node))
        && let Some(obstacle) = pass.find_former_writer(task, node)
    {
        return Binding::Blocked(obstacle);
    }

    if let Binding::Node { node, volume } = &binding
        && task.node_id.is_none()
        && awaits_predecessor(pass, request, task, *node)
    {
        let host = pass.state.hostname(*node);
        return Binding::Blocked(VolumeObstacle::Predecessor { volume: volume.clone(), host });
    }

    binding
}

/// Whether the stop of its predecessor can get the task a node. A task that reserves more memory
/// than any node has must report that, because the predecessor keeps running.
fn will_fit_anywhere(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    task: &Task,
) -> bool {
    let state = pass.state;
    state.nodes().any(|node| will_fit(pass, request, task, node.id()))
}

/// Whether the task fits on the node only after the stop of its predecessor, as in each update with
/// `max_replicas_per_node: 1`. The orchestrator stops it, so the operator has nothing to change.
fn awaits_predecessor(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    task: &Task,
    node: NodeId,
) -> bool {
    let has_predecessor = pass
        .tasks(request.service, SlotKey::of(task))
        .iter()
        .any(|other| other.node_id == Some(node) && is_on_node(other));
    if !has_predecessor {
        return false;
    }

    match request.check(node, pass.loads) {
        // The stop changes nothing.
        Ok(_) | Err(Filter::Ready | Filter::DiskFull) => false,
        Err(_) => will_fit(pass, request, task, node),
    }
}

/// Whether the node can run the task once its predecessor and all stopping tasks have ended. A node
/// that has lost its session may return, and a full disk is no reason to leave data behind.
pub(super) fn will_fit(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    task: &Task,
    id: NodeId,
) -> bool {
    let Some(node) = pass.state.node(id) else { return false };
    if !is_ready(node) {
        return may_become_ready(node) && request.template.fits(node);
    }

    let request = request.accepting_full_disk();
    if request.check(id, pass.loads).is_ok() {
        return true;
    }

    let drafted = |stored: &Arc<Task>| {
        pass.tasks(stored.service_id?, SlotKey::of(stored))
            .iter()
            .find(|draft| draft.id == stored.id)
            .cloned()
    };
    let tasks = Vec::from_iter(pass.state.tasks_of_node(id).filter_map(drafted));

    let is_leaving = |other: &&Arc<Task>| {
        !is_desired(other) || (other.service_id, other.slot) == (task.service_id, task.slot)
    };
    let leaving = BTreeSet::from_iter(tasks.iter().filter(is_leaving).map(|other| other.id));
    let with_sidecars = tasks.iter().filter(|other| {
        other.primary().into_iter().chain([other.id]).any(|id| leaving.contains(&id))
    });
    pass.loads.without(with_sidecars.map(|other| &**other), pass.templates, |loads| {
        request.check(id, loads).is_ok()
    })
}

/// Returns the load of the service's pending tasks that will fit on the node of their data, with
/// their sidecars.
pub(super) fn returning_tasks(pass: &mut PlanningPass<'_>, service: ServiceId) -> Vec<Task> {
    let state = pass.state;
    let mut returning = Vec::new();
    let has_data = state
        .service(service)
        .is_some_and(|service| group_claims(state, service).any(DataClaim::has_home));
    if !has_data {
        return returning;
    }

    for (_, task) in pass.unplaced(service).into_iter().filter(|(_, task)| task.node_id.is_none()) {
        if let Some(node) = pass.volumes.binding(&task, pass.templates).home()
            && let Some(template) = pass.template(task.spec)
            && will_fit(pass, &PlacementRequest::of(state, service, template), &task, node)
        {
            let mut load = Task::new(task.id, task.spec, pass.now);
            load.node_id = Some(node);
            load.give_up_slot();
            load.status.state = TaskState::Assigned;
            returning.extend(
                sidecars_of(state, service)
                    .map(|sidecar| load.clone().with(|task| task.spec = sidecar.current.template)),
            );
            returning.push(load);
        }
    }

    returning
}

/// Ignores a task that stays pending.
pub(super) fn record_placement(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    key: SlotKey,
    id: TaskId,
) {
    if let Some(task) = pass
        .tasks(service, key)
        .iter()
        .find(|task| task.id == id && task.status.state == TaskState::Assigned)
        && let Some(node) = task.node_id
    {
        pass.volumes.record_placement(task, node, pass.now);
    }
}

/// Returns the best node that the binding allows, or the reason why the task waits. `preset` is a
/// node that the binding does not allow.
pub(super) fn choose_node(
    records: &VolumeRecords<'_>,
    binding: Binding,
    preset: Option<NodeId>,
    request: &PlacementRequest<'_>,
    loads: &mut Loads,
    failing: &BTreeSet<NodeId>,
) -> Result<NodeChoice, WaitReason> {
    let mut request = request.clone();
    let mut failures = FilterFailures::default();
    if let Binding::Home { node, .. } | Binding::New { preferred: Some(node), .. } = binding
        && preset.is_none()
        && let Ok(generic) = request.check(node, loads)
    {
        return Ok((node, generic));
    }

    match binding {
        Binding::Blocked(obstacle) => return Err(WaitReason::volume(None, obstacle.to_string())),
        // The task runs on the node of its data, or waits.
        Binding::Node { node, volume } => {
            let filter = match preset {
                Some(_) => None,
                None => match request.check(node, loads) {
                    Ok(generic) => return Ok((node, generic)),
                    Err(filter) => Some(filter),
                },
            };
            let text = records.explain_wait(request.template, &volume, node, filter);
            return Err(WaitReason::volume(filter, text));
        }
        Binding::New { excluded, .. } => request.excluded_nodes = excluded,
        Binding::Unbound | Binding::Home { .. } | Binding::Search => {}
    }

    loads.sort();
    let choice =
        NodeSource::new(&request, loads, failing.clone()).next(&request, loads, &mut failures);
    match choice {
        Some(choice) if preset.is_none() => Ok(choice),
        _ => Err(failures.wait_reason(request.service, loads)),
    }
}

/// Checks whether a node fits all tasks of a move together.
pub(crate) struct TargetCheck<'a> {
    state: &'a State,
    templates: Templates,
    loads: Loads,
}

impl<'a> TargetCheck<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        let templates = Templates::of(state);
        let mut loads = Loads::default();
        loads.affinities = Affinities::of(state);
        state.nodes().for_each(|node| loads.set_node(node.id(), Some(node.clone())));
        state.tasks().for_each(|task| loads.replace(None, Some(task), &templates));

        Self { state, templates, loads }
    }

    /// Checks the tasks with the id of this template against it, in place of the stored one.
    pub(crate) fn replace_template(&mut self, template: SharedSpec) {
        self.templates.insert(self.state, &Arc::new(template));
    }

    /// The node with the fewest tasks comes first.
    pub(crate) fn nodes_by_load(&self) -> Vec<&'a Node> {
        let mut nodes: Vec<&Node> = self.state.nodes().map(|node| &**node).collect();
        nodes.sort_by_key(|node| self.loads.node(node.id()).map(|load| load.staying));
        nodes
    }

    /// The tasks that fit stay in the load of that node.
    pub(crate) fn check(&mut self, tasks: &[Task], node: &Node) -> Result<(), VolumeError> {
        // A task may need another one first, for an affinity.
        let unplaced: Vec<_> =
            tasks.iter().filter(|task| self.place(task, node).is_err()).collect();
        unplaced.into_iter().try_for_each(|task| self.place(task, node))
    }

    fn place(&mut self, task: &Task, node: &Node) -> Result<(), VolumeError> {
        let Some(service) = task.service_id else { return Ok(()) };
        let Some(template) = self.templates.get(task.spec) else { return Ok(()) };

        let project_node =
            self.state.service(service).and_then(|own| find_project_node(self.state, own));
        let is_tied_elsewhere = project_node.is_some_and(|tied| tied != node.id());

        let request = PlacementRequest::of(self.state, service, template);
        let generic = request.check(node.id(), &self.loads).map_err(|filter| {
            let node = node.api.description.hostname.clone();
            let service = template.spec.service_name.clone();
            match filter {
                Filter::Constraint if is_tied_elsewhere => VolumeError::Tied { node, service },
                Filter::Constraint => VolumeError::Constrained { node, service },
                // A lost host keeps its address, so that a restore waits for the host that gets it.
                Filter::HostAddress => VolumeError::Unfit {
                    node,
                    service,
                    reason: "missing address of a port; give a node that address, deploy the \
                             service with another one, or restore the data without it after \
                             `swarm node rm` of a lost host that has it",
                },
                _ => VolumeError::Unfit { node, service, reason: filter.describe() },
            }
        })?;

        let mut placed = task.clone();
        placed.node_id = Some(node.id());
        placed.generic_resources = generic.into();
        placed.status.state = TaskState::Assigned;
        self.loads.replace(None, Some(&placed), &self.templates);
        request.sidecars.add_loads(&placed, &mut self.loads, &self.templates);
        Ok(())
    }
}

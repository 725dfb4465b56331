//! Assigns pending tasks to nodes.
//!
//! `filters` decides which nodes can run a task. `rank` and `spread` choose the best of them. A
//! task gets a node only after the allocator has secured its addresses.

pub(crate) mod affinity;
pub(crate) mod claims;
pub(crate) mod drain_preview;
pub(crate) mod filters;
mod full_disk;
pub(crate) mod image_volumes;
pub(crate) mod placement_preview;
mod rank;
mod shortage;
mod sidecars;
mod spread;
pub(crate) mod standalone;
pub(crate) mod swaps;
pub(crate) mod volumes;
pub(crate) mod wait_reason;

pub use drain_preview::{DrainOutcome, preview_drain, preview_reboot};
pub use filters::runs_on;
pub use placement_preview::{
    LastingObstacle, PlacementForecast, is_global_without_node, preview_placement,
};
pub use standalone::{PlaceContainerError, matching_nodes, place_container};

use crate::{
    accounting::loads::Loads,
    allocator::{endpoints::allocate_endpoint, lost_holders::allocate_before_placement},
    plan::{CHANGES_PER_PASS_MAX, PlacementFailure, Progress},
    planning_pass::PlanningPass,
    sidecars::{attach, is_sidecar_service, sidecars_of},
    slots::SlotKey,
};
use filters::{FilterFailures, PlacementRequest};
use full_disk::is_slot_down;
use rank::{NodeChoice, NodeQueue};
use spread::SpreadTree;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use swarm_data::volumes::{
    anonymous::has_slot_volumes, missing_data::may_await_restore, mounts::slot_data,
    unclaimed_writes::has_unclaimed_writes,
};
use swarm_specs::{defaults::FAILURE_WINDOW, predicates::is_on_node, template::Template};
use swarm_state::Task;
use swarm_types::{
    NodeId, NodeState, ServiceId, SpecId, TaskId, TaskState, TaskStatus, causes::Filter,
};
use wait_reason::WaitReason;

const WAITING: &str = "pending task scheduling";
const ASSIGNED: &str = "scheduler assigned task to node";
const CONFIRMED: &str = "scheduler confirmed task can run on preassigned node";
/// A node with this many failures within [`FAILURE_WINDOW`] ranks last.
const FAILURES_MAX: usize = 5;
/// A pending task's error is rewritten at most this often, because its node counts may change with
/// every other task.
const REASON_PERIOD: Duration = Duration::from_secs(1);

/// Places the pending tasks of the `marked` services, and also of the `waiting` services if any
/// load changed. A task that cannot be placed gets the reason in its status.
pub(crate) fn schedule(
    pass: &mut PlanningPass<'_>,
    marked: &BTreeSet<ServiceId>,
    waiting: &BTreeSet<ServiceId>,
) -> (Vec<PlacementFailure>, Progress) {
    let mut placement_failures = Vec::new();
    let mut progress = Progress::Complete;
    if marked.is_empty() && !pass.loads.is_changed() {
        return (placement_failures, progress);
    }

    let mut returning = BTreeSet::from_iter(
        marked.union(waiting).copied().filter(|id| !volumes::returning_tasks(pass, *id).is_empty()),
    );
    // A sidecar and a task with data have no choice of nodes, so they get the resources that their
    // predecessors have freed.
    let order = |id| {
        (
            !is_sidecar_service(pass.state, id),
            !returning.contains(&id),
            affinity::placement_order(id, pass.loads),
        )
    };
    let services: BTreeSet<_> = marked.union(waiting).map(|id| (order(*id), *id)).collect();

    let mut reserved = Vec::new();
    for &((is_no_sidecar, is_not_returning, _), service) in &services {
        // From here on the services can choose their nodes. The room of the tasks that still wait
        // for the node of their data is reserved against them.
        if is_no_sidecar && is_not_returning && !returning.is_empty() {
            reserved = std::mem::take(&mut returning)
                .into_iter()
                .flat_map(|id| volumes::returning_tasks(pass, id))
                .collect();
            reserved.iter().for_each(|task| pass.loads.replace(None, Some(task), pass.templates));
        }

        if !marked.contains(&service) && !pass.loads.is_changed() {
            continue;
        }
        let endpoint_result = allocate_endpoint(pass, service);
        for (spec, tasks) in unplaced(pass, service, &mut progress) {
            let Some(template) = pass.template(spec).cloned() else { continue };
            let tasks = with_addresses(
                pass,
                service,
                &template,
                &endpoint_result,
                tasks,
                &mut placement_failures,
            );
            place_tasks(pass, service, &template, tasks, &mut placement_failures);
        }
    }
    reserved.iter().for_each(|task| pass.loads.replace(Some(task), None, pass.templates));

    for (_, service) in services {
        if marked.contains(&service) || pass.loads.is_changed() {
            shortage::record_shortages(pass, service, &mut progress);
        }
    }

    (placement_failures, progress)
}

type Group = Vec<(SlotKey, Arc<Task>)>;

/// Groups the service's unplaced tasks by template, so that identical tasks are placed together.
fn unplaced(
    pass: &PlanningPass<'_>,
    service: ServiceId,
    progress: &mut Progress,
) -> BTreeMap<SpecId, Group> {
    let mut groups: BTreeMap<SpecId, Group> = BTreeMap::new();
    let full = pass.change_count() >= CHANGES_PER_PASS_MAX;
    for (key, task) in pass.unplaced(service) {
        // Placing a task that this pass created adds no change.
        if full && pass.state.task(task.id).is_some() {
            *progress = Progress::Partial;
        } else {
            groups.entry(task.spec).or_default().push((key, task));
        }
    }

    groups
}

/// Allocates addresses and returns the tasks that are sure of all theirs. The others stay pending.
fn with_addresses(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    template: &Template,
    endpoint_result: &Result<(), String>,
    tasks: Group,
    placement_failures: &mut Vec<PlacementFailure>,
) -> Group {
    let mut ready = Group::new();
    let mut reasons = BTreeMap::new();
    for (key, task) in tasks {
        if let Some(reason) = pass.held_successors.get(&task.id).cloned() {
            let reason = WaitReason::no_node(Vec::new(), reason);
            keep_pending(pass, service, key, &task, &reason, &mut reasons);
            continue;
        }

        let attachments = endpoint_result
            .clone()
            .and_then(|()| allocate_before_placement(pass, (service, key), &template.spec, &task));
        match attachments {
            Ok(attachments) if task.attachments == attachments => ready.push((key, task)),
            Ok(attachments) => {
                let id = task.id;
                drop(task); // An unshared task is edited in place.
                pass.edit(service, key, id, |task| task.attachments = attachments.into());
                if let Some(edited) = pass.tasks(service, key).iter().find(|t| t.id == id) {
                    ready.push((key, Arc::clone(edited)));
                }
            }
            Err(error) => {
                keep_pending(pass, service, key, &task, &WaitReason::network(error), &mut reasons);
            }
        }
    }

    placement_failures.extend(reasons.into_iter().map(|(reason, tasks)| PlacementFailure {
        service,
        tasks,
        reason,
    }));
    ready
}

fn place_tasks(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    template: &Template,
    mut tasks: Group,
    placement_failures: &mut Vec<PlacementFailure>,
) {
    let request = PlacementRequest::of(pass.state, service, template);
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    image_volumes::inherit_homes(pass, service, &mut tasks);

    let has_volumes = !slot_data(pass.state, template.spec.id, 1).is_empty()
        || pass.state.service(service).is_some_and(|stored| has_slot_volumes(pass.state, stored))
        || may_await_restore(pass.state, template.spec.id)
        || has_unclaimed_writes(pass.state, template.spec.id);
    let tasks = if has_volumes {
        volumes::place_bound_tasks(pass, &request, tasks, &mut reasons)
    } else {
        tasks
    };
    let to_record: Vec<_> = if has_volumes {
        tasks.iter().map(|(key, task)| (*key, task.id)).collect()
    } else {
        Vec::new()
    };

    let (preset, mut free): (Group, Group) =
        tasks.into_iter().partition(|(_, task)| task.node_id.is_some());
    // A task that an update stops frees its node for its own successor, not for a slot that waited
    // before.
    free.sort_by_key(|(_, task)| !task.is_part_of_update());

    for (key, task) in preset {
        let Some(node) = task.node_id else { continue };
        let verdict = match request.check(node, pass.loads) {
            Err(Filter::DiskFull) if is_slot_down(pass, &task) => {
                request.accepting_full_disk().check(node, pass.loads)
            }
            verdict => verdict,
        };

        match verdict {
            Ok(generic) => assign(pass, service, key, task.id, (node, generic), CONFIRMED),
            Err(filter) => {
                let mut filter_failures = FilterFailures::default();
                filter_failures.record(filter);
                let reason = filter_failures.wait_reason(service, pass.loads);
                keep_pending(pass, service, key, &task, &reason, &mut reasons);
            }
        }
    }

    let mut free =
        VecDeque::from(image_volumes::place_at_homes(pass, &request, free, &mut reasons));
    if !free.is_empty() {
        // A low rank does not suffice, because a spread preference ranks only the nodes of one
        // group.
        let unfit = nodes_of_wrong_architecture(pass, service, template.spec.id);
        if !unfit.is_empty() {
            let mut narrowed = request.clone();
            narrowed.excluded_nodes = unfit;
            assign_best_nodes(pass, &narrowed, &mut free);
        }

        let reason = assign_best_nodes(pass, &request, &mut free).wait_reason(service, pass.loads);
        if !free.is_empty()
            && let Some(last_resort) = request.last_resort(pass.state)
        {
            free = assign_down_slots(pass, &last_resort, free, &mut reasons);
        }

        for (key, task) in free {
            keep_pending(pass, service, key, &task, &reason, &mut reasons);
        }
    }

    for (key, task) in to_record {
        volumes::record_placement(pass, service, key, task);
    }
    placement_failures.extend(reasons.into_iter().map(|(reason, tasks)| PlacementFailure {
        service,
        tasks,
        reason,
    }));
}

/// Places the tasks that may take the last resort, and returns the others.
fn assign_down_slots(
    pass: &mut PlanningPass<'_>,
    last_resort: &PlacementRequest<'_>,
    tasks: VecDeque<(SlotKey, Arc<Task>)>,
    reasons: &mut BTreeMap<String, usize>,
) -> VecDeque<(SlotKey, Arc<Task>)> {
    let service = last_resort.service;
    let (mut down, others) = tasks.into_iter().partition(|(_, task)| is_slot_down(pass, task));

    let reason = assign_best_nodes(pass, last_resort, &mut down).wait_reason(service, pass.loads);
    for (key, task) in down {
        keep_pending(pass, service, key, &task, &reason, reasons);
    }
    others
}

/// Leaves the tasks for which no node remains, and returns the reasons.
fn assign_best_nodes(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    tasks: &mut VecDeque<(SlotKey, Arc<Task>)>,
) -> FilterFailures {
    let failing = failing_nodes(pass, request.service, request.template.spec.id);
    let mut filter_failures = FilterFailures::default();
    pass.loads.sort();
    let mut nodes = NodeSource::new(request, pass.loads, failing);

    while let Some((key, id)) = tasks.front().map(|(key, task)| (*key, task.id)) {
        let Some(choice) = nodes.next(request, pass.loads, &mut filter_failures) else { break };
        tasks.pop_front(); // An unshared task is edited in place.
        assign(pass, request.service, key, id, choice, ASSIGNED);
    }

    filter_failures
}

/// Yields the nodes for a group of tasks, best first.
enum NodeSource {
    /// Yields each of `nodes` once, and then turns into the ranking.
    Preferred {
        nodes: BTreeSet<NodeId>,
        failing: BTreeSet<NodeId>,
    },
    Queue(NodeQueue),
    Tree(SpreadTree),
}

impl NodeSource {
    fn new(request: &PlacementRequest<'_>, loads: &Loads, failing: BTreeSet<NodeId>) -> Self {
        let mut nodes = affinity::nodes_of_lone_followers(request.service, loads);
        nodes.retain(|node| !failing.contains(node));
        Self::Preferred { nodes, failing }
    }

    fn ranked(request: &PlacementRequest<'_>, loads: &Loads, failing: BTreeSet<NodeId>) -> Self {
        if request.template.spread.is_empty() {
            Self::Queue(NodeQueue::new(request, loads, failing))
        } else {
            Self::Tree(SpreadTree::new(request, loads, &failing))
        }
    }

    fn next(
        &mut self,
        request: &PlacementRequest<'_>,
        loads: &Loads,
        filter_failures: &mut FilterFailures,
    ) -> Option<NodeChoice> {
        match self {
            Self::Preferred { nodes, failing } => {
                while let Some(node) = nodes.pop_first() {
                    if let Ok(generic) = request.check(node, loads) {
                        return Some((node, generic));
                    }
                }

                *self = Self::ranked(request, loads, std::mem::take(failing));
                self.next(request, loads, filter_failures)
            }
            Self::Queue(queue) => queue.next(request, loads, filter_failures),
            Self::Tree(tree) => tree.next(request, loads, filter_failures),
        }
    }
}

/// Returns the nodes on which tasks of this template have recently failed too often, or would fail
/// for their architecture.
fn failing_nodes(pass: &PlanningPass<'_>, service: ServiceId, spec: SpecId) -> BTreeSet<NodeId> {
    let mut failures: BTreeMap<NodeId, usize> = BTreeMap::new();
    for key in pass.failing(service) {
        let tasks = pass.tasks(service, key);
        let Some(newest) = tasks.last().filter(|t| t.spec == spec) else { continue };
        for failure in newest.failures.iter().filter(|f| pass.now.since(f.at) < FAILURE_WINDOW) {
            *failures.entry(failure.node).or_default() += 1;
        }
    }

    let failing =
        failures.into_iter().filter(|(_, count)| *count >= FAILURES_MAX).map(|(node, _)| node);
    failing.chain(nodes_of_wrong_architecture(pass, service, spec)).collect()
}

/// Returns the nodes for whose architecture an agent has recently found no build. They remain the
/// last choice, because a build can appear without a change of the state.
fn nodes_of_wrong_architecture(
    pass: &PlanningPass<'_>,
    service: ServiceId,
    spec: SpecId,
) -> BTreeSet<NodeId> {
    let mut architectures = BTreeSet::new();
    for key in pass.failing(service) {
        let tasks = pass.tasks(service, key);
        let rejected = tasks.iter().filter(|t| {
            t.spec == spec
                && t.status.has_wrong_architecture()
                && pass.now.since(t.updated_at) < FAILURE_WINDOW
        });
        let nodes = rejected.filter_map(|task| pass.state.node(task.node_id?));
        architectures.extend(nodes.map(|node| &node.api.description.platform.architecture));
    }

    let nodes_of = |name| {
        pass.state
            .nodes()
            .filter(move |node| String::eq(&node.api.description.platform.architecture, name))
    };
    architectures.into_iter().flat_map(nodes_of).map(|node| node.id()).collect()
}

fn assign(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    key: SlotKey,
    task: TaskId,
    (node, generic): NodeChoice,
    message: &str,
) {
    let now = pass.now;
    pass.edit(service, key, task, |task| {
        task.node_id = Some(node);
        task.generic_resources = generic.into();
        task.status = TaskStatus {
            state: TaskState::Assigned,
            timestamp: now,
            message: message.to_owned(),
            ..TaskStatus::default()
        };
    });

    place_sidecars(pass, service, key, task);
}

/// Creates and assigns the sidecars of a task that has just got its node, before another task takes
/// their resources.
fn place_sidecars(pass: &mut PlanningPass<'_>, service: ServiceId, key: SlotKey, id: TaskId) {
    for sidecar in sidecars_of(pass.state, service) {
        let primary = pass.tasks(service, key).iter().find(|task| task.id == id).cloned();
        let template =
            pass.service(sidecar.id).and_then(|sidecar| pass.template(sidecar.current.template));
        let (Some(primary), Some(template)) = (primary, template) else { continue };

        let mut task =
            Task::new(TaskId::from_random(pass.ids.random()), template.spec.id, pass.now);
        task.service_id = Some(sidecar.id);
        task.status.state = TaskState::Pending;
        // If both services change at once, these may be the only new tasks that the sidecar's
        // update can judge.
        if pass.service(sidecar.id).is_some_and(|sidecar| sidecar.rollout.is_some()) {
            task.join_update();
        }
        attach(&mut task, &primary);

        pass.create(sidecar.id, SlotKey::Primary(id), task.clone());
        place_tasks(
            pass,
            sidecar.id,
            template,
            vec![(SlotKey::Primary(id), Arc::new(task))],
            &mut Vec::new(),
        );
    }
}

fn keep_pending(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    key: SlotKey,
    task: &Task,
    reason: &WaitReason,
    reasons: &mut BTreeMap<String, usize>,
) {
    *reasons.entry(reason.text.clone()).or_default() += 1;
    let is_recorded =
        task.status.err == reason.text && task.status.cause_kind() == Some(&reason.kind);
    if is_recorded && task.status.state == TaskState::Pending {
        return;
    }

    let now = pass.now;
    let next = task.status.timestamp.after(REASON_PERIOD);
    if now < next && !task.status.err.is_empty() {
        pass.dirty_set.mark_at(next, service, Some(key));
        return;
    }

    let is_awaited = task.is_part_of_update() && !is_new_in_idle_slot(pass, service, key, task);
    pass.edit(service, key, task.id, |task| {
        if !is_awaited {
            task.leave_update();
        }
        task.status.state = TaskState::Pending;
        task.status.timestamp = now;
        WAITING.clone_into(&mut task.status.message);
        task.status.set_error(reason.kind.clone(), &reason.text);
    });
}

/// Whether this pass created the task, in a slot that has no task on a live node. An update does
/// not wait for a node for such a task, because the update did not take the slot down.
fn is_new_in_idle_slot(
    pass: &PlanningPass<'_>,
    service: ServiceId,
    key: SlotKey,
    task: &Task,
) -> bool {
    let is_on_live_node = |task: &Task| {
        is_on_node(task)
            && pass.node(task.node_id).is_some_and(|n| n.api.status.state != NodeState::Down)
    };
    pass.state.task(task.id).is_none()
        && !pass.tasks(service, key).iter().any(|other| is_on_live_node(other))
}

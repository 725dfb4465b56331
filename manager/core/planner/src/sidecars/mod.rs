//! Relates the tasks of sidecars to those of their primaries during a pass.
//!
//! Each task of the primary is one slot of the sidecar, as each node is one slot of a global
//! service. Restarts, updates and rollbacks of a sidecar therefore need no rules of their own. The
//! agent orders the containers of a group.
//!
//! Invariant: the batch that assigns, starts, stops or deletes a task does the same for its
//! sidecars, unless the pass is full.

pub(crate) mod serving;
pub(crate) mod specs;

pub use specs::{SidecarError, check_sidecar_pairs, check_sidecar_spec, complete_sidecar};

use crate::{
    dirty_set::{DirtySet, DirtySlots},
    planning_pass::PlanningPass,
    slots::SlotKey,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_data::volumes::mounts::group_claims;
use swarm_specs::predicates::{is_desired, is_on_node};
use swarm_state::{Event, Object, Service, State, Task};
use swarm_types::{ServiceId, TaskId, Timestamp, claims::DataClaim, sidecar::is_sidecar};

/// Within this time a sidecar that fits in the place of its predecessor has begun to take it.
const MOVE_DELAY: Duration = Duration::from_secs(5);

pub(crate) fn sidecars_of(
    state: &State,
    service: ServiceId,
) -> impl Iterator<Item = &Arc<Service>> {
    state.service(service).into_iter().flat_map(|service| state.sidecars_of(&service.current.spec))
}

pub(crate) fn is_sidecar_service(state: &State, service: ServiceId) -> bool {
    state.service(service).is_some_and(|service| is_sidecar(&service.current.spec.labels))
}

/// Returns the tasks of all sidecars beside a task.
pub(crate) fn sidecar_tasks(pass: &PlanningPass<'_>, primary: &Task) -> Vec<Arc<Task>> {
    let sidecars =
        primary.service_id.into_iter().flat_map(|service| sidecars_of(pass.state, service));
    sidecars
        .flat_map(|sidecar| pass.tasks(sidecar.id, SlotKey::Primary(primary.id)).into_owned())
        .collect()
}

/// Returns a stored task of the sidecar's primary, with the decisions of the pass.
pub(crate) fn primary_task(
    pass: &PlanningPass<'_>,
    sidecar: &Service,
    id: TaskId,
) -> Option<Arc<Task>> {
    let service = pass.state.primary_of(&sidecar.current.spec)?;
    pass.tasks(service.id, SlotKey::of(pass.state.task(id)?))
        .iter()
        .find(|task| task.id == id)
        .cloned()
}

/// Makes a new task the sidecar of `primary`. An update does not wait for the sidecar of a task in
/// its restart delay.
pub(crate) fn attach(task: &mut Task, primary: &Task) {
    task.primary = Some(Box::new(primary.id));
    task.slot = primary.slot;
    task.node_id = primary.node_id;
    task.desired_state = task.desired_state.min(primary.desired_state);
    if primary.has_restart_delay() {
        task.leave_update();
    }
}

/// Returns the slots whose task must leave its node because a sidecar does not fit there, each with
/// the earliest time for that. A group with local data stays.
pub(crate) fn outgrown_slots(
    pass: &PlanningPass<'_>,
    primary: &Service,
) -> BTreeMap<SlotKey, Timestamp> {
    let sidecars = || pass.state.sidecars_of(&primary.current.spec);
    if sidecars().next().is_none() || group_claims(pass.state, primary).any(DataClaim::has_home) {
        return BTreeMap::new();
    }

    let views = sidecars().filter_map(|sidecar| pass.views.get(&sidecar.id));
    let waiting = views.flat_map(|view| view.unplaced().iter().map(|key| view.tasks(*key)));
    let outgrown = |tasks: &[Arc<Task>]| {
        let primary = pass.state.task(tasks.last()?.primary()?)?;
        let frees_resources = tasks.iter().any(|task| is_on_node(task) && !is_desired(task));
        let due = tasks.iter().map(|task| task.updated_at).max()?.after(MOVE_DELAY);
        if frees_resources { None } else { Some((SlotKey::of(primary), due)) }
    };
    waiting.filter_map(outgrown).collect()
}

/// Marks the primary or the sidecars of a changed task or service.
pub(crate) fn mark_groups(dirty_set: &mut DirtySet, state: &State, event: &Event) {
    let objects = || event.old.iter().chain(&event.new);
    if let Some(task) = objects().find_map(Object::as_task) {
        mark_group_of_task(dirty_set, state, task);
    }

    for spec in objects().filter_map(Object::as_service).map(|service| &service.current.spec) {
        state
            .sidecars_of(spec)
            .chain(state.primary_of(spec))
            .for_each(|member| dirty_set.mark_all_slots(member.id));
    }
}

fn mark_group_of_task(dirty_set: &mut DirtySet, state: &State, task: &Task) {
    for sidecar in task.service_id.into_iter().flat_map(|service| sidecars_of(state, service)) {
        dirty_set.mark_slot(sidecar.id, SlotKey::Primary(task.id));
    }
    if let Some(primary) = task.primary().and_then(|id| state.task(id))
        && let Some(service) = primary.service_id
    {
        dirty_set.mark_slot(service, SlotKey::of(primary));
    }
}

/// Yields each dirty service of a pass once. The sidecars come last, because they follow the
/// decisions about their primaries.
#[derive(Default)]
pub(crate) struct ServiceQueue {
    last: Option<ServiceId>,
    sidecars: BTreeSet<ServiceId>,
    has_only_sidecars: bool,
}

impl ServiceQueue {
    pub(crate) fn next(&mut self, pass: &mut PlanningPass<'_>) -> Option<(ServiceId, DirtySlots)> {
        let state = pass.state;
        while !self.has_only_sidecars
            && let Some((id, dirty)) = pass.dirty_set.take_service_after(self.last)
        {
            self.last = Some(id);
            if !is_sidecar_service(state, id) {
                self.sidecars.extend(sidecars_of(state, id).map(|sidecar| sidecar.id));
                return Some((id, dirty));
            }

            self.sidecars.insert(id);
            pass.dirty_set.requeue_slots(id, dirty);
        }
        self.has_only_sidecars = true;

        let id = self.sidecars.pop_first()?;
        let mut dirty = pass.dirty_set.take_service(id);
        if let Some(primary) =
            state.service(id).and_then(|sidecar| state.primary_of(&sidecar.current.spec))
            && let Some(view) = pass.views.get(&primary.id)
        {
            dirty.slots.extend(
                pass.edited_slots(primary.id)
                    .flat_map(|key| view.tasks(key))
                    .map(|task| SlotKey::Primary(task.id)),
            );
        }

        Some((id, dirty))
    }
}

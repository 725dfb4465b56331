//! Moves tasks off drained nodes.
//!
//! A service with an update policy moves with the parallelism and order of that policy. For any other service all successors start at
//! once, and each old task stops when its successor runs. A task that is the only writer of its storage stops first instead.

use super::{
    restart::{inherited_history, restart, should_restart, stopping_predecessor},
    service_pass::ServicePass,
    update_settings::UpdateSettings,
};
use crate::{
    defaults::PROGRESS_DEADLINE,
    predicates::{is_desired, is_draining, is_live, is_unschedulable},
    service_status::replicas,
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Predecessor, Service, State, Task};
use swarm_types::{Mount, MountType, TaskState, Timestamp};

/// Returns the slots with tasks on drained nodes. They are reconciled together, because each finished move allows the next one.
pub(crate) fn slots_to_move(pass: &ServicePass<'_, '_>) -> BTreeSet<SlotKey> {
    if pass.is_global || pass.is_job {
        return BTreeSet::new(); // Their tasks stop at once, without a handover.
    }
    let planning = &pass.planning;
    let id = pass.id;
    let nodes = planning.drained.iter().filter(|node| planning.loads.of_service_on(id, **node).all > 0);
    let tasks = nodes.flat_map(|node| planning.state.tasks_of_node(*node));
    tasks.filter(|task| task.service_id == Some(id) && is_desired(task)).map(|task| SlotKey::of(task)).collect()
}

/// Advances the move of a live task off its drained node.
pub(crate) fn move_task(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let others: Vec<Arc<Task>> = pass.tasks(key).iter().filter(|t| t.id != task.id && is_desired(t)).cloned().collect();
    if task.status.state != TaskState::Running || !should_restart(pass, task) {
        return restart(pass, key, task); // A handover needs a running task and a successor.
    }
    if !is_draining(task) {
        return start_move(pass, key, task, &others);
    }
    let until = task.drain_deadline.unwrap_or_default().max(pass.planning.leader_since.after(PROGRESS_DEADLINE));
    let successor = others.iter().find(|t| is_live(t) && t.created_at > task.created_at);
    if pass.planning.now < until
        && !successor.is_some_and(|successor| successor.status.state == TaskState::Running || is_unschedulable(successor))
    {
        return pass.recheck_at(until, key);
    }
    if successor.is_some() { pass.stop(key, task.id, true) } else { restart(pass, key, task) }
}

/// Creates the task's successor if the parallelism allows another move.
fn start_move(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task, others: &[Arc<Task>]) {
    let service = pass.service();
    let until = pass.planning.now.after(PROGRESS_DEADLINE);
    if others.iter().any(|t| is_live(t) && t.created_at < task.created_at) {
        return; // The older task moves first.
    }
    if others.iter().any(|t| is_live(t)) {
        // An update has created the successor already.
        return pass.edit(key, task.id, |task| (task.replaced, task.drain_deadline) = (true, Some(until)));
    }
    if service.rollout.is_some() && pass.is_outdated(task) {
        return; // The running update replaces the task, or ends first.
    }
    let UpdateSettings { parallelism, start_first, .. } = drain_settings(pass.planning.state, &service);
    if moving_slot_count(pass) >= parallelism {
        return; // The end of another move triggers the next attempt.
    }
    pass.moving = pass.moving.map(|count| count + 1);
    pass.edit(key, task.id, |task| (task.replaced, task.drain_deadline) = (true, Some(until)));
    let predecessor =
        if start_first { stopping_predecessor(pass, key) } else { Some(Predecessor { task: task.id, until: Timestamp::default() }) };
    let (restarts, failures) = inherited_history(pass, task);
    pass.recheck_at(until, key);
    pass.create(key, |new| {
        new.predecessor = predecessor.map(Box::new);
        new.drain_deadline = Some(until);
        (new.restarts, new.failures) = (restarts.into(), failures.into());
    });
}

pub(super) fn drain_settings(state: &State, service: &Service) -> UpdateSettings {
    let settings = UpdateSettings::of(service);
    if service.current.spec.update_config.is_some() || has_single_writer_storage(state, service) {
        return settings;
    }
    UpdateSettings { parallelism: usize::MAX, start_first: true, ..settings }
}

/// Whether a slot has a writable mount that it shares with no other slot. The mount may be a network file system, on which two tasks of a
/// database would corrupt the data.
pub(crate) fn has_single_writer_storage(state: &State, service: &Service) -> bool {
    let is_storage = |mount: &&Mount| matches!(mount.kind, MountType::Bind | MountType::Volume) && !mount.read_only;
    let specs = service.active_specs().chain(state.sidecars_of(&service.current.spec).map(|sidecar| &sidecar.current));
    let mounts = specs.flat_map(|stored| &stored.spec.task_template.container_spec).flat_map(|container| &container.mounts);
    mounts.filter(is_storage).any(|mount| {
        let driver = mount.volume_options.iter().filter_map(|options| options.driver_config.as_ref());
        let mut locations = driver.flat_map(|driver| driver.options.values()).chain([&mount.source]);
        // A template such as `{{.Task.Slot}}` gives each slot its own location.
        locations.any(|location| location.contains("{{") || replicas(service) == 1 && !location.is_empty())
    })
}

/// Keeps a task whose node is no longer drained, unless its successor already runs.
pub(crate) fn cancel_move(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    if pass.is_outdated(task) {
        return pass.edit(key, task.id, |task| task.drain_deadline = None);
    }
    let tasks = pass.tasks(key);
    let others = || tasks.iter().filter(|t| t.id != task.id && is_desired(t));
    if others().any(|t| t.status.state == TaskState::Running) {
        return pass.stop(key, task.id, true);
    }
    for other in others() {
        pass.stop(key, other.id, true);
    }
    pass.edit(key, task.id, |task| (task.replaced, task.drain_deadline) = (false, None));
}

/// Returns the time until which the slot's move counts against the parallelism, or `None` if it does not count.
pub(crate) fn move_deadline(tasks: &[Arc<Task>], now: Timestamp) -> Option<Timestamp> {
    if tasks.iter().any(|t| is_live(t) && is_unschedulable(t)) {
        return None; // An unschedulable task must not block other slots.
    }
    let is_moving = |t: &&Arc<Task>| is_draining(t) || is_live(t) && t.status.state < TaskState::Running;
    tasks.iter().filter(is_moving).filter_map(|t| t.drain_deadline).filter(|until| now < *until).max()
}

/// Counts the slots with an unfinished move or an unfinished replacement by the running update.
fn moving_slot_count(pass: &mut ServicePass<'_, '_>) -> usize {
    if let Some(count) = pass.moving {
        return count;
    }
    let now = pass.planning.now;
    let is_updating = pass.service().rollout.is_some();
    let mut count = 0;
    for key in pass.all_slots() {
        let tasks = pass.tasks(key);
        let updated = tasks.iter().filter(|t| is_updating && t.by_update && is_live(t) && t.status.state < TaskState::Running);
        let updated = updated.map(|t| t.created_at.after(PROGRESS_DEADLINE)).filter(|until| now < *until).max();
        if let Some(until) = move_deadline(&tasks, now).or(updated) {
            pass.planning.dirty_set.mark_at(until, pass.id, None);
            count += 1;
        }
    }
    pass.moving = Some(count);
    count
}

//! Ends the absence of a task: it returns with its node, or its stop becomes final.
//!
//! For example, n1 is cut off for 12 seconds, and has the sticky volume of `db.1`. The task becomes
//! *absent*: it counts as stopped, and gets a successor, which stays pending and says why. Its
//! stored desired state stays `running`, so its agent never learns of a stop. When n1 returns, the
//! successor is deleted, and `db.1` serves again from the same container.
//!
//! Invariants:
//! - The batch that gives a successor a node makes the stop final, so a slot has one writer.
//! - A pending successor awaits the absent task, so it never starts beside that task.
//! - A task whose data has another home does not return.

use super::{
    deferred_stop::{self, defer_if_node_is_down},
    predecessor::{running_predecessor, stopping_predecessor},
    settings::UpdateSettings,
    step,
    stop_cause::StopCause,
};
use crate::{
    orchestrator::service_pass::ServicePass, planning_pass::PlanningPass,
    sidecars::is_sidecar_service, slots::SlotKey,
};
use std::collections::BTreeSet;
use swarm_data::volumes::mounts::{lasting_slot, slot_data};
use swarm_specs::{
    defaults::REPORT_GRACE,
    predicates::{is_live, is_on_node, is_stop_final, is_unplaced},
    service_status::job_size,
};
use swarm_state::{CopyState, Task};
use swarm_types::{Availability, NodeId, ServiceId, TaskState, UpdateState, claims::is_bind_path};

/// Runs before the other steps of a pass, so that none of them takes a task that has returned for
/// a stopped one. `services` have absent tasks.
pub(crate) fn end_absences(planning: &mut PlanningPass<'_>, services: &BTreeSet<ServiceId>) {
    let state = planning.state;
    let views = planning.views;

    // The sidecars follow the decisions about their primaries.
    let mut services = Vec::from_iter(services.iter().filter_map(|id| state.service(*id)));
    services.sort_by_key(|service| is_sidecar_service(state, service.id));

    for service in services {
        let Some(view) = views.get(&service.id) else { continue };
        let spec = &service.current.spec;
        let mut group = state.primary_of(spec).into_iter().chain([service]);
        let has_changed = group.any(|member| planning.dirty_set.is_marked(member.id));

        let mut pass = ServicePass::new(planning, service.id, spec.mode.is_global());
        for &key in view.absences() {
            pass.planning.add_absence(service.id, key);
            if !has_changed {
                continue;
            }

            if !pass.is_full() {
                advance_slot(&mut pass, key);
            }
            if pass.is_full() || pass.planning.is_edited(service.id, key) {
                pass.planning.dirty_set.mark_slot(service.id, key);
            }
        }
    }
}

/// Runs after the scheduler, and stops the absent tasks whose successors it has assigned. The other
/// successors await their absent tasks.
pub(crate) fn stop_replaced_tasks(planning: &mut PlanningPass<'_>) {
    for (service, key) in std::mem::take(&mut planning.absent_replicas) {
        await_absent_task(planning, service, key);
        if !planning.is_edited(service, key) {
            continue;
        }

        let mut pass = ServicePass::new(planning, service, false);
        for task in pass.tasks(key).iter() {
            if task.is_absent() && is_superseded(&pass, key, task) {
                defer_if_node_is_down(&mut pass, key, task);
                pass.stop(key, task.id, StopCause::Superseded);
                deferred_stop::advance_slot(&mut pass, key);
            }
        }
    }
}

/// The stored desired state of an absent task stays `running`. It forms a handover with its
/// successor, so that the slot never has two tasks with the permission to run.
fn await_absent_task(planning: &mut PlanningPass<'_>, service: ServiceId, key: SlotKey) {
    let tasks = planning.tasks(service, key);

    for successor in tasks.iter().filter(|task| is_unplaced(task)) {
        // A stored desired state cannot go back. An update has started such a task beside the old
        // one before the absence.
        let stored = planning.state.task(successor.id);
        if stored.is_some_and(|stored| stored.desired_state > TaskState::Ready) {
            continue;
        }

        let absent = tasks
            .iter()
            .rfind(|task| task.is_absent() && task.job_iteration == successor.job_iteration);
        if let Some(absent) = absent
            && successor.handover_source().is_none()
        {
            planning.edit(service, key, successor.id, |task| {
                task.desired_state = TaskState::Ready;
                task.wait_for(Some(running_predecessor(absent)));
            });
        }
    }
}

/// Returns why the task cannot be its slot's again, even if its node returns.
pub(super) fn find_final_cause(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
) -> Option<StopCause> {
    if task.primary().is_some() {
        return match pass.primary(key) {
            Some(primary) if primary.is_absent() || is_live(&primary) => None,
            _ => Some(StopCause::PrimaryStopped),
        };
    }

    let Some(node) = pass.planning.node(task.node_id) else { return Some(StopCause::NodeRemoved) };
    // A node may return and be drained between two passes. Its task then returns first, so that the
    // drain respects the quorum of its service.
    let has_returned = task.is_absent() && pass.is_node_alive(task.node_id);
    let is_drained =
        node.api.spec.availability == Availability::Drain && !pass.planning.reboots.keeps(task);

    if node.causes.has_left {
        Some(StopCause::NodeRemoved)
    } else if is_drained && !has_returned {
        Some(StopCause::Drain)
    } else if is_superseded(pass, key, task) {
        Some(StopCause::Superseded)
    } else if has_outdated_data(pass, task, node.id()) {
        Some(StopCause::DataReplaced)
    } else if has_missed_update(pass, task) {
        Some(StopCause::Outdated)
    } else {
        None
    }
}

fn advance_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    // All decisions come first, so that two tasks that return together do not supersede each other.
    let tasks = pass.tasks(key);
    let absent = tasks.iter().filter(|task| task.is_absent());
    let decisions = Vec::from_iter(absent.map(|task| (task, find_final_cause(pass, key, task))));

    for (task, final_cause) in decisions {
        let has_returned = match pass.primary(key) {
            Some(primary) => !primary.is_absent(),
            None => pass.is_node_alive(task.node_id) || task.status.state.is_terminal(),
        };

        match final_cause {
            Some(cause) => pass.shut_down(key, task.id, cause, false),
            None if has_returned => {
                if try_regain_concurrency(pass, key, task) {
                    reinstate(pass, key, task);
                } else {
                    stop_surplus_task(pass, key, task);
                }
            }
            None => {}
        }
    }
}

/// A job goes on with its next slot if an absent task gets no retry, because the node may be dead.
/// Returns whether the job has room for the task again. A slot that has never had a node yields.
fn try_regain_concurrency(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) -> bool {
    let service = pass.service();
    let Some(job) = &service.current.spec.mode.replicated_job else { return true };
    let is_active = |key: &SlotKey| pass.tasks(*key).iter().any(|task| is_live(task));

    // The run of a schedule keeps the place of an absent task, and so does a pending retry.
    if service.schedule.is_some() || is_active(&key) || task.status.state.is_terminal() {
        return true;
    }

    let (concurrent, _) = job_size(job);
    let active = Vec::from_iter(pass.all_slots().into_iter().filter(is_active));
    if (active.len() as u64) < concurrent {
        return true;
    }

    for other in active.into_iter().rev() {
        if pass.tasks(other).iter().all(|task| is_unplaced(task)) {
            pass.remove_all(other);
            return true;
        }
    }
    false
}

/// The task may have completed during the absence, and a completion after a stop does not count.
fn stop_surplus_task(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let Some(node) = pass.planning.node(task.node_id) else { return };
    let reported_by = node.state_since.max(pass.planning.leader_since).after(REPORT_GRACE);

    if pass.planning.now < reported_by {
        pass.recheck_at(reported_by, key);
    } else {
        pass.shut_down(key, task.id, StopCause::Concurrency, false);
    }
}

/// Whether the slot has a successor on another node, or an older task that still serves.
fn is_superseded(pass: &ServicePass<'_, '_>, key: SlotKey, task: &Task) -> bool {
    pass.tasks(key).iter().any(|other| {
        let is_placed = is_on_node(other) && !is_stop_final(other);
        if other.id == task.id || other.job_iteration != task.job_iteration || !is_placed {
            return false;
        }

        let is_successor = other.created_at > task.created_at && other.node_id != task.node_id;
        is_successor || is_live(other) && pass.is_node_alive(other.node_id)
    })
}

/// Whether the operator has given up a copy that the task mounts, or given its slot another one.
fn has_outdated_data(pass: &ServicePass<'_, '_>, task: &Task, node: NodeId) -> bool {
    let state = pass.planning.state;
    let service = pass.service();

    for name in slot_data(state, task.spec, task.slot) {
        let Some(volume) = state.volumes().named(&name) else { continue };
        // A global task binds the path of its own host, whatever other services do.
        if pass.is_global && is_bind_path(&name) {
            continue;
        }
        if volume.state_on(node) == Some(CopyState::Kept) {
            return true;
        }

        let Some(slot) = lasting_slot(task) else { continue };
        let homes =
            volume.homes().filter(|(_, copy)| copy.has_slot(&service.current.spec.name, slot));
        let homes = Vec::from_iter(homes.map(|(home, _)| home));
        if !homes.is_empty() && !homes.contains(&node) {
            return true;
        }
    }

    false
}

/// The old version must not serve after its update has completed, because a migration may follow.
fn has_missed_update(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let update = pass.service().update.as_ref().map(|update| update.state);
    matches!(update, Some(UpdateState::Completed | UpdateState::RollbackCompleted))
        && pass.is_outdated(task)
}

/// Makes the task its slot's again. If it has ended meanwhile, the restart policy then applies.
fn reinstate(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    pass.edit(key, task.id, Task::end_absence);

    // An update may have prepared a successor on the same node, which returns too.
    let mut has_successor = false;
    for other in pass.tasks(key).iter() {
        if other.created_at <= task.created_at || other.job_iteration != task.job_iteration {
            continue;
        }

        if other.is_absent() {
            has_successor = true;
        } else if is_unplaced(other) || is_stopped_unused(other) {
            pass.remove(key, other, StopCause::NoContainer);
        }
    }
    if !has_successor {
        step::keep(pass, key, task);
    }

    // The agent learns only now that the predecessor must stop.
    if task.predecessor_deadline().is_some()
        && let Some(stopping) = stopping_predecessor(pass, key)
    {
        pass.edit(key, task.id, |task| task.wait_for(Some(stopping)));
    }

    // The absence must not fail an update.
    let deadline = UpdateSettings::of(&pass.service()).progress_deadline(task, pass.planning);
    if task.status.state < TaskState::Running && deadline <= pass.planning.now {
        pass.edit(key, task.id, Task::leave_update);
    }
}

/// Whether the task was stopped before it had a container.
fn is_stopped_unused(task: &Task) -> bool {
    task.status.state == TaskState::Shutdown
        && task.running_since.is_none()
        && task.status.container_status.is_none()
}

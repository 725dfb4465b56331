//! Marks a task that restarts in place when it is replaced without a change of its spec.
//!
//! For example, Grafana's node stays down beyond its wait, and the successor starts without
//! the dashboards. The mark becomes a problem for a day. It also keeps the task in the history, so
//! that its agent does not remove the container from which the operator can copy the files.
//!
//! A drain, a move and a restore warn before the stop. Their mark only keeps the task.
//!
//! A new version of a secret or a config is no change of the spec. Neither is an update that is
//! rolled back.

use super::stop_cause::StopCause;
use crate::{
    kept_tasks::awaits_update, orchestrator::service_pass::ServicePass, sidecars::sidecar_tasks,
    slots::SlotKey,
};
use std::{collections::BTreeSet, time::Duration};
use swarm_data::volumes::mounts::group_users;
use swarm_specs::{
    predicates::{group_restarts_in_place, is_live, is_stop_final, restarts_in_place},
    spec_diff::SpecDiff,
};
use swarm_state::{Service, State, Task};
use swarm_types::{Availability, SharedSpec, TaskState, volumes::VolumeUse};

/// An operator learns of a failover at night during the next day.
const REPORT_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Whether the task has run, and its service relies on the files in its container.
#[must_use]
pub fn has_container_files(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.service(id));
    task.running_since.is_some()
        && !task.is_canary()
        && service.is_some_and(|service| service.job.is_none() && restarts_in_place(service))
}

/// Warns before the replacement of a task for which [`has_container_files`] holds.
#[must_use]
pub fn describe_file_loss(task_name: &str) -> String {
    format!("{task_name} loses the files of its container, which restarts in place")
}

/// Returns the warnings of a move or a restore, which replaces these slots and their sidecars.
#[must_use]
pub fn predict_file_losses(state: &State, uses: &[VolumeUse]) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for used in uses {
        let Some(owner) = state.service_named(&used.service) else { continue };

        for service in state.sidecars_of(&owner.current.spec).chain([owner]) {
            let has_files = state.tasks_of_service(service.id).any(|task| {
                task.slot == used.slot && !is_stop_final(task) && has_container_files(state, task)
            });
            if has_files {
                let name = format!("{}.{}", service.current.spec.name, used.slot);
                warnings.insert(describe_file_loss(&name));
            }
        }
    }
    warnings
}

/// `task` is the version from before the stop that gives its slot to a successor.
pub(super) fn mark_lost_files(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    cause: StopCause,
) {
    let state = pass.planning.state;
    if is_stop_final(task) || !has_container_files(state, task) {
        return;
    }

    // The operator has asked for a new container, or for none. A paused update asks for nothing.
    let service = pass.service();
    let is_updated = cause == StopCause::Outdated || pass.is_outdated(task) && !service.is_paused();
    let is_requested = cause == StopCause::SlotRemoved
        || is_updated && has_other_spec(state, &service, task)
        || pass.primary(key).is_some_and(|primary| is_being_updated(state, &primary));
    // A move has failed, and the slot keeps its first container.
    let is_abandoned =
        pass.tasks(key).iter().any(|other| is_live(other) && other.created_at < task.created_at);
    if is_requested || is_abandoned {
        return;
    }

    if is_planned_stop(pass, key, task, cause) {
        let until = pass.planning.now.after(REPORT_PERIOD);
        pass.edit(key, task.id, |task| task.keep_files_of_planned_stop(until));
    } else {
        report_loss(pass, key, task);
    }
}

/// Whether a drain, a move or a restore stops a task that would otherwise keep running.
fn is_planned_stop(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    cause: StopCause,
) -> bool {
    let Some(node) = pass.planning.node(task.node_id) else { return false };
    if !pass.is_node_alive(task.node_id) || task.is_absent() || task.status.state.is_terminal() {
        return false;
    }

    let is_drained = node.api.spec.availability == Availability::Drain;
    let follows_moved_primary =
        pass.primary(key).is_some_and(|primary| uses_moving_data(pass.planning.state, &primary));
    cause == StopCause::DataReplaced || is_drained || follows_moved_primary
}

fn uses_moving_data(state: &State, task: &Task) -> bool {
    let Some(node) = task.node_id else { return false };

    let parts = state.volumes().active_moves().flat_map(|moving| moving.parts());
    parts
        .filter(|part| part.source == node || part.target == node)
        .any(|part| group_users(state, &part.volumes, node).iter().any(|user| user.id == task.id))
}

fn is_being_updated(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.service(id));
    service.is_none_or(|service| {
        awaits_update(state, service, task) && has_other_spec(state, service, task)
    })
}

/// Whether a successor would differ from the task in more than the versions of secrets and configs.
fn has_other_spec(state: &State, service: &Service, task: &Task) -> bool {
    let desired = service.spec_for(task).template;
    let (Some(old), Some(new)) = (state.spec(task.spec), state.spec(desired)) else { return true };

    let payload_versions = new.payload_versions.clone();
    let rotated = SharedSpec { payload_versions, ..SharedSpec::clone(old) };
    SpecDiff::of(&rotated, new) != SpecDiff::Equivalent
}

/// Runs when a rollback begins. It restores the spec, but not the containers that the update has
/// replaced.
pub(crate) fn mark_losses_of_rollback(pass: &mut ServicePass<'_, '_>) {
    let state = pass.planning.state;
    let now = pass.planning.now;
    let service = pass.service();
    if !group_restarts_in_place(state, &service) {
        return;
    }

    for key in pass.all_slots() {
        let tasks = pass.tasks(key);
        let original = tasks
            .iter()
            .rfind(|task| task.running_since.is_some() && !has_other_spec(state, &service, task));
        let Some(original) = original else { continue };

        let is_replaced =
            original.desired_state == TaskState::Shutdown && original.has_given_up_slot();
        if !is_replaced || now.since(original.updated_at) >= REPORT_PERIOD {
            continue;
        }

        mark_late_loss(pass, key, original);
        for sidecar in sidecar_tasks(pass.planning, original) {
            if let Some(id) = sidecar.service_id {
                let mut sidecar_pass = ServicePass::new(pass.planning, id, false);
                mark_late_loss(&mut sidecar_pass, SlotKey::Primary(original.id), &sidecar);
            }
        }
    }
}

/// The stop of `task` was no loss at its time. For example, the restart policy gave it no
/// successor, and its slot now gets one after all.
pub(crate) fn mark_late_loss(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    if has_container_files(pass.planning.state, task) {
        report_loss(pass, key, task);
    }
}

fn report_loss(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let until = pass.planning.now.after(REPORT_PERIOD);
    pass.edit(key, task.id, |task| task.report_lost_files(until));
}

//! Marks a task that restarts in place when it is replaced without a change of its spec.
//!
//! For example, Grafana's node stays down beyond its wait, and the successor starts without
//! the dashboards. The mark becomes a problem for a day. It also keeps the task in the history, so
//! that its agent does not remove the container from which the operator can copy the files.

use super::stop_cause::StopCause;
use crate::{
    kept_tasks::awaits_update,
    orchestrator::service_pass::ServicePass,
    predicates::{is_live, is_stop_final, restarts_in_place},
    slots::SlotKey,
};
use std::time::Duration;
use swarm_state::{State, Task};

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
    let is_requested = matches!(cause, StopCause::Outdated | StopCause::SlotRemoved)
        || pass.is_outdated(task) && !pass.service().is_paused()
        || pass.primary(key).is_some_and(|primary| is_being_updated(state, &primary));
    // A move has failed, and the slot keeps its first container.
    let is_abandoned =
        pass.tasks(key).iter().any(|other| is_live(other) && other.created_at < task.created_at);
    if is_requested || is_abandoned {
        return;
    }

    report_loss(pass, key, task);
}

fn is_being_updated(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.service(id));
    service.is_none_or(|service| awaits_update(state, service, task))
}

/// The restart policy gave `task` no successor at its stop, and its slot now gets one after all.
pub(crate) fn mark_late_loss(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    if has_container_files(pass.planning.state, task) {
        report_loss(pass, key, task);
    }
}

fn report_loss(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let until = pass.planning.now.after(REPORT_PERIOD);
    pass.edit(key, task.id, |task| task.report_lost_files(until));
}

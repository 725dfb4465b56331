//! Replaces the tasks that have ended or lost their node, in all modes except a job on a schedule.

use crate::{
    orchestrator::{
        eligibility::NodeEligibility,
        orphans::awaits_node,
        replacement::{
            deferred_stop::defer_if_node_is_down,
            lost_files::mark_late_loss,
            overlap::may_outstay_drain,
            predecessor::waits_until,
            restart::{restart, should_restart},
            step,
            stop_cause::StopCause,
        },
        service_pass::ServicePass,
    },
    slots::{Occupancy, SlotKey},
};
use swarm_specs::predicates::{is_desired, is_live, may_run_tasks};
use swarm_state::Task;

/// `eligibility` is that of the slot's node in a global mode, and otherwise `Eligible`.
pub(crate) fn reconcile_task(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    eligibility: NodeEligibility,
) {
    if !is_desired(task) {
        return pass.finish_stopping(key, task);
    }

    // The task serves on its drained node until the host shuts down, and again once it is back.
    if pass.planning.reboots.keeps(task) && is_live(task) && pass.is_node_alive(task.node_id) {
        return;
    }

    if pass.is_job {
        let is_replaceable =
            !pass.is_global && !pass.service().is_cancelled() && should_restart(pass, task);
        if awaits_node(pass, key, task, is_replaceable) {
            return;
        }
    }

    if eligibility == NodeEligibility::Unavailable {
        let frees_slot = should_restart(pass, task);
        defer_if_node_is_down(pass, key, task);
        pass.shut_down(key, task.id, StopCause::NodeUnavailable, frees_slot);
    } else if eligibility == NodeEligibility::Unsuitable {
        let cause = if pass.is_sidecar { StopCause::PrimaryStopped } else { StopCause::Placement };
        pass.stop(key, task.id, cause);
    } else if task.status.state.is_terminal() {
        match waits_until(pass, key, task) {
            Some(at) => pass.recheck_at(at, key),
            None => restart(pass, key, task),
        }
    } else if !pass.is_global && has_lost_node(pass, task) {
        defer_if_node_is_down(pass, key, task);
        restart(pass, key, task);
    }
}

/// Gives a new task to a slot whose restart policy has given up, if a client asks for that.
///
/// For example, a backup tool runs `docker stop` and `docker start` on the container of a service
/// with the condition `on-failure`. The task has ended, so the agent stops the container again.
pub(crate) fn resume_started_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let Some(newest) = tasks.last() else { return };
    let was_started = newest.status.cause.as_ref().is_some_and(|cause| cause.client_started);
    if !was_started || pass.is_job || Occupancy::of(&tasks) != Occupancy::Exhausted {
        return;
    }

    pass.edit(key, newest.id, Task::give_up_slot);
    mark_late_loss(pass, key, newest);
    // The free slot of a global service gets its task when its node is eligible.
    if !pass.is_global {
        step::fill(pass, key);
    }
}

fn has_lost_node(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    task.node_id.is_some()
        && !may_run_tasks(pass.planning.node(task.node_id).map(|node| &**node))
        && !task.has_open_relocation()
        && !may_outstay_drain(pass, task)
}

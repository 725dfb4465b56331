//! Decides whether a task stops, and writes every stop, removal, rejection and orphaning.
//!
//! **No task stops unless a client has asked for that, or its slot gains by it.** For example, n1
//! reports 20 MiB less memory after a new kernel, and the reservation of `db.1` no longer fits. The
//! task stops only if a successor has a node to run on.
//!
//! The stop of a healthy member also waits until its service can spare it (`../quorum/`). Each pass
//! then asks for that stop again.
//!
//! To add a cause, add a variant to [`StopCause`] and its condition to [`judge_cause`].
//! `tests/xtask/src/stops.rs` fails if another file of the manager ends a task.

use super::{
    absence::find_final_cause,
    lost_files::mark_lost_files,
    restart::{restart, should_restart},
    stop_cause::StopCause,
};
use crate::{
    allocator::reservations::passes_address_on, orchestrator::service_pass::ServicePass,
    scheduler::filters::PlacementRequest, sidecars::sidecar_tasks, slots::SlotKey,
};
use std::sync::Arc;
use swarm_data::volumes::mounts::has_anonymous_data;
use swarm_specs::predicates::{
    group_restarts_in_place, is_desired, is_on_node, is_replica, is_stop_final,
};
use swarm_state::{Change, Object, Task};
use swarm_types::{CauseKind, TaskId, TaskState, Timestamp};

const ENFORCER_MESSAGE: &str = "task rejected by constraint enforcer";
const ENFORCER_ERROR: &str = "assigned node no longer meets constraints";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopDecision {
    Stop,
    /// The slot gains only once a successor has another node. `absence.rs` continues.
    MarkAbsent,
    Keep,
}

fn decide_stop(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    cause: StopCause,
) -> StopDecision {
    match judge_cause(pass, key, task, cause) {
        StopDecision::Stop if pass.hold_stop(task, cause) => StopDecision::Keep,
        decision => decision,
    }
}

fn judge_cause(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    cause: StopCause,
) -> StopDecision {
    use StopDecision::{Keep, MarkAbsent, Stop};

    // The task has no container, or an earlier decision has stopped it.
    if !is_on_node(task) || is_stop_final(task) {
        return Stop;
    }

    match cause {
        StopCause::SlotRemoved
        | StopCause::ScaledDown
        | StopCause::Outdated
        | StopCause::RunEnded
        | StopCause::Concurrency
        | StopCause::Drain
        | StopCause::NodeRemoved
        | StopCause::Placement
        | StopCause::Policy
        | StopCause::DataReplaced => Stop,

        StopCause::NodeUnavailable | StopCause::PrimaryStopped => {
            match find_final_cause(pass, key, task) {
                Some(_) => Stop,
                None => MarkAbsent,
            }
        }

        StopCause::Superseded if has_other_task(pass, key, task) => Stop,
        StopCause::NodeShrunk if gains_by_eviction(pass, task) => Stop,
        StopCause::Superseded | StopCause::NodeShrunk => Keep,

        // Time alone ends no task that nothing has replaced.
        StopCause::NodeLost | StopCause::NoContainer => Keep,
    }
}

fn has_other_task(pass: &ServicePass<'_, '_>, key: SlotKey, task: &Task) -> bool {
    pass.tasks(key).iter().any(|other| other.id != task.id && !is_stop_final(other))
}

/// Whether a successor would get the reservation that the task has lost, and leave no data behind.
fn gains_by_eviction(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let planning = &*pass.planning;
    let loads = &*planning.loads;

    // A task cannot work without its GPU, and only a successor can claim another one.
    if !task.generic_resources.is_empty()
        && let Some(node) = planning.node(task.node_id)
        && let Some(load) = loads.node(node.id())
        && !load.generic.is_within(&node.api.description.resources.generic_resources)
    {
        return true;
    }

    let rejected = task.clone().with(|task| write_rejection(task, planning.now));
    if pass.is_global || pass.is_job || !should_restart(pass, &rejected) {
        return false;
    }

    let binding = planning.volumes.binding(task, planning.templates);
    let has_local_files = binding.home().is_some()
        || has_anonymous_data(planning.state, task)
        || group_restarts_in_place(planning.state, &pass.service());
    if has_local_files {
        return false;
    }

    let request = PlacementRequest::of(planning.state, pass.id, pass.template_for(task));
    loads.nodes().any(|(node, _)| binding.allows(node) && request.check(node, loads).is_ok())
}

/// A task that has ended leaves the network tables at once, which breaks its open requests. A
/// replica that serves therefore takes the way of a planned stop. So does one that starts, if its
/// successor would otherwise get the address of a container that still runs.
fn must_drain_before_rejection(pass: &ServicePass<'_, '_>, key: SlotKey, task: &Task) -> bool {
    let has_address = task.attachments.iter().any(|attachment| !attachment.addresses.is_empty());
    // The report of a start may still be on its way.
    let may_have_started = task.desired_state > TaskState::Ready;
    let is_in_use =
        task.is_running() || may_have_started && passes_address_on(pass.planning.state, task);
    let serves = has_address && is_in_use && pass.is_node_alive(task.node_id);
    // The verdict on a canary, or on a successor beside its predecessor, needs the end now.
    let awaits_verdict = task.is_canary() || task.is_staying() && has_other_task(pass, key, task);

    serves && is_replica(task) && !awaits_verdict
}

/// Each of these ends a task only if [`decide_stop`] agrees.
impl ServicePass<'_, '_> {
    /// Stops a task, keeps it as history, and lets a successor take its slot.
    pub(crate) fn stop(&mut self, key: SlotKey, id: TaskId, cause: StopCause) {
        self.shut_down(key, id, cause, true);
    }

    /// Like [`Self::stop`]. `frees_slot` is false if the stop must not bring a successor.
    pub(crate) fn shut_down(
        &mut self,
        key: SlotKey,
        id: TaskId,
        cause: StopCause,
        frees_slot: bool,
    ) {
        let tasks = self.tasks(key);
        let Some(task) = tasks.iter().find(|task| task.id == id) else { return };
        let now = self.planning.now;

        match decide_stop(self, key, task, cause) {
            StopDecision::Keep => return,
            StopDecision::MarkAbsent => {
                self.edit(key, id, Task::begin_absence);
                self.planning.add_absence(self.id, key);
            }
            StopDecision::Stop => {
                self.edit(key, id, |task| write_shutdown(task, now));

                let is_replaced = frees_slot || task.has_given_up_slot();
                self.stop_absent_sidecars(task, cause, is_replaced);
                if is_replaced {
                    mark_lost_files(self, key, task, cause);
                }
            }
        }

        if frees_slot {
            self.edit(key, id, Task::give_up_slot);
        }
    }

    /// Deletes a task that is not on a node. Otherwise sets its desired state to `remove`.
    pub(crate) fn remove(&mut self, key: SlotKey, task: &Task, cause: StopCause) {
        if decide_stop(self, key, task, cause) != StopDecision::Stop {
            return;
        }

        if task.status.state < TaskState::Assigned || task.status.state.is_terminal() {
            self.planning.delete(self.id, key, task.id);
        } else if task.desired_state < TaskState::Remove {
            self.edit(key, task.id, |task| {
                task.end_absence();
                task.desired_state = TaskState::Remove;
            });
        }
    }

    /// Removes the tasks of a slot that the service no longer has.
    pub(crate) fn remove_all(&mut self, key: SlotKey) {
        for task in self.tasks(key).iter() {
            self.remove(key, task, StopCause::SlotRemoved);
        }
    }

    /// Like [`Self::remove_all`]. A slot whose member is held keeps all its tasks.
    pub(crate) fn remove_surplus_slot(&mut self, key: SlotKey) {
        for task in self.tasks(key).iter().filter(|task| task.is_available()) {
            self.remove(key, task, StopCause::ScaledDown);
        }

        if !self.tasks(key).iter().any(|task| task.is_available()) {
            self.remove_all(key);
        }
    }

    /// Holds the stop of a member that its service cannot spare now. Returns whether it did. A
    /// caller asks first if it does more than stop the task.
    pub(crate) fn hold_stop(&mut self, task: &Task, cause: StopCause) -> bool {
        if !cause.keeps_quorum() {
            return false;
        }
        let Some(reason) = self.find_hold(task, &[]) else { return false };

        self.hold(task, reason);
        true
    }

    /// Ends or stops a task that no longer fits its node. Returns whether it did.
    pub(crate) fn reject(&mut self, key: SlotKey, task: &Task, cause: StopCause) -> bool {
        if decide_stop(self, key, task, cause) != StopDecision::Stop {
            return false;
        }

        let now = self.planning.now;
        if !must_drain_before_rejection(self, key, task) {
            self.edit(key, task.id, |task| write_rejection(task, now));
            return true;
        }

        // The restart policy judges the rejection that the agent's report will complete.
        let rejected = task.clone().with(|task| write_rejection(task, now));
        let frees_slot = should_restart(self, &rejected);
        self.shut_down(key, task.id, cause, frees_slot);
        self.edit(key, task.id, Task::mark_unfit);
        restart(self, key, &rejected);
        true
    }

    /// Ends a task whose agent cannot report its end.
    pub(crate) fn orphan(&mut self, key: SlotKey, task: &Task, message: &str) {
        let cause = match self.planning.node(task.node_id) {
            Some(_) => StopCause::NodeLost,
            None => StopCause::NodeRemoved,
        };

        if decide_stop(self, key, task, cause) == StopDecision::Stop {
            let now = self.planning.now;
            self.edit(key, task.id, |task| write_orphaning(task, message, now));
        }
    }

    /// Finishes the removal or shutdown of a task that is no longer desired.
    pub(crate) fn finish_stopping(&mut self, key: SlotKey, task: &Task) {
        if task.desired_state >= TaskState::Remove {
            self.remove(key, task, StopCause::NoContainer);
        } else if !is_desired(task) && task.status.state < TaskState::Assigned {
            self.shut_down(key, task.id, StopCause::NoContainer, false);
        }
    }

    /// The pass may have reconciled the sidecars already, and one batch stops the whole group.
    fn stop_absent_sidecars(&mut self, primary: &Task, cause: StopCause, is_replaced: bool) {
        let now = self.planning.now;
        let key = SlotKey::Primary(primary.id);

        for sidecar in sidecar_tasks(self.planning, primary) {
            if sidecar.is_absent()
                && let Some(service) = sidecar.service_id
            {
                self.planning.edit(service, key, sidecar.id, |task| write_shutdown(task, now));
                if is_replaced {
                    let mut pass = ServicePass::new(self.planning, service, false);
                    mark_lost_files(&mut pass, key, &sidecar, cause);
                }
            }
        }
    }
}

/// Stops the task of a job whose deployment has failed. It keeps its slot, so no other follows.
#[must_use]
pub fn plan_job_cancellation(task: &Task) -> Change {
    let mut stopped = task.clone();
    stopped.end_absence();
    stopped.desired_state = TaskState::Shutdown;
    Change::update(Object::Task(Arc::new(stopped)))
}

/// Orphans a task outside a slot's pass: one of a node that the operator removes, or the attachment
/// of a standalone container.
pub(crate) fn plan_orphaning(task: &Task, message: &str, now: Timestamp) -> Change {
    let orphan = task.clone().with(|task| write_orphaning(task, message, now));
    Change::update(Object::Task(Arc::new(orphan)))
}

fn write_shutdown(task: &mut Task, now: Timestamp) {
    task.end_absence();
    task.desired_state = task.desired_state.max(TaskState::Shutdown);

    // A task that never reached a node has no agent to report its shutdown.
    if task.status.state < TaskState::Assigned {
        task.status.state = TaskState::Shutdown;
        task.status.timestamp = now;
        "shutdown".clone_into(&mut task.status.message);
    }
}

pub(crate) fn write_rejection(task: &mut Task, now: Timestamp) {
    task.updated_at = now;
    task.status.state = TaskState::Rejected;
    task.status.timestamp = now;
    ENFORCER_MESSAGE.clone_into(&mut task.status.message);
    task.status.set_error(CauseKind::Unfit, ENFORCER_ERROR);
}

fn write_orphaning(task: &mut Task, message: &str, now: Timestamp) {
    task.updated_at = now;
    task.status.state = TaskState::Orphaned;
    task.status.timestamp = now;
    message.clone_into(&mut task.status.message);
}

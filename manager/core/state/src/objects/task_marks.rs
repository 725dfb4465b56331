//! Answers the questions about the marks of a task, and performs their transitions. The *marks* are
//! the private fields of [`Task`]. They record its part in the replacement of a slot's task.
//!
//! For example, a stop-first update replaces `web.1`:
//!
//! | Step | The old task | The new task |
//! |---|---|---|
//! | The new task pulls its image. | `is_being_replaced` | `handover_source` names the old task |
//! | The old task stops. | `has_given_up_slot` | `awaits_predecessor` |
//! | The old task has ended. | `has_given_up_slot` | `start` ends the wait |
//!
//! The planner's `orchestrator/replacement/` decides when a replacement takes its next step.
//!
//! To add a mark, add a `pub(super)` field to [`Task`], and its questions and transitions here. A
//! mark that holds a time also needs a line in [`Task::correct_deadlines`].

use super::task::{DeferredStop, HeldStop, Predecessor, Task};
use crate::relocation::{RebalanceMove, Relocation};
use swarm_types::{TaskId, TaskState, Timestamp, placement::TaskMoveState};

/// The hold on the slot.
impl Task {
    /// Whether the task has a successor, or may get one. It may still run.
    #[must_use]
    pub fn has_given_up_slot(&self) -> bool {
        self.replaced
    }

    /// Whether the task is desired only until its successor runs or is ready.
    #[must_use]
    pub fn is_being_replaced(&self) -> bool {
        self.effective_desired_state().is_desired() && self.replaced
    }

    /// Whether the task is desired, and no replacement of it has begun.
    #[must_use]
    pub fn is_staying(&self) -> bool {
        self.effective_desired_state().is_desired() && !self.replaced
    }

    /// Whether the task was stopped and keeps its slot, because the restart policy allows no
    /// successor.
    #[must_use]
    pub fn is_stopped_for_good(&self) -> bool {
        self.effective_desired_state() == TaskState::Shutdown && !self.replaced
    }

    /// Lets a successor take the slot. Spreading no longer counts the task.
    pub fn give_up_slot(&mut self) {
        self.replaced = true;
    }

    /// Makes the task the slot's own again, after its replacement was abandoned.
    pub fn reclaim_slot(&mut self) {
        self.replaced = false;
    }
}

/// The absence of the task's node.
impl Task {
    /// Whether the task's node is down, and no successor has another node. The task counts as
    /// stopped, but its agent is not told so, and it becomes the slot's again if the node returns.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.absent && self.desired_state.is_desired()
    }

    /// Returns the desired state that clients see, and by which the managers count. It is
    /// `shutdown` during an absence. The stored one stays, because it cannot go back.
    #[must_use]
    pub fn effective_desired_state(&self) -> TaskState {
        if self.is_absent() { TaskState::Shutdown } else { self.desired_state }
    }

    pub fn begin_absence(&mut self) {
        self.absent = true;
        // The task may return during a later operation.
        self.ignores_quorum = false;
        self.deferred_stop = None;
    }

    /// Also ends a wait for a sidecar. Does nothing to a task that is not absent.
    pub fn end_absence(&mut self) {
        if std::mem::take(&mut self.absent) {
            self.awaits_sidecar = false;
        }
    }
}

/// The waits of a new task, whose desired state stays `ready` meanwhile.
impl Task {
    /// Whether the task has a restart delay that [`Self::start`] has not ended. Its time may be
    /// over.
    #[must_use]
    pub fn has_restart_delay(&self) -> bool {
        self.start_after.is_some()
    }

    /// Returns the end of the restart delay, if that lies after `now`.
    #[must_use]
    pub fn delayed_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.start_after.filter(|end| now < *end)
    }

    /// Whether another task must end before this one starts.
    #[must_use]
    pub fn awaits_predecessor(&self) -> bool {
        self.predecessor.is_some()
    }

    /// Returns the task that must end before this one starts.
    #[must_use]
    pub fn awaited_task(&self) -> Option<TaskId> {
        Some(self.predecessor.as_ref()?.task)
    }

    /// Returns the predecessor if it keeps running until this task is ready.
    #[must_use]
    pub fn handover_source(&self) -> Option<TaskId> {
        let predecessor = self.predecessor.as_ref()?;
        if predecessor.until.is_zero() { Some(predecessor.task) } else { None }
    }

    /// Returns the end of the wait for a predecessor that is already stopping.
    #[must_use]
    pub fn predecessor_deadline(&self) -> Option<Timestamp> {
        let predecessor = self.predecessor.as_ref()?;
        if predecessor.until.is_zero() { None } else { Some(predecessor.until) }
    }

    pub fn delay_start(&mut self, until: Timestamp) {
        self.start_after = Some(until);
    }

    /// Replaces the awaited task. With `None` this task awaits no other.
    pub fn wait_for(&mut self, predecessor: Option<Predecessor>) {
        self.predecessor = predecessor.map(Box::new);
    }

    /// Continues the restart delay of a task that this one stands in for.
    pub fn inherit_restart_delay(&mut self, other: &Self) {
        self.start_after = other.start_after;
    }

    /// Awaits the same predecessor as a task that this one stands in for.
    pub fn inherit_predecessor(&mut self, other: &Self) {
        self.predecessor.clone_from(&other.predecessor);
    }

    /// Ends both waits. `desired_state` is `running`, or `complete` for a job.
    pub fn start(&mut self, desired_state: TaskState) {
        self.desired_state = desired_state;
        self.start_after = None;
        self.predecessor = None;
    }

    /// Corrects the times in all marks, after a leader with a fast clock has written them.
    pub fn correct_deadlines(&mut self, correct: impl Fn(Timestamp) -> Timestamp) {
        self.start_after = self.start_after.map(&correct);
        self.drain_deadline = self.drain_deadline.map(&correct);
        self.lost_files_until = self.lost_files_until.map(&correct);
        if let Some(predecessor) = &mut self.predecessor {
            predecessor.until = correct(predecessor.until);
        }
    }
}

/// The move of the slot to another node, for a drain or a relocation.
impl Task {
    /// Whether a move replaces this task, or has created it.
    #[must_use]
    pub fn is_part_of_move(&self) -> bool {
        self.drain_deadline.is_some()
    }

    /// Whether a move keeps the task only until its successor runs or is ready.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.is_being_replaced() && self.is_part_of_move()
    }

    /// Returns the deadline of the move, if that lies after `now`.
    #[must_use]
    pub fn moving_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.drain_deadline.filter(|deadline| now < *deadline)
    }

    /// Returns `None` if the task holds no record of a relocation.
    #[must_use]
    pub fn relocation_state(&self) -> Option<TaskMoveState> {
        Some(self.relocation.as_ref()?.state)
    }

    /// Whether a relocation of the task waits for its turn or is under way.
    #[must_use]
    pub fn has_open_relocation(&self) -> bool {
        self.relocation_state().is_some_and(|state| !state.is_final())
    }

    /// Returns the planned nodes if the relocation belongs to a rebalance.
    #[must_use]
    pub fn rebalance_move(&self) -> Option<RebalanceMove> {
        self.relocation.as_ref()?.rebalance
    }

    /// Says why the relocation has failed or was cancelled. Empty otherwise.
    #[must_use]
    pub fn relocation_error(&self) -> &str {
        self.relocation.as_ref().map_or("", |relocation| &relocation.error)
    }

    /// Until `deadline` the old task may keep running, and the move counts against the parallelism.
    pub fn join_move(&mut self, deadline: Timestamp) {
        self.drain_deadline = Some(deadline);
    }

    pub fn leave_move(&mut self) {
        self.drain_deadline = None;
    }

    /// Records a move of a rebalance, which then waits for its turn.
    pub fn queue_relocation(&mut self, planned: RebalanceMove) {
        self.record_relocation(TaskMoveState::Waiting, Some(planned), String::new());
    }

    /// Records on the old task that its successor exists.
    pub fn begin_relocation(&mut self, rebalance: Option<RebalanceMove>) {
        self.record_relocation(TaskMoveState::Moving, rebalance, String::new());
    }

    /// Records on the old task why it stays. `state` is `failed` or `cancelled`.
    pub fn abort_relocation(&mut self, state: TaskMoveState, error: String) {
        self.record_relocation(state, self.rebalance_move(), error);
    }

    /// Records on the successor of `old` that the slot has moved.
    pub fn complete_relocation(&mut self, old: &Self) {
        self.record_relocation(TaskMoveState::Moved, old.rebalance_move(), String::new());
    }

    /// Drops the record of the old task, because its successor holds it now.
    pub fn forget_relocation(&mut self) {
        self.relocation = None;
    }

    fn record_relocation(
        &mut self,
        state: TaskMoveState,
        rebalance: Option<RebalanceMove>,
        error: String,
    ) {
        self.relocation = Some(Box::new(Relocation { state, rebalance, error }));
    }
}

/// The rejection of a task that serves.
impl Task {
    /// Whether the task was stopped because it no longer fits its node. It ends as `rejected`.
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        self.unfit
    }

    pub fn mark_unfit(&mut self) {
        self.unfit = true;
    }
}

/// The files of a container that should have restarted in place, and was replaced after all.
impl Task {
    /// Returns until when the history keeps the container, if that lies after `now`.
    #[must_use]
    pub fn lost_files_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.lost_files_until.filter(|end| now < *end)
    }

    /// Like [`Self::lost_files_until`], but only for a loss that the operator does not expect. The
    /// container of a restored task is gone with its host, unless that host reports it again.
    #[must_use]
    pub fn unplanned_loss_until(&self, now: Timestamp) -> Option<Timestamp> {
        if self.is_loss_planned || self.unreported { None } else { self.lost_files_until(now) }
    }

    pub fn report_lost_files(&mut self, until: Timestamp) {
        self.lost_files_until = Some(until);
    }

    /// Keeps the container of a task whose replacement the operator has asked for.
    pub fn keep_files_of_planned_stop(&mut self, until: Timestamp) {
        self.lost_files_until = Some(until);
        self.is_loss_planned = true;
    }
}

/// The planned stop of a member. Both marks end with the task, so no successor inherits them.
impl Task {
    /// Says why the task keeps running, although an update, a drain or a move would stop it.
    #[must_use]
    pub fn held_stop(&self) -> Option<&str> {
        let held = self.held_stop.as_ref()?;
        if self.is_stoppable() { Some(&held.reason) } else { None }
    }

    /// Whether the command that stops this task had `--ignore-quorum`.
    #[must_use]
    pub fn ignores_quorum(&self) -> bool {
        self.ignores_quorum && self.is_stoppable()
    }

    pub fn set_held_stop(&mut self, reason: Option<&str>) {
        self.held_stop = reason.map(|reason| Box::new(HeldStop { reason: reason.to_owned() }));
    }

    pub fn set_ignores_quorum(&mut self, ignores: bool) {
        self.ignores_quorum = ignores;
    }

    fn is_stoppable(&self) -> bool {
        self.effective_desired_state().is_desired() && !self.status.state.is_terminal()
    }
}

/// The part in an update.
impl Task {
    /// Whether an update has created the task, and therefore awaits and monitors it. That update
    /// may be over.
    #[must_use]
    pub fn is_part_of_update(&self) -> bool {
        self.by_update
    }

    /// Whether this is an extra task of a canary. Its slot counts as no replica.
    #[must_use]
    pub fn is_canary(&self) -> bool {
        self.canary
    }

    pub fn join_update(&mut self) {
        self.by_update = true;
    }

    /// Lets the update continue without this task.
    pub fn leave_update(&mut self) {
        self.by_update = false;
    }

    pub fn become_canary(&mut self) {
        self.canary = true;
    }

    /// Makes a new task count as a replica, although the last task of its slot was a canary.
    pub fn become_replica(&mut self) {
        self.canary = false;
    }
}

/// The connections that the task gets.
impl Task {
    /// Whether the task is healthy and ready for new connections.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.can_serve() && !self.awaits_sidecar
    }

    /// Like [`Self::is_in_service`], regardless of the sidecars.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.is_running() && self.may_take_connections()
    }

    /// Whether only its health check or a missing port keeps the task out of service.
    #[must_use]
    pub fn is_fallback(&self) -> bool {
        self.is_unready() && self.may_take_connections()
    }

    fn may_take_connections(&self) -> bool {
        self.status.is_up()
            && (self.effective_desired_state().is_desired() || self.serves_after_return())
    }

    /// Whether the task gets no new connections, because an update replaces one of its sidecars.
    #[must_use]
    pub fn awaits_sidecar(&self) -> bool {
        self.awaits_sidecar && !self.absent
    }

    /// Says why the agent must not learn yet that the task is stopped. Returns `None` once the task
    /// has ended or is being removed.
    #[must_use]
    pub fn deferred_stop(&self) -> Option<DeferredStop> {
        let awaits_stop =
            self.status.state == TaskState::Running && self.desired_state == TaskState::Shutdown;
        if awaits_stop { self.deferred_stop } else { None }
    }

    /// Whether the task's node was down and has returned before the successor runs.
    #[must_use]
    pub fn serves_after_return(&self) -> bool {
        self.deferred_stop() == Some(DeferredStop::Serving)
    }

    pub fn begin_sidecar_wait(&mut self) {
        self.awaits_sidecar = true;
    }

    pub fn end_sidecar_wait(&mut self) {
        self.awaits_sidecar = false;
    }

    pub fn defer_stop(&mut self, deferral: DeferredStop) {
        self.deferred_stop = Some(deferral);
    }

    /// Lets the agent learn of the stop. Returns whether the stop was deferred, also for a task
    /// that has ended meanwhile.
    pub fn release_stop(&mut self) -> bool {
        self.deferred_stop.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{NodeId, SpecId};

    const EARLY: Timestamp = Timestamp::from_nanos(1);
    const LATE: Timestamp = Timestamp::from_nanos(2);

    fn task(number: u8) -> Task {
        Task::new(TaskId::from_random([number; 16]), SpecId::from_random([1; 16]), EARLY)
    }

    #[test]
    fn the_hold_on_a_slot_depends_on_the_desired_state() {
        for (desired_state, gives_up, expected) in [
            (TaskState::Running, false, [true, false, false]),
            (TaskState::Running, true, [false, true, false]),
            (TaskState::Shutdown, false, [false, false, true]),
            (TaskState::Shutdown, true, [false; 3]),
            (TaskState::Remove, false, [false; 3]),
        ] {
            let mut task = task(1).with(|task| task.desired_state = desired_state);

            if gives_up {
                task.give_up_slot();
            }

            let answers = [task.is_staying(), task.is_being_replaced(), task.is_stopped_for_good()];
            assert_eq!(answers, expected, "{desired_state} {gives_up}");
        }
    }

    #[test]
    fn a_successor_awaits_a_handover_then_a_stop_and_then_nothing() {
        let old = task(1).id;
        let mut new = task(2);
        new.delay_start(LATE);
        assert_eq!((new.delayed_until(EARLY), new.delayed_until(LATE)), (Some(LATE), None));

        new.wait_for(Some(Predecessor { task: old, until: Timestamp::default() }));
        assert_eq!((new.handover_source(), new.predecessor_deadline()), (Some(old), None));

        new.wait_for(Some(Predecessor { task: old, until: LATE }));
        assert_eq!((new.handover_source(), new.predecessor_deadline()), (None, Some(LATE)));

        new.start(TaskState::Running);
        assert_eq!(new, task(2));
    }

    #[test]
    fn each_end_of_a_relocation_keeps_its_planned_nodes() {
        let node = |number| NodeId::from_random([number; 16]);
        let planned = RebalanceMove { planned_at: 7, from: node(1), to: node(2) };
        let mut old = task(1).with(|task| task.queue_relocation(planned));
        assert!(old.has_open_relocation());

        let new = task(2).with(|task| task.complete_relocation(&old));
        old.abort_relocation(TaskMoveState::Failed, "no room".to_owned());

        for task in [old, new] {
            assert_eq!((task.has_open_relocation(), task.rebalance_move()), (false, Some(planned)));
        }
    }
}

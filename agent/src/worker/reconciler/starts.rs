//! Tells each actor whether it may start its container.

use super::{Reconciler, TaskEntry};
use crate::worker::{
    start_gate::StartGate,
    step::{TaskGoal, must_stay_stopped},
};
use swarm_types::{TaskId, TaskState};

impl Reconciler {
    /// Must follow each change of a goal, of a stopping task, and of the containers that run without a task.
    pub(super) fn update_start_permissions(&self) {
        let is_due = |entry: &&TaskEntry| entry.goal() == TaskGoal::Running && entry.record.status.state <= TaskState::Starting;
        let mut due = self.tasks.values().filter(is_due).peekable();
        if due.peek().is_none() {
            return;
        }
        let gate = self.start_gate();
        for entry in due {
            let may_start = gate.as_ref().is_some_and(|gate| gate.admits(&entry.record));
            entry.directives.send_if_modified(|directive| std::mem::replace(&mut directive.may_start, may_start) != may_start);
        }
    }

    /// Returns `None` while a container may run whose slot this node does not know.
    fn start_gate(&self) -> Option<StartGate<'_>> {
        let running = self.listed_as_running.as_ref().filter(|_| *self.former_stopped_rx.borrow())?;
        if self.has_full_assignment && running.iter().any(|task| !self.tasks.contains_key(task)) {
            return None;
        }
        let stopping = self.tasks.iter().filter(|(id, entry)| match entry.record.status.state {
            state if state.is_terminal() => running.contains(*id) && (must_stay_stopped(state) || entry.goal() == TaskGoal::Removed),
            _ => entry.goal() >= TaskGoal::Stopped,
        });
        Some(StartGate::new(stopping.map(|(_, entry)| &entry.record)))
    }

    /// Records that the container of a task no longer runs.
    pub(super) fn on_container_ended(&mut self, task: TaskId) {
        if self.listed_as_running.as_mut().is_some_and(|running| running.remove(&task)) {
            self.update_start_permissions();
        }
    }
}

//! Plans, starts, cancels and describes a rebalance.
//!
//! One write stores each planned move in its task, and the orchestrator then performs the moves. A
//! rebalance therefore needs neither its client nor its leader, and changes no service.
//!
//! Invariants:
//! - Each move of a rebalance has a chosen target and strictly improves the spread, so a second
//!   rebalance moves nothing.

mod exclusions;
mod search;

use std::sync::Arc;
use swarm_specs::predicates::is_live;
use swarm_state::{Change, Object, RebalanceMove, State, Task};
use swarm_types::{
    TaskId, Timestamp,
    placement::{Rebalance, SkippedService, TaskMove, TaskMoveState},
};

pub use search::plan_rebalance;

#[derive(Debug, Clone, Default)]
pub struct RebalancePlan {
    moves: Vec<(TaskId, RebalanceMove)>,
    skipped: Vec<SkippedService>,
    is_truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a rebalance is running; `swarm node rebalance` follows it, and \
     `swarm node rebalance --cancel` ends it"
)]
pub struct RebalanceRunning;

impl RebalancePlan {
    #[must_use]
    pub fn describe(&self, state: &State) -> Rebalance {
        let moves = self.marked_tasks(state).filter_map(|task| describe_move(state, &task));
        Rebalance {
            moves: sorted(moves),
            skipped: self.skipped.clone(),
            truncated: self.is_truncated,
        }
    }

    /// Returns the changes that start the rebalance. `state` may be newer than the plan.
    pub fn start(&self, state: &State, now: Timestamp) -> Result<Vec<Change>, RebalanceRunning> {
        if rebalance_status(state).is_running() {
            return Err(RebalanceRunning);
        }

        Ok(self.marked_tasks(state).map(|task| update(task, now)).collect())
    }

    fn marked_tasks(&self, state: &State) -> impl Iterator<Item = Task> {
        self.moves.iter().filter_map(|(id, planned)| {
            let task = state.task(*id).filter(|task| {
                is_live(task) && !task.is_being_replaced() && !task.has_open_relocation()
            })?;
            Some(Task::clone(task).with(|task| task.queue_relocation(*planned)))
        })
    }
}

/// Cancels the moves that have not begun.
#[must_use]
pub fn cancel_rebalance(state: &State, now: Timestamp) -> Vec<Change> {
    let cancel = |mut task: Task| {
        let reason = "the operator has cancelled the rebalance".to_owned();
        task.abort_relocation(TaskMoveState::Cancelled, reason);
        update(task, now)
    };

    state
        .tasks()
        .filter(|task| task.relocation_state() == Some(TaskMoveState::Waiting))
        .map(|task| cancel((**task).clone()))
        .collect()
}

/// Describes the last rebalance that had moves. A move leaves the list when its task is deleted.
#[must_use]
pub fn rebalance_status(state: &State) -> Rebalance {
    let tasks: Vec<_> =
        state.tasks().filter_map(|task| Some((task.rebalance_move()?.planned_at, task))).collect();
    let last = tasks.iter().map(|(planned_at, _)| *planned_at).max();

    let shown = tasks
        .into_iter()
        .filter(|(planned_at, task)| Some(*planned_at) == last || task.has_open_relocation());
    Rebalance {
        moves: sorted(shown.filter_map(|(_, task)| describe_move(state, task))),
        ..Rebalance::default()
    }
}

fn update(task: Task, now: Timestamp) -> Change {
    Change::update(Object::Task(Arc::new(task.with(|task| task.updated_at = now))))
}

fn describe_move(state: &State, task: &Task) -> Option<TaskMove> {
    let RebalanceMove { from, to, .. } = task.rebalance_move()?;
    let service = state.service(task.service_id?)?;

    Some(TaskMove {
        service_id: service.id,
        service: service.current.spec.name.clone(),
        slot: task.slot,
        from: state.hostname(from),
        to: state.hostname(to),
        state: task.relocation_state()?,
        error: task.relocation_error().to_owned(),
    })
}

fn sorted(moves: impl Iterator<Item = TaskMove>) -> Vec<TaskMove> {
    let mut moves: Vec<_> = moves.collect();
    moves.sort_by(|one, other| (&one.service, one.slot).cmp(&(&other.service, other.slot)));
    moves
}

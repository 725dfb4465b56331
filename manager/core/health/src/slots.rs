//! Decides the phase of a task, and whether a fault keeps its slot from running.

use crate::clean_exit::{CleanExit, is_missed, is_recycled};
use serde::Serialize;
use std::{sync::Arc, time::Duration};
use swarm_planner::waiting::is_slow_start;
use swarm_specs::{
    is_up_to_date,
    predicates::{ended_by_itself, is_desired, is_on_node, is_unschedulable},
};
use swarm_state::{IdMap, State, Task};
use swarm_types::{NodeId, NodeState, RestartCondition, SpecId, TaskSpec, TaskState, Timestamp};

/// A task in a crash loop counts as running only after this time, so that its problem does not
/// flicker.
pub(crate) const PROBATION_MIN: Duration = Duration::from_secs(15);
/// The planner forgets a failure after the same time.
const PROBATION_MAX: Duration = Duration::from_secs(300);
/// A normal update or image transfer may give a task an error for this long.
const ERROR_GRACE: Duration = Duration::from_secs(10);
/// The planner stops a task and creates its successor at nearly the same time.
const SUCCESSION: Duration = Duration::from_secs(1);

/// From the worst to the best.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Down,
    Degraded,
    Updating,
    Starting,
    Healthy,
    /// A job that waits for its next run.
    Scheduled,
    Suspended,
    Complete,
    #[default]
    Stopped,
}

/// From the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Failed,
    Lost,
    Unhealthy,
    Waiting,
    Starting,
    Stopping,
    Running,
    Complete,
    Stopped,
}

impl Phase {
    pub fn of(task: &Task, state: &State) -> Self {
        let is_node_down = || {
            task.node_id
                .and_then(|id| state.node(id))
                .is_none_or(|node| node.api.status.state == NodeState::Down)
        };

        match task.observed_state() {
            TaskState::Failed | TaskState::Rejected => Self::Failed,
            TaskState::Complete => Self::Complete,
            TaskState::Orphaned => Self::Lost,
            TaskState::Shutdown | TaskState::Remove => Self::Stopped,
            // Every task of a node that is down is stopped or absent.
            _ if !is_desired(task) && is_on_node(task) && is_node_down() => Self::Lost,
            _ if !is_desired(task) => Self::Stopping,
            TaskState::Running => Self::Running,
            _ if task.is_unreported() => Self::Waiting,
            _ if task.is_failing_check() => Self::Unhealthy,
            _ if !is_on_node(task)
                || (task.has_restart_delay() && task.desired_state < TaskState::Running) =>
            {
                Self::Waiting
            }
            _ => Self::Starting,
        }
    }
}

/// The number of a slot, or the node of a global service's task.
pub type SlotKey = (u64, Option<NodeId>);

pub fn slot_key(task: &Task) -> SlotKey {
    if task.slot == 0 { (0, task.node_id) } else { (task.slot, None) }
}

/// Returns the desired tasks, and the newest task of each slot whose restart policy allows no
/// successor.
pub fn slot_holders<'a>(tasks: &[&'a Arc<Task>]) -> Vec<&'a Arc<Task>> {
    let mut newest: IdMap<_, _> = tasks
        .iter()
        .filter(|task| task.is_stopped_for_good())
        .map(|task| (slot_key(task), *task))
        .collect();
    for task in tasks {
        if let Some(other) = newest.get_mut(&slot_key(task)) {
            *other = std::cmp::max_by_key(*other, task, |task| slot_rank(task));
        }
    }

    tasks
        .iter()
        .copied()
        .filter(|task| is_desired(task))
        .chain(newest.into_values().filter(|task| task.is_stopped_for_good()))
        .collect()
}

/// The task with the highest rank represents its slot. A desired task goes before a newer one that
/// an update has abandoned.
pub fn slot_rank(task: &Task) -> impl Ord + use<> {
    (is_desired(task), task.created_at, task.id)
}

/// The first kind explains a service best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    NotRestarted,
    Restarting,
    Blocked,
    Unhealthy,
    Slow,
}

#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    /// The task whose status explains the fault. For a restart it is the one that ended, if the
    /// history still has it.
    pub(crate) task: Arc<Task>,
}

impl Fault {
    /// `task` holds its slot. `ended` is the newest task of that slot that ended by itself.
    pub(crate) fn find(
        state: &State,
        task: &Arc<Task>,
        ended: Option<&Arc<Task>>,
        now: Timestamp,
    ) -> Option<Self> {
        // A task that has restarted in place is its own predecessor.
        let crash = task.last_crash().map(Arc::new);
        let ended = crash.as_ref().or(ended);

        let (kind, task) = match task.status.state {
            // The end of a run in a loop keeps the fault until the successor exists.
            TaskState::Complete
                if task.desired_state != TaskState::Running
                    && !has_limited_restarts(state, task)
                    && !is_missed(state, task) =>
            {
                return None;
            }
            _ if !is_desired(task) => (FaultKind::NotRestarted, task),
            TaskState::Failed | TaskState::Rejected => (FaultKind::Restarting, task),
            _ if task.stays_unhealthy(task.created_at, now) => (FaultKind::Unhealthy, task),
            _ if is_blocked(state, task, now) => (FaultKind::Blocked, task),
            _ if is_restarting(state, task, ended, now) => {
                (FaultKind::Restarting, ended.unwrap_or(task))
            }
            _ if is_slow_to_listen(task, now) => (FaultKind::Slow, task),
            _ if is_slow_start(task, now) && task.status.err.is_empty() => (FaultKind::Slow, task),
            _ => return None,
        };

        Some(Self { kind, task: Arc::clone(task) })
    }
}

/// A program may open its port late, so only the verdict turns this wait into an error.
fn is_slow_to_listen(task: &Task, now: Timestamp) -> bool {
    task.awaits_port_since().is_some_and(|since| now.since(since) > ERROR_GRACE)
}

/// Whether the task should restart even after the exit code 0, but may have used up its attempts.
fn has_limited_restarts(state: &State, task: &Task) -> bool {
    if task.job_iteration.is_some() {
        return false;
    }

    let policy = state.spec(task.spec).and_then(|spec| spec.template.restart_policy.as_ref());
    policy.is_some_and(|policy| {
        policy.condition == RestartCondition::Any && policy.max_attempts > Some(0)
    })
}

fn is_blocked(state: &State, task: &Task, now: Timestamp) -> bool {
    if task.status.state >= TaskState::Running || task.status.err.is_empty() {
        return false;
    }

    // A stopping task may still hold the port or the memory that its successor needs.
    let predecessor =
        task.awaited_task().and_then(|id| state.task(id)).filter(|old| !old.is_absent());
    let is_certain = is_unschedulable(task) && !task.is_part_of_update() && predecessor.is_none();
    if is_certain {
        return true;
    }

    now.since(task.created_at) > ERROR_GRACE
        && predecessor.is_none_or(|old| Phase::of(old, state) != Phase::Stopping)
}

/// Whether the task repeats one that ended by itself, and has not yet run twice as long as that
/// one.
fn is_restarting(state: &State, task: &Task, ended: Option<&Arc<Task>>, now: Timestamp) -> bool {
    let ended_at = match ended {
        // The task is the next run of a program that may exit.
        Some(ended)
            if ended.status.state == TaskState::Complete
                && !CleanExit::of_task(state, ended).is_fault() =>
        {
            None
        }
        Some(ended) if is_recycled(state, ended) => None,
        Some(ended) => (ended.spec == task.spec).then_some(ended.updated_at),
        // The history no longer has the task that ended, if there was one.
        None => task.failures.last().map(|failure| failure.at),
    };

    let Some(ended_at) = ended_at.filter(|at| task.created_at.since(*at) < SUCCESSION) else {
        return false;
    };
    let Some(running_since) = task.up_since() else { return true };

    // The stop of an engine or a host says nothing about the program.
    let cause = ended.and_then(|ended| ended.status.cause.as_ref());
    if cause.is_some_and(|cause| cause.engine_stopped) {
        return false;
    }

    let last_run = ended
        .and_then(|ended| ended.up_since())
        .map_or(Duration::ZERO, |start| ended_at.since(start));
    let may_be_loop = last_run < Task::LONG_RUN || task.failures.len() > 1;
    may_be_loop && now.since(running_since) < probation(last_run)
}

/// Returns how long a slot must run after a failure to show that it is in no crash loop.
#[must_use]
pub fn probation(failed_run: Duration) -> Duration {
    failed_run.saturating_mul(2).clamp(PROBATION_MIN, PROBATION_MAX)
}

/// Returns the newest task of each slot that ended by itself and was replaced. The completion of a
/// job's task does not count.
pub(crate) fn last_ended<'a>(tasks: &[&'a Arc<Task>]) -> IdMap<SlotKey, &'a Arc<Task>> {
    let mut newest = IdMap::<SlotKey, &Arc<Task>>::default();
    let is_completed_job =
        |task: &Task| task.job_iteration.is_some() && task.status.state == TaskState::Complete;

    for task in tasks
        .iter()
        .filter(|task| ended_by_itself(task) && !is_desired(task) && !is_completed_job(task))
    {
        let entry = newest.entry(slot_key(task)).or_insert(task);
        if entry.created_at < task.created_at {
            *entry = task;
        }
    }

    newest
}

/// Caches [`is_up_to_date`], which copies two templates for each task of an earlier one.
#[derive(Default)]
pub struct SpecComparisons {
    /// The node matters only if the placement has changed.
    depends_on_node: IdMap<SpecId, bool>,
    results: IdMap<(SpecId, Option<NodeId>), bool>,
}

impl SpecComparisons {
    pub fn is_up_to_date(&mut self, state: &State, task: &Task) -> bool {
        if task.is_canary() {
            return true; // The planner stops an outdated one at once.
        }
        if task.job_iteration.is_some() {
            return is_up_to_date(state, task);
        }

        let depends_on_node = *self.depends_on_node.entry(task.spec).or_insert_with(|| {
            let current = task
                .service_id
                .and_then(|id| state.service(id))
                .map(|service| &service.current.spec.task_template.placement);
            current != state.spec(task.spec).map(|spec| &spec.template.placement)
        });
        let node = if depends_on_node { task.node_id } else { None };

        *self.results.entry((task.spec, node)).or_insert_with(|| is_up_to_date(state, task))
    }
}

pub fn container_id(task: &Task) -> &str {
    task.status.container_status.as_ref().map_or("", |container| &container.container_id)
}

pub fn has_container(task: &Task) -> bool {
    task.status.state >= TaskState::Starting
        && task.status.state != TaskState::Rejected
        && !container_id(task).is_empty()
}

/// Returns the image without its digest.
pub fn image_name(template: &TaskSpec) -> &str {
    template
        .container_spec
        .as_ref()
        .and_then(|container| container.image.split('@').next())
        .unwrap_or_default()
}

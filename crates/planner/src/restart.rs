//! Decides whether a task that ended or lost its node is restarted, and how long its replacement waits.

use crate::{
    leaving::{self, is_leaving},
    orchestrate::Work,
    scheduler::filters::Request,
    slots::{SlotKey, is_held, is_live, is_wanted},
    template::RestartRules,
};
use std::{sync::Arc, time::Duration};
use swarm_state::{NodeFailure, StartBehind, Task};
use swarm_types::{Availability, RestartCondition, TaskState, Timestamp};

/// The minimum timeout for a predecessor to stop.
const OLD_TASK_WAIT: Duration = Duration::from_secs(60);
/// The time after the stop grace period in which the agent kills a task and reports its end.
const KILL_ROOM: Duration = Duration::from_secs(10);
/// A failure lowers the rank of its node for this long.
pub(crate) const FAILURE_WINDOW: Duration = Duration::from_secs(5 * 60);
/// The length of a slot's failure history. It suffices to detect a node with too many failures.
const FAILURES_KEPT: usize = 10;

/// Whether the task is assigned to a node and has not ended.
pub(crate) fn is_on_node(task: &Task) -> bool {
    task.node_id.is_some() && TaskState::Assigned <= task.status.state && !task.status.state.is_terminal()
}

/// Whether the task completed, failed or was rejected, as opposed to being shut down or orphaned.
pub(crate) fn ended_by_itself(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
}

/// Whether the restart policy allows a replacement. The loss of a node uses no attempt, but the condition `none` forbids a restart even
/// then.
pub(crate) fn allows(rules: &RestartRules, task: &Task) -> bool {
    let by_itself = ended_by_itself(task);
    match rules.condition {
        RestartCondition::None => return false,
        RestartCondition::OnFailure if task.status.state == TaskState::Complete => return false,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    if !by_itself || rules.max_attempts == 0 {
        return true;
    }
    let attempts = if rules.window.is_zero() {
        task.restarts.len()
    } else {
        // `updated_at` comes from the leader's clock. The agent's clock may be wrong.
        task.restarts.iter().filter(|at| task.updated_at.since(**at) < rules.window).count()
    };
    (attempts as u64) < rules.max_attempts
}

/// Applies the restart policy of the task's own template.
pub(crate) fn may_follow(work: &Work<'_, '_>, task: &Task) -> bool {
    work.pass.template(task.spec).is_none_or(|template| allows(&template.restart, task))
}

/// Stops a task that ended or lost its node, and creates a replacement if the policy allows it.
pub(crate) fn restart(work: &mut Work<'_, '_>, key: SlotKey, task: &Task) {
    let allowed = may_follow(work, task);
    let tasks = work.tasks(key);
    let has_heir = tasks.iter().any(|t| t.id != task.id && is_live(t) && !is_leaving(t) && !work.is_dirty(t));
    let behind = makes_way(&tasks, task).map(|old| StartBehind { task: old.id, until: Timestamp::default() });
    let taken_back = work.is_taken_back(task);
    work.stop(key, task.id, allowed || has_heir);
    if !allowed || has_heir {
        return;
    }
    let now = work.pass.now;
    let template = work.template();
    let node_at_fault = !ended_by_itself(task);
    let node = work.pass.node(task.node_id);
    let leaves_node =
        task.node_id.is_some() && node.is_none_or(|n| n.api.spec.availability == Availability::Drain || !work.is_alive(Some(n.api.id)));
    let delay = if node_at_fault || leaves_node || taken_back { Duration::ZERO } else { template.restart.delay };
    let behind = behind.or_else(|| start_behind(work, key));
    let same_template = task.spec == work.service().current.template;
    let (restarts, failures) = heritage(work, task);
    // An update waits for the replacement of its task if that task lost its node before it ran. A rollback waits for the replacement of the
    // task that caused it.
    let by_update = taken_back || node_at_fault && same_template && task.by_update && task.running_since.is_none();
    let moving_until = task.moving_until.filter(|until| now < *until && task.running_since.is_none());
    work.create(key, |new| {
        new.moving_until = moving_until;
        new.start_after = (!delay.is_zero()).then(|| now.after(delay));
        new.start_behind = behind;
        new.restarts = restarts;
        new.failures = failures;
        new.by_update = by_update;
    });
}

/// Returns the restart and failure history that the task's successor inherits.
pub(crate) fn heritage(work: &Work<'_, '_>, task: &Task) -> (Vec<Timestamp>, Vec<NodeFailure>) {
    let now = work.pass.now;
    let same_template = task.spec == work.service().current.template;
    let mut restarts = if same_template { task.restarts.clone() } else { Vec::new() };
    let mut failures = if same_template { task.failures.clone() } else { Vec::new() };
    if ended_by_itself(task) {
        restarts.push(now);
    }
    keep_newest(&mut restarts, usize::try_from(work.template().restart.max_attempts).unwrap_or(usize::MAX));
    failures.retain(|f| now.since(f.at) < FAILURE_WINDOW);
    if let (TaskState::Failed | TaskState::Rejected, Some(node)) = (task.status.state, task.node_id) {
        failures.push(NodeFailure { node, at: now });
    }
    keep_newest(&mut failures, FAILURES_KEPT);
    (restarts, failures)
}

fn keep_newest<T>(list: &mut Vec<T>, count: usize) {
    let surplus = list.len().saturating_sub(count);
    list.drain(..surplus);
}

/// Returns the task that a new task must wait for: the newest of the slot that is stopping on a live node.
///
/// Docker starts the new task after at most a minute, even during the old task's stop grace period. The planner waits for the whole period,
/// so that a short timeout never gives a volume two writers.
pub(crate) fn start_behind(work: &Work<'_, '_>, key: SlotKey) -> Option<StartBehind> {
    let tasks = work.tasks(key);
    let stopping = tasks.iter().rfind(|t| is_stopping(work, t))?;
    let grace = work.pass.template(stopping.spec).map_or(Duration::ZERO, |t| t.stop_grace);
    Some(StartBehind { task: stopping.id, until: work.pass.now.after(OLD_TASK_WAIT.max(grace.saturating_add(KILL_ROOM))) })
}

/// Whether the task is being stopped on a node that can report its end.
fn is_stopping(work: &Work<'_, '_>, task: &Task) -> bool {
    !is_wanted(task) && is_on_node(task) && work.is_alive(task.node_id)
}

/// Returns the time until which the task may be neither started nor replaced, or `None` if it need not wait.
pub(crate) fn waits_until(work: &Work<'_, '_>, key: SlotKey, task: &Task) -> Option<Timestamp> {
    let now = work.pass.now;
    if let Some(after) = task.start_after.filter(|after| now < *after) {
        return Some(after);
    }
    let behind = task.start_behind.filter(|behind| now < behind.until)?;
    work.tasks(key).iter().any(|t| t.id != task.id && is_stopping(work, t)).then_some(behind.until)
}

/// Returns the live predecessor that stops as soon as `task` is ready.
pub(crate) fn makes_way<'t>(tasks: &'t [Arc<Task>], task: &Task) -> Option<&'t Arc<Task>> {
    let behind = task.start_behind.filter(|behind| behind.until.is_zero())?;
    tasks.iter().find(|t| t.id == behind.task && is_live(t))
}

/// Starts the slot's tasks whose desired state is `ready` and whose wait is over. Performs the handovers that are possible.
pub(crate) fn open_gates(work: &mut Work<'_, '_>, key: SlotKey) {
    let goal = work.goal();
    for mut task in work.tasks(key).iter().cloned() {
        if task.desired_state != TaskState::Ready || task.status.state.is_terminal() {
            continue;
        }
        if is_held(&task) {
            if let Some(after) = task.start_after.filter(|after| work.pass.now < *after) {
                work.look_again(after, key);
                continue;
            }
            let tasks = work.tasks(key);
            if let Some(old) = makes_way(&tasks, &task) {
                if !is_prepared(work, &task, old) || !leaving::may_go_down(work, old) {
                    continue;
                }
                work.stop(key, old.id, true);
            }
            let behind = start_behind(work, key);
            work.edit(key, task.id, |task| task.start_behind = behind);
            Arc::make_mut(&mut task).start_behind = behind;
        }
        match waits_until(work, key, &task) {
            Some(at) => work.look_again(at, key),
            None => work.edit(key, task.id, |task| {
                task.desired_state = goal;
                task.start_after = None;
                task.start_behind = None;
            }),
        }
    }
}

/// Whether `task` is ready, or is unschedulable and fits once `old` stops, alone or as part of a swap.
fn is_prepared(work: &mut Work<'_, '_>, task: &Task, old: &Task) -> bool {
    if task.status.state >= TaskState::Ready || is_refused(task) && work.pass.exchanges.contains(&task.id) {
        return true;
    }
    let (Some(template), Some(node)) = (work.pass.template(task.spec).filter(|_| is_refused(task)), old.node_id) else { return false };
    let request = Request::of(work.pass.state, work.id, template);
    let templates = work.pass.templates;
    work.pass.loads.without(old, templates, |loads| request.check(node, loads).is_ok())
}

/// Whether the scheduler found no node or no address for the task.
pub(crate) fn is_refused(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && !task.status.err.is_empty()
}

/// Clears `replaced` on a task whose successor is gone.
pub(crate) fn keep_without_heir(work: &mut Work<'_, '_>, key: SlotKey) {
    let tasks = work.tasks(key);
    let mut wanted = tasks.iter().filter(|t| is_wanted(t));
    let is_moving = |t: &Task| t.moving_until.is_some_and(|until| work.pass.now < until);
    if let (Some(only), None) = (wanted.next().filter(|t| t.replaced && !is_moving(t)), wanted.next()) {
        work.edit(key, only.id, |task| task.replaced = false);
    }
}

//! Moves tasks off drained nodes with the parallelism and order of the service's updates. A drain therefore takes down no more replicas
//! than an update does.

use crate::{
    defaults::PROGRESS_DEADLINE,
    orchestrate::Work,
    restart::{ended_by_itself, heritage, is_refused, may_follow, restart, start_behind},
    slots::{SlotKey, is_live, is_wanted},
    updater::pace,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Node, StartBehind, Task};
use swarm_types::{Availability, NodeState, TaskState, Timestamp};

/// Whether the node's availability is `drain` and the node is not down.
pub(crate) fn is_drained(node: &Node) -> bool {
    node.api.status.state != NodeState::Down && node.api.spec.availability == Availability::Drain
}

/// Whether the task stays on a drained node only until its successor runs or is ready.
pub(crate) fn is_leaving(task: &Task) -> bool {
    task.replaced && task.moving_until.is_some() && is_wanted(task)
}

/// Returns the slots with tasks on drained nodes. They are reconciled together, because each finished move allows the next one.
pub(crate) fn slots(work: &Work<'_, '_>) -> BTreeSet<SlotKey> {
    if work.is_global || work.is_job {
        return BTreeSet::new(); // Their tasks stop at once, without a handover.
    }
    let (pass, id) = (&work.pass, work.id);
    let nodes = pass.drained.iter().filter(|node| pass.loads.of_service_on(id, **node).all > 0);
    let tasks = nodes.flat_map(|node| pass.state.tasks_of_node(*node));
    tasks.filter(|task| task.service_id == Some(id) && is_wanted(task)).map(|task| SlotKey::of(task)).collect()
}

/// Advances the move of a live task off its drained node.
pub(crate) fn leave(work: &mut Work<'_, '_>, key: SlotKey, task: &Task) {
    let others: Vec<Arc<Task>> = work.tasks(key).iter().filter(|t| t.id != task.id && is_wanted(t)).cloned().collect();
    if task.status.state != TaskState::Running || !may_follow(work, task) {
        return restart(work, key, task); // A handover needs a running task and a successor.
    }
    if !is_leaving(task) {
        return begin(work, key, task, &others);
    }
    let until = task.moving_until.unwrap_or_default();
    let heir = others.iter().find(|t| is_live(t) && t.created_at > task.created_at);
    if work.pass.now < until && !heir.is_some_and(|heir| heir.status.state == TaskState::Running || is_refused(heir)) {
        return work.look_again(until, key);
    }
    if heir.is_some() { work.stop(key, task.id, true) } else { restart(work, key, task) }
}

/// Creates the task's successor if the parallelism allows another move.
fn begin(work: &mut Work<'_, '_>, key: SlotKey, task: &Task, others: &[Arc<Task>]) {
    let service = work.service();
    let until = work.pass.now.after(PROGRESS_DEADLINE);
    if others.iter().any(|t| is_live(t) && t.created_at < task.created_at) {
        return; // The older task moves first.
    }
    if others.iter().any(|t| is_live(t)) {
        // An update has created the successor already.
        return work.edit(key, task.id, |task| (task.replaced, task.moving_until) = (true, Some(until)));
    }
    if service.rollout.is_some() && work.is_dirty(task) {
        return; // The running update replaces the task, or ends first.
    }
    let (parallelism, start_first) = pace(&service);
    if on_the_move(work) >= parallelism {
        return; // The end of another move triggers the next attempt.
    }
    work.moving = work.moving.map(|count| count + 1);
    work.edit(key, task.id, |task| (task.replaced, task.moving_until) = (true, Some(until)));
    let behind = if start_first { start_behind(work, key) } else { Some(StartBehind { task: task.id, until: Timestamp::default() }) };
    let (restarts, failures) = heritage(work, task);
    work.look_again(until, key);
    work.create(key, |new| {
        new.start_behind = behind;
        new.moving_until = Some(until);
        (new.restarts, new.failures) = (restarts, failures);
    });
}

/// Keeps a task whose node is no longer drained, unless its successor already runs.
pub(crate) fn stay(work: &mut Work<'_, '_>, key: SlotKey, task: &Task) {
    if work.is_dirty(task) {
        return work.edit(key, task.id, |task| task.moving_until = None);
    }
    let tasks = work.tasks(key);
    let others = || tasks.iter().filter(|t| t.id != task.id && is_wanted(t));
    if others().any(|t| t.status.state == TaskState::Running) {
        return work.stop(key, task.id, true);
    }
    for other in others() {
        work.stop(key, other.id, true);
    }
    work.edit(key, task.id, |task| (task.replaced, task.moving_until) = (false, None));
}

/// Returns the time until which the slot's move counts against the parallelism, or `None` if it does not count.
pub(crate) fn moves_until(tasks: &[Arc<Task>], now: Timestamp) -> Option<Timestamp> {
    if tasks.iter().any(|t| is_live(t) && is_refused(t)) {
        return None; // An unschedulable task must not block other slots.
    }
    let on_the_way = |t: &&Arc<Task>| is_leaving(t) || is_live(t) && t.status.state < TaskState::Running;
    tasks.iter().filter(on_the_way).filter_map(|t| t.moving_until).filter(|until| now < *until).max()
}

/// Counts the slots with an unfinished move or an unfinished replacement by the running update.
fn on_the_move(work: &mut Work<'_, '_>) -> usize {
    if let Some(count) = work.moving {
        return count;
    }
    let now = work.pass.now;
    let is_updating = work.service().rollout.is_some();
    let mut count = 0;
    for key in work.all_slots() {
        let tasks = work.tasks(key);
        let updated = tasks.iter().filter(|t| is_updating && t.by_update && is_live(t) && t.status.state < TaskState::Running);
        let updated = updated.map(|t| t.created_at.after(PROGRESS_DEADLINE)).filter(|until| now < *until).max();
        if let Some(until) = moves_until(&tasks, now).or(updated) {
            work.pass.marks.due(until, work.id, None);
            count += 1;
        }
    }
    work.moving = Some(count);
    count
}

/// Whether `old` may stop before its successor runs. If `old` is running, this uses up one of the slots that the parallelism allows to be
/// down. Updates and drains share that budget.
pub(crate) fn may_go_down(work: &mut Work<'_, '_>, old: &Task) -> bool {
    if old.status.state != TaskState::Running {
        return true;
    }
    let (parallelism, _) = pace(&work.service());
    let down = match work.down {
        Some(down) => down,
        None => work.all_slots().into_iter().filter_map(|key| down_until(work, key)).count(),
    };
    let may = down < parallelism;
    work.down = Some(down + usize::from(may));
    may
}

/// Whether a successor of `old` failed after `old` had ended. The slot is then down because of the failure, and an update that tolerates
/// failures does not wait for it. Compares log indexes, because clocks may differ.
fn has_failed_since(tasks: &[Arc<Task>], old: &Task) -> bool {
    tasks.iter().any(|t| t.created_at > old.created_at && ended_by_itself(t) && t.version > old.version)
}

/// Returns the time until which the slot counts as deliberately down, and schedules a pass for that time. A slot is deliberately down while
/// the planner has stopped its old task and the new one does not run yet.
pub(crate) fn down_until(work: &mut Work<'_, '_>, key: SlotKey) -> Option<Timestamp> {
    let tasks = work.tasks(key);
    if tasks.iter().any(|t| is_wanted(t) && t.status.state == TaskState::Running) {
        return None;
    }
    let new = tasks.iter().rfind(|t| is_live(t))?;
    // Both tasks are checked: the reaper may have deleted the old one, and the flags of the new one do not cover every cause.
    let ran_last = tasks.iter().rfind(|t| t.running_since.is_some() && t.id != new.id);
    let was_stopped = ran_last.is_some_and(|old| match old.status.state {
        TaskState::Shutdown => !has_failed_since(&tasks, old),
        state => !state.is_terminal(),
    });
    let on_purpose = new.by_update || (new.moving_until.is_some() || was_stopped) && !is_refused(new);
    let until = new.created_at.after(PROGRESS_DEADLINE);
    let is_down = on_purpose && work.pass.now < until;
    is_down.then(|| {
        work.pass.marks.due(until, work.id, None);
        until
    })
}

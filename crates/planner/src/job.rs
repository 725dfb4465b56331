//! Reconciles jobs, whose tasks run to completion: a fixed number of them, or one on every node.
//!
//! Every update of a job starts a new iteration, which removes the earlier tasks and runs the whole job again. A slot is finished when a
//! task of the current iteration completes or the restart policy allows no further attempt.

use crate::{
    global::{Home, home},
    lost,
    marks::Mark,
    orchestrate::{Seen, Work},
    reaper,
    replicated::may_run_tasks,
    restart::{may_follow, open_gates, restart, start_behind, waits_until},
    slots::{Occupancy, SlotKey, is_live, is_wanted},
};
use std::collections::BTreeSet;
use swarm_state::Task;
use swarm_types::{ReplicatedJob, TaskState};

/// Returns a job's maximum concurrency and its total number of completions.
#[must_use]
pub fn size(job: &ReplicatedJob) -> (u64, u64) {
    let concurrent = job.max_concurrent.unwrap_or(1);
    (concurrent, job.total_completions.unwrap_or(concurrent))
}

pub(crate) fn orchestrate(work: &mut Work<'_, '_>, mark: &Mark) -> Seen {
    let keys = work.marked(mark);
    for key in &keys {
        if work.is_full() {
            return Seen::Part;
        }
        lost::end_lost(work, *key);
        tend(work, *key);
    }
    let started = if work.is_global { Seen::All } else { start_slots(work) };
    let reaped = keys.into_iter().map(|key| reaper::reap(work, key)).max();
    started.max(reaped.unwrap_or(Seen::All))
}

/// Removes the tasks of earlier iterations, and restarts tasks that failed or lost their node.
fn tend(work: &mut Work<'_, '_>, key: SlotKey) {
    let home = if work.is_global { home(work, key) } else { Home::Open };
    if home == Home::Gone {
        return work.remove_all(key);
    }
    for task in work.tasks(key).iter() {
        if !is_present(work, task) {
            work.remove(key, task);
        } else if !is_wanted(task) {
            work.settle(key, task);
        } else if task.status.state == TaskState::Complete {
            // The task stays as the record of the completion.
        } else if home == Home::Closed {
            let frees_slot = may_follow(work, task);
            work.stop(key, task.id, frees_slot);
        } else if home == Home::Unfit {
            work.stop(key, task.id, true);
        } else if task.status.state.is_terminal() {
            match waits_until(work, key, task) {
                Some(at) => work.look_again(at, key),
                None => restart(work, key, task),
            }
        } else if !work.is_global && task.node_id.is_some() && !may_run_tasks(work.pass.node(task.node_id).map(|n| &**n)) {
            restart(work, key, task);
        }
    }
    if work.is_global && home == Home::Open && Occupancy::of(&work.tasks(key)) == Occupancy::Free {
        let behind = start_behind(work, key);
        work.create(key, |task| task.start_behind = behind);
    }
    open_gates(work, key);
}

fn is_present(work: &Work<'_, '_>, task: &Task) -> bool {
    task.job_iteration == work.service().job.map(|job| job.job_iteration)
}

/// Starts as many slots as the concurrency allows, lowest numbers first.
fn start_slots(work: &mut Work<'_, '_>) -> Seen {
    let service = work.service();
    let Some((concurrent, total)) = service.current.spec.mode.replicated_job.as_ref().map(size) else { return Seen::All };
    let stored = work.view.into_iter().flat_map(|v| v.slots()).map(|(key, _)| key);
    let keys: BTreeSet<SlotKey> = stored.chain(work.pass.touched(work.id)).collect();
    let taken: BTreeSet<SlotKey> = keys.into_iter().filter(|key| work.is_taken(*key)).collect();
    let active = taken.iter().filter(|key| work.tasks(**key).iter().any(|t| is_live(t))).count() as u64;
    let left = total.saturating_sub(taken.len() as u64);
    let mut missing = left.min(concurrent.saturating_sub(active));
    for number in 1.. {
        let key = SlotKey::Number(number);
        if missing == 0 {
            break;
        }
        if taken.contains(&key) {
            continue;
        }
        if work.is_full() {
            return Seen::Slots;
        }
        let behind = start_behind(work, key);
        work.create(key, |task| task.start_behind = behind);
        missing -= 1;
    }
    Seen::All
}

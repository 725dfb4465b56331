//! Reconciles jobs, whose tasks run to completion: a fixed number of them, or one on every node.
//!
//! Every update of a job starts a new iteration, which removes the earlier tasks and runs the whole job again. A slot is finished when a
//! task of the current iteration completes or the restart policy allows no further attempt.

use super::{
    global::{NodeEligibility, eligibility},
    handover::start_ready_tasks,
    orphans, reaper,
    restart::{restart, should_restart, stopping_predecessor, waits_until},
    service_pass::ServicePass,
};
use crate::{
    dirty_set::DirtySlots,
    plan::Progress,
    predicates::{is_desired, is_live, may_run_tasks},
    service_status::job_size,
    slots::{Occupancy, SlotKey},
};
use std::collections::BTreeSet;
use swarm_state::Task;
use swarm_types::TaskState;

pub(crate) fn reconcile_job(pass: &mut ServicePass<'_, '_>, dirty: &DirtySlots) -> Progress {
    let keys = pass.dirty_keys(dirty);
    for key in &keys {
        if pass.is_full() {
            return Progress::Partial;
        }
        orphans::end_lost_tasks(pass, *key);
        reconcile_slot(pass, *key);
    }
    let started = if pass.is_global { Progress::Complete } else { start_slots(pass) };
    let reaped = keys.into_iter().map(|key| reaper::reap(pass, key)).max();
    started.max(reaped.unwrap_or(Progress::Complete))
}

/// Removes the tasks of earlier iterations, and restarts tasks that failed or lost their node.
fn reconcile_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let eligibility = if pass.is_global { eligibility(pass, key) } else { NodeEligibility::Eligible };
    if eligibility == NodeEligibility::Deleted {
        return pass.remove_all(key);
    }
    for task in pass.tasks(key).iter() {
        if !is_current_iteration(pass, task) {
            pass.remove(key, task);
        } else if !is_desired(task) {
            pass.finish_stopping(key, task);
        } else if task.status.state == TaskState::Complete {
            // The task stays as the record of the completion.
        } else if eligibility == NodeEligibility::Unavailable {
            let frees_slot = should_restart(pass, task);
            pass.stop(key, task.id, frees_slot);
        } else if eligibility == NodeEligibility::Unsuitable {
            pass.stop(key, task.id, true);
        } else if task.status.state.is_terminal() {
            match waits_until(pass, key, task) {
                Some(at) => pass.recheck_at(at, key),
                None => restart(pass, key, task),
            }
        } else if !pass.is_global && task.node_id.is_some() && !may_run_tasks(pass.planning.node(task.node_id).map(|n| &**n)) {
            restart(pass, key, task);
        }
    }
    if pass.is_global && eligibility == NodeEligibility::Eligible && Occupancy::of(&pass.tasks(key)) == Occupancy::Free {
        let predecessor = stopping_predecessor(pass, key);
        pass.create(key, |task| task.predecessor = predecessor.map(Box::new));
    }
    start_ready_tasks(pass, key);
}

fn is_current_iteration(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    task.job_iteration == pass.service().job.map(|job| job.job_iteration)
}

/// Starts as many slots as the concurrency allows, lowest numbers first.
fn start_slots(pass: &mut ServicePass<'_, '_>) -> Progress {
    let service = pass.service();
    let Some((concurrent, total)) = service.current.spec.mode.replicated_job.as_ref().map(job_size) else { return Progress::Complete };
    let taken: BTreeSet<SlotKey> = pass.all_slots().into_iter().filter(|key| pass.is_taken(*key)).collect();
    let active = taken.iter().filter(|key| pass.tasks(**key).iter().any(|t| is_live(t))).count() as u64;
    let remaining = total.saturating_sub(taken.len() as u64);
    let mut missing = remaining.min(concurrent.saturating_sub(active));
    for number in 1.. {
        let key = SlotKey::Number(number);
        if missing == 0 {
            break;
        }
        if taken.contains(&key) {
            continue;
        }
        if pass.is_full() {
            return Progress::SlotsOnly;
        }
        let predecessor = stopping_predecessor(pass, key);
        pass.create(key, |task| task.predecessor = predecessor.map(Box::new));
        missing -= 1;
    }
    Progress::Complete
}

//! Reconciles jobs, whose tasks run to completion: a fixed number of them, or one on every node.
//!
//! Every update of a job starts a new iteration, which removes the earlier tasks and runs the whole
//! job again. A slot is finished when a task of the current iteration completes or the restart
//! policy allows no further attempt.

use super::{
    orphans, reaper,
    replacement::{step, stop_cause::StopCause},
    service_pass::ServicePass,
    slot::reconcile_slot,
};
use crate::{dirty_set::DirtySlots, plan::Progress, slots::SlotKey};
use std::collections::BTreeSet;
use swarm_specs::{
    predicates::{is_live, is_stop_final},
    service_status::job_size,
};
use swarm_types::TaskState;

pub(crate) fn reconcile_job(pass: &mut ServicePass<'_, '_>, dirty: &DirtySlots) -> Progress {
    let progress = reconcile_slots(pass, dirty);
    if pass.service().is_cancelled() {
        stop_unstarted_tasks(pass);
    }
    progress
}

fn reconcile_slots(pass: &mut ServicePass<'_, '_>, dirty: &DirtySlots) -> Progress {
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

/// A container that has started may finish. A stopped task keeps its slot, so the job counts as
/// failed and the next deployment runs it.
fn stop_unstarted_tasks(pass: &mut ServicePass<'_, '_>) {
    for key in pass.all_slots() {
        for task in pass.tasks(key).iter() {
            if !is_stop_final(task) && task.status.state < TaskState::Starting {
                pass.shut_down(key, task.id, StopCause::RunEnded, false);
            }
        }
    }
}

/// Starts as many slots as the concurrency allows, lowest numbers first.
fn start_slots(pass: &mut ServicePass<'_, '_>) -> Progress {
    let service = pass.service();
    let Some((concurrent, total)) = service.current.spec.mode.replicated_job.as_ref().map(job_size)
    else {
        return Progress::Complete;
    };

    let taken: BTreeSet<SlotKey> =
        pass.all_slots().into_iter().filter(|key| pass.is_taken(*key)).collect();
    let active =
        taken.iter().filter(|key| pass.tasks(**key).iter().any(|t| is_live(t))).count() as u64;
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

        step::fill(pass, key);
        missing -= 1;
    }

    Progress::Complete
}

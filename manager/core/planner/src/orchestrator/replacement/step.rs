//! Writes the steps of a replacement into the tasks of its slot.

use super::{
    predecessor::{running_predecessor, stopping_predecessor},
    request::{OnFailure, Replacement},
    restart::inherited_history,
    settings::{UpdateSettings, ready_timeout},
    stop_cause::StopCause,
};
use crate::{orchestrator::service_pass::ServicePass, slots::SlotKey};
use std::{cmp::Reverse, sync::Arc};
use swarm_specs::predicates::{is_desired, is_live, is_on_node};
use swarm_state::Task;
use swarm_types::TaskState;

/// Creates the successor. The most advanced task of the slot stays until the successor runs or is
/// ready, and the others stop.
pub(crate) fn begin(
    pass: &mut ServicePass<'_, '_>,
    Replacement { key, start_first, on_failure, .. }: Replacement,
) {
    let now = pass.planning.now;
    let (deadline, target) = match on_failure {
        OnFailure::FailUpdate => (None, None),
        OnFailure::Retry => (Some(now.after(ready_timeout(&pass.service()))), None),
        OnFailure::KeepOld(rebalance) => {
            let settings = UpdateSettings::of(&pass.service());
            let deadline = now.after(settings.progress_timeout.saturating_add(settings.monitor));
            (Some(deadline), rebalance.map(|planned| planned.to))
        }
    };

    let tasks = pass.tasks(key);
    // With stop-first, only a running task is worth keeping while the new one pulls its image. A
    // task without a node never is.
    let is_worth_keeping = |t: &&Arc<Task>| {
        is_live(t) && (start_first && is_on_node(t) || t.status.state == TaskState::Running)
    };
    // A task in a crash loop runs for a moment after each restart, and must not displace one that
    // works.
    let old = tasks
        .iter()
        .filter(is_worth_keeping)
        .max_by_key(|t| (t.status.current_state(), Reverse(t.last_crash_at()), t.created_at));

    for task in
        tasks.iter().filter(|task| is_desired(task) && old.is_none_or(|old| old.id != task.id))
    {
        pass.stop(key, task.id, StopCause::Outdated);
    }
    if let Some(old) = old {
        pass.edit(key, old.id, |task| {
            task.give_up_slot();
            if let Some(deadline) = deadline {
                task.join_move(deadline);
            }
            if let OnFailure::KeepOld(rebalance) = on_failure {
                task.begin_relocation(rebalance);
            }
        });
    }

    let predecessor = match old {
        Some(old) if !start_first => Some(running_predecessor(old)),
        _ => stopping_predecessor(pass, key),
    };
    let (restarts, failures) = old.map(|old| inherited_history(pass, old)).unwrap_or_default();
    pass.create(key, |new| {
        new.node_id = target.or(new.node_id);
        new.wait_for(predecessor);
        new.restarts = restarts.into();
        new.failures = failures.into();

        if on_failure == OnFailure::FailUpdate {
            new.join_update();
        }
        if let Some(deadline) = deadline {
            new.join_move(deadline);
        }
    });
}

/// Gives a slot without a desired task a new one, which waits for the tasks that are still
/// stopping.
pub(crate) fn fill(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let predecessor = stopping_predecessor(pass, key);
    pass.create(key, |task| task.wait_for(predecessor));
}

/// Makes the old task the slot's own again. The caller stops the successor.
pub(super) fn keep(pass: &mut ServicePass<'_, '_>, key: SlotKey, old: &Task) {
    pass.edit(key, old.id, |task| {
        task.reclaim_slot();
        task.leave_move();
    });
}

//! Deletes the ended tasks that exceed the history limit of their slot.

use super::{
    scheduled_job::RETRIES,
    service_pass::{ServicePass, history_limit},
};
use crate::{plan::Progress, slots::SlotKey};
use swarm_specs::predicates::is_desired;
use swarm_state::State;
use swarm_types::{TaskSpec, TaskState};

/// A schedule keeps five runs of each of the four final states with tasks, and up to five runs
/// overlap.
const KEPT_RUNS_MAX: u64 = 25;

/// Returns how many tasks of one slot the state may hold. A history without a limit is the
/// operator's choice, and does not count.
#[must_use]
pub fn tasks_per_slot(state: &State, template: &TaskSpec, is_scheduled: bool) -> u64 {
    let attempts =
        template.restart_policy.as_ref().and_then(|policy| policy.max_attempts).unwrap_or_default();
    if is_scheduled {
        let retries = if attempts == 0 { RETRIES } else { attempts };
        return KEPT_RUNS_MAX.saturating_mul(retries.saturating_add(1));
    }

    // A task and its successor exist together under any limit.
    history_limit(state, attempts).max(2).unsigned_abs()
}

/// Deletes the slot's oldest ended tasks beyond the limit, which includes the running task. The
/// newest task always stays, because it carries the restart history.
pub(crate) fn reap(pass: &mut ServicePass<'_, '_>, key: SlotKey) -> Progress {
    // Otherwise the history of a sidecar would grow to the square of the limit.
    let is_beside_history = pass.primary(key).is_some_and(|primary| !is_desired(&primary));
    let limit = if is_beside_history { pass.history_limit.min(1) } else { pass.history_limit };
    if limit < 0 {
        // The history has no limit.
        return Progress::Complete;
    }

    let tasks = pass.tasks(key);
    let Some((_, older)) = tasks.split_last() else { return Progress::Complete };
    let older = match older.split_last() {
        // The scheduler needs this rejection to place the newest task.
        Some((last, rest)) if last.status.has_wrong_architecture() => rest,
        _ => older,
    };

    // Its agent would remove the container with the task. The oldest one has the most files.
    let now = pass.planning.now;
    let protected = older.iter().find_map(|task| Some((task.id, task.lost_files_until(now)?)));

    let mut surplus = tasks.len().saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX));
    for task in older {
        if surplus == 0 {
            break;
        }
        if let Some((id, until)) = protected
            && id == task.id
        {
            pass.recheck_at(until, key);
            continue;
        }

        if task.status.state.is_terminal()
            && !is_desired(task)
            && task.desired_state < TaskState::Remove
        {
            if pass.is_full() {
                return Progress::Partial;
            }
            pass.planning.delete(pass.id, key, task.id);
            surplus -= 1;
        }
    }

    Progress::Complete
}

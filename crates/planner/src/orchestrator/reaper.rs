//! Deletes the ended tasks that exceed the history limit of their slot.

use super::service_pass::ServicePass;
use crate::{plan::Progress, predicates::is_desired, slots::SlotKey};
use swarm_types::TaskState;

/// Deletes the slot's oldest ended tasks beyond the limit, which includes the running task. The newest task always stays, because it
/// carries the restart history.
pub(crate) fn reap(pass: &mut ServicePass<'_, '_>, key: SlotKey) -> Progress {
    // Otherwise the history of a sidecar would grow to the square of the limit.
    let is_beside_history = pass.primary(key).is_some_and(|primary| !is_desired(&primary));
    let limit = if is_beside_history { pass.history_limit.min(1) } else { pass.history_limit };
    let tasks = pass.tasks(key);
    let Some((_, older)) = tasks.split_last().filter(|_| limit >= 0) else { return Progress::Complete };
    let mut surplus = tasks.len().saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX));
    for task in older {
        if surplus == 0 {
            break;
        }
        if task.status.state.is_terminal() && !is_desired(task) && task.desired_state < TaskState::Remove {
            if pass.is_full() {
                return Progress::Partial;
            }
            pass.planning.delete(pass.id, key, task.id);
            surplus -= 1;
        }
    }
    Progress::Complete
}

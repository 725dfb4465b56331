//! Shortens the message of an update for the terminal.

use swarm_types::UpdateStatus;

/// Leaves out the id of the failed task, which says less than the reason after it.
pub(super) fn describe_update(status: &UpdateStatus) -> String {
    let Some(id) = status.failed_task else { return status.message.clone() };

    let without_id = status.message.replacen(&format!("task {id}"), "a task", 1);
    without_id.replacen("task: task: ", "task: ", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_task_is_left_out() {
        let id = swarm_types::TaskId::from_random([1; 16]);
        let message = format!("paused due to task {id}: task: non-zero exit (3)");
        let untyped = UpdateStatus { message: message.clone(), ..UpdateStatus::default() };
        let typed = UpdateStatus { failed_task: Some(id), ..untyped.clone() };

        assert_eq!(describe_update(&typed), "paused due to a task: non-zero exit (3)");
        assert_eq!(describe_update(&untyped), message);
    }
}

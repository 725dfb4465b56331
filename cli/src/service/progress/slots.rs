//! Selects the task that represents a slot or a node, and builds its progress line.

use super::message::ProgressMessage;
use std::collections::BTreeSet;
use swarm_types::{Task, TaskState};

/// Steps from `new` to `running`.
const STEPS: u64 = 9;
/// Steps from `new` to `complete`.
const JOB_STEPS: u64 = STEPS + 1;
/// Width of the longest state name, which aligns the bars.
const STATE_WIDTH: usize = "preparing".len();
/// Errors are truncated to this many bytes to fit a narrow terminal.
const ERROR_MAX: usize = 75;
/// Above this number of tasks, only the total is displayed.
pub(super) const BARS_MAX: usize = 20;

pub(super) fn is_past_running(state: TaskState) -> bool {
    step(state) > STEPS
}

/// Whether the task is running with its current files, and is not being shut down.
pub(super) fn is_running(task: &Task) -> bool {
    !is_past_running(task.desired_state)
        && task.status.current_state() == TaskState::Running
        && !may_have_old_files(task)
}

/// Whether a running task could not reload its secrets and configs. A server that names no cause
/// leaves that open for each error that it does not explain.
fn may_have_old_files(task: &Task) -> bool {
    let status = &task.status;
    if status.cause_kind().is_some() {
        return status.has_failed_reload();
    }

    status.state == TaskState::Running && !status.err.is_empty() && task.explanation.is_empty()
}

fn is_healthy(task: &Task) -> bool {
    task.status.container_status.as_ref().is_some_and(|container| container.healthy)
}

/// Returns the position of a state on the bar, or zero for states that are ignored.
fn step(state: TaskState) -> u64 {
    match state {
        TaskState::New => 1,
        TaskState::Pending => 3,
        TaskState::Assigned => 4,
        TaskState::Accepted => 5,
        TaskState::Preparing => 6,
        TaskState::Ready => 7,
        TaskState::Starting => 8,
        TaskState::Running => STEPS,
        TaskState::Complete => 10,
        TaskState::Shutdown => 11,
        TaskState::Failed => 12,
        TaskState::Rejected => 13,
        TaskState::Remove | TaskState::Orphaned => 0,
    }
}

/// Returns one task per key, sorted by key. The lowest desired state wins, then the lowest observed
/// state.
///
/// Tasks share a slot while one replaces another. If `active` is set, tasks on other nodes are
/// skipped.
pub(super) fn representatives<'a, K: Ord + Copy>(
    tasks: &'a [Task],
    key: impl Fn(&Task) -> K,
    active: Option<&BTreeSet<String>>,
) -> Vec<(K, &'a Task)> {
    let mut chosen: std::collections::BTreeMap<K, &Task> = std::collections::BTreeMap::new();
    for task in tasks {
        let rank = |task: &Task| (step(task.desired_state), step(task.status.state));
        let (desired_step, observed_step) = rank(task);
        if desired_step == 0 || observed_step == 0 {
            continue;
        }

        let key = key(task);
        if let Some(earlier) = chosen.get(&key)
            && rank(earlier) <= rank(task)
        {
            continue;
        }

        let reachable = |active: &BTreeSet<String>| {
            task.node_id.is_none_or(|node| active.contains(node.as_str()))
        };
        if active.is_none_or(reachable) {
            chosen.insert(key, task);
        }
    }
    chosen.into_iter().collect()
}

/// Returns `None` for a stopped or stopping task without an error.
pub(super) fn line(id: &str, task: &Task) -> Option<ProgressMessage> {
    if !task.status.err.is_empty() {
        return Some(ProgressMessage::line(id, truncate_error(&task.status.err)));
    }
    let state = task.status.current_state();
    if is_past_running(task.desired_state) || is_past_running(state) {
        return None;
    }

    let bar = Some((step(state), STEPS));
    let state = if is_healthy(task) { "healthy" } else { state.as_str() };
    Some(ProgressMessage::Line { id: id.to_owned(), text: format!("{state:STATE_WIDTH$}"), bar })
}

/// Returns `None` for a task that is past `complete` without an error.
pub(super) fn job_line(id: &str, task: &Task) -> Option<ProgressMessage> {
    if !task.status.err.is_empty() {
        return Some(ProgressMessage::line(id, truncate_error(&task.status.err)));
    }

    let state = task.status.state;
    if step(state) > JOB_STEPS {
        return None;
    }

    let bar = Some((step(state), JOB_STEPS));
    Some(ProgressMessage::Line { id: id.to_owned(), text: format!("{state:STATE_WIDTH$}"), bar })
}

fn truncate_error(error: &str) -> String {
    let error = error.replace('\n', " ");
    if error.len() <= ERROR_MAX {
        return error;
    }

    let mut end = ERROR_MAX - 1;
    while !error.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}…", &error[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_task_counts_unless_its_error_may_be_a_failed_reload() {
        use serde_json::json;

        for (error, kind, explanation, counts) in [
            ("", None, "", true),
            ("any words", Some("reload_failed"), "", false),
            ("the engine is unreachable", Some("other"), "", true),
            ("any words", None, "", false),
            ("a member is behind", None, "The task keeps running.", true),
        ] {
            let cause = kind.map(|kind| json!({"Kind": {"Type": kind}}));
            let task = serde_json::from_value(json!({
                "ID": "a".repeat(25), "Version": {"Index": 1}, "Spec": {},
                "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T00:00:00Z",
                "DesiredState": "running", "Explanation": explanation,
                "Status": {"State": "running", "Err": error, "Cause": cause},
            }));

            assert_eq!(is_running(&task.unwrap()), counts, "{error} {kind:?}");
        }
    }

    #[test]
    fn long_errors_are_cut_to_one_line() {
        assert_eq!(truncate_error("no such image\nx"), "no such image x");
        assert_eq!(truncate_error(&"x".repeat(75)), "x".repeat(75));
        assert_eq!(truncate_error(&"x".repeat(76)), format!("{}…", "x".repeat(74)));
        assert_eq!(truncate_error(&"ü".repeat(40)), format!("{}…", "ü".repeat(37)));
    }
}

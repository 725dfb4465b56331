//! Checks that only one file of the manager ends a task.
//!
//! A stop in another file would skip the question whether a client has asked for it, or the task's
//! slot gains by it.

use crate::source::RustFile;

const OWNER: &str = "manager/core/planner/src/orchestrator/replacement/stop.rs";
/// It records the ends that agents report.
const REPORTS: &str = "manager/core/planner/src/task_reports.rs";
const FIELDS: [&str; 2] = ["desired_state", "state"];
const FINAL_STATES: [&str; 4] = ["Shutdown", "Remove", "Rejected", "Orphaned"];

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files {
        if !file.path.starts_with("manager/") || [OWNER, REPORTS].contains(&file.path.as_str()) {
            continue;
        }

        let tokens = Vec::from_iter(file.without_tests().iter().map(String::as_str));
        if (0..tokens.len()).any(|start| writes_final_state(&tokens[start..])) {
            violations.push(format!("{} ends a task; give {OWNER} a cause", file.path));
        }
    }
    violations
}

fn writes_final_state(tokens: &[&str]) -> bool {
    match tokens {
        [field, "=" | ":", "TaskState", ":", ":", state, ..]
        | [field, ".", "max", "(", "TaskState", ":", ":", state, ..]
        | [field, "=", state, ..] => FIELDS.contains(field) && FINAL_STATES.contains(state),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_ends_a_task() {
        for (path, code, expected) in [
            ("manager/src/a.rs", "task.desired_state = TaskState::Shutdown;", 1),
            ("manager/src/a.rs", "TaskStatus { state: TaskState::Orphaned }", 1),
            ("manager/src/a.rs", "task.desired_state == TaskState::Shutdown", 0),
            (OWNER, "task.desired_state = TaskState::Shutdown;", 0),
        ] {
            assert_eq!(check(&[RustFile::parse(path, code).unwrap()]).len(), expected, "{code}");
        }
    }
}

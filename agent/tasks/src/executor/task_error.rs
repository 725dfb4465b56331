//! Pairs the error of a task with its kind. The refusals of the engine have no code, so this file
//! classifies their texts.

use super::ExecutorError;
use swarm_types::CauseKind;

/// The runtime puts these words before the quoted command that it could not start.
const EXEC_FAILURE: &str = "exec: \"";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskError {
    pub(crate) kind: CauseKind,
    pub(crate) text: String,
}

impl TaskError {
    /// An error on which no program acts.
    pub(crate) fn other(text: String) -> Self {
        Self { kind: CauseKind::Other, text }
    }

    /// Takes a text of the engine or the runtime.
    pub(crate) fn of_refusal(refusal: String) -> Self {
        let kind = if let Some((_, image)) = refusal.split_once("No such image: ") {
            CauseKind::MissingImage { detail: image.to_owned() }
        } else if let Some((_, command)) = refusal.split_once(EXEC_FAILURE) {
            CauseKind::Command { detail: format!("\"{}", command.trim_end_matches(": unknown")) }
        } else {
            CauseKind::Other
        };
        Self { kind, text: refusal }
    }
}

impl From<&ExecutorError> for TaskError {
    fn from(error: &ExecutorError) -> Self {
        let text = error.to_string();
        match error {
            ExecutorError::Rejected(_)
            | ExecutorError::NoImage(_)
            | ExecutorError::ForbiddenCopy { .. } => Self::of_refusal(text),
            ExecutorError::AwaitsImageSearch { pull_error, .. } => {
                Self { kind: CauseKind::PullFailed { detail: pull_error.clone() }, text }
            }
            ExecutorError::Unreachable { .. }
            | ExecutorError::Transient { .. }
            | ExecutorError::DriverUnreachable(_)
            | ExecutorError::Unsupported(_) => Self::other(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_the_engine_get_their_kinds() {
        let command = CauseKind::Command { detail: r#""run": not found"#.into() };

        for (refusal, kind) in [
            ("No such image: a:1", CauseKind::MissingImage { detail: "a:1".into() }),
            (r#"runc create failed: exec: "run": not found: unknown"#, command),
            ("bind source path does not exist", CauseKind::Other),
        ] {
            let error = TaskError::from(&ExecutorError::Rejected(refusal.into()));

            assert_eq!(error, TaskError { kind, text: refusal.into() });
        }
    }
}

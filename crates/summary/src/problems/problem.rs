//! Defines an entry of the list of problems.

use crate::{Reference, reasons::to_sentence};
use serde::Serialize;
use swarm_types::{Finding, Severity, TaskId};

#[derive(Serialize, Default)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    pub(super) severity: Severity,
    pub(super) title: String,
    pub(super) cause: String,
    pub(super) advice: String,
    pub(super) object: Option<Reference>,
    #[serde(rename = "TaskID")]
    pub(super) task_id: Option<TaskId>,
    pub(super) suggests_rollback: bool,
}

impl Problem {
    pub(super) fn warning(object: Reference, title: String, cause: &str, advice: String) -> Self {
        Self { severity: Severity::Warning, title, cause: to_sentence(cause), advice, object: Some(object), ..Self::default() }
    }

    pub(super) fn into_finding(self, check: &str) -> Finding {
        let title = self.title.strip_prefix("The ").map_or_else(|| self.title.clone(), |rest| format!("the {rest}"));
        Finding::warning(check, format!("{title}. {}", self.cause.trim_end_matches('.')), self.advice.trim_end_matches('.'))
    }

    pub(super) fn from_finding(title: String, finding: &Finding, object: Option<Reference>) -> Self {
        let Finding { severity, message, advice, .. } = finding;
        Self { severity: *severity, title, cause: to_sentence(message), advice: to_sentence(advice), object, ..Self::default() }
    }
}

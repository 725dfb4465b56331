//! Words the error of a task whose image is missing. The table of tasks shows only the first 30
//! characters, so the cause comes first.

use super::{ExecutorError, TaskError};
use crate::images::ImageError;
use swarm_types::{
    CauseKind,
    error_chain::chain,
    registry_attempts::{RegistryFailure, root_cause},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullFailure {
    cause: String,
    obstacle: Obstacle,
    details: String,
    pub(crate) has_local_copy: bool,
}

/// What keeps the image from the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Transfer,
    SharingRule,
    Architecture,
}

impl PullFailure {
    /// Takes the engine's text of a failed pull.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self {
            cause: root_cause(&text).to_owned(),
            obstacle: Obstacle::Transfer,
            details: text,
            has_local_copy: false,
        }
    }

    /// Also names the credentials that were tried.
    pub(crate) fn of_attempts(failure: &RegistryFailure<impl std::fmt::Display>) -> Self {
        Self { details: failure.to_string(), ..Self::new(failure.error.to_string()) }
    }

    /// Adds the reason why the other nodes did not help, which says more than the absence of a
    /// local image from a registry.
    #[must_use]
    pub(crate) fn with_fetch_error(self, error: &ImageError) -> Self {
        let obstacle = match error {
            ImageError::OnlyOnWorker { .. } => Obstacle::SharingRule,
            ImageError::OtherArchitecture { .. } => Obstacle::Architecture,
            _ => Obstacle::Transfer,
        };
        Self { cause: chain(error), obstacle, ..self }
    }

    #[must_use]
    pub fn with_note(self, note: &str) -> Self {
        Self { details: format!("{}; {note}", self.details), ..self }
    }

    #[must_use]
    pub fn with_local_copy(self, has_local_copy: bool) -> Self {
        Self { has_local_copy, ..self }
    }

    /// `missing` is the error of the executor about the missing image.
    pub(crate) fn explain(&self, missing: &ExecutorError) -> TaskError {
        let detail = self.cause.clone();
        let kind = match (self.obstacle, missing) {
            (Obstacle::Architecture, _) => CauseKind::WrongArchitecture { detail },
            (Obstacle::SharingRule, _) => CauseKind::ForbiddenImage { detail },
            (Obstacle::Transfer, ExecutorError::ForbiddenCopy { rule, .. }) => {
                CauseKind::ForbiddenImage { detail: format!("{detail}; {rule}") }
            }
            (Obstacle::Transfer, _) => CauseKind::PullFailed { detail },
        };
        TaskError { kind, text: self.describe(&missing.to_string()) }
    }

    /// `error` has kept the node from searching the others.
    pub(crate) fn await_search(self, image: &str, error: ImageError) -> ExecutorError {
        let what = format!(
            "{}; waiting for a manager to search the other nodes",
            self.describe(&format!("No such image: {image}"))
        );
        ExecutorError::AwaitsImageSearch { what, pull_error: self.cause, source: Box::new(error) }
    }

    fn describe(&self, missing: &str) -> String {
        format!("{}: {missing} (pull failed: {})", self.cause, self.details)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_tells_what_keeps_the_image_from_the_task() {
        let denied = || PullFailure::new("denied".into());
        let missing = ExecutorError::NoImage("No such image: a".into());
        let forbidden = ExecutorError::ForbiddenCopy { image: "a".into(), rule: "ask".into() };
        let on_worker = ImageError::OnlyOnWorker { name: "a".into(), hostname: "n2".into() };
        let for_arm =
            ImageError::OtherArchitecture { name: "a".into(), architecture: "arm".into() };

        let kinds = [
            denied().explain(&missing).kind,
            denied().explain(&forbidden).kind,
            denied().with_fetch_error(&on_worker).explain(&missing).kind,
            denied().with_fetch_error(&for_arm).explain(&forbidden).kind,
        ];

        let expected = [
            CauseKind::PullFailed { detail: "denied".into() },
            CauseKind::ForbiddenImage { detail: "denied; ask".into() },
            CauseKind::ForbiddenImage { detail: on_worker.to_string() },
            CauseKind::WrongArchitecture { detail: for_arm.to_string() },
        ];
        assert_eq!(kinds, expected);
    }

    #[test]
    fn the_cause_comes_first() {
        for (text, cause) in [
            (
                r#"Head "http://r:5000/v2/a/manifests/1": no basic auth credentials"#,
                "no basic auth credentials",
            ),
            (
                "unexpected status from HEAD request to https://r/v2/a/manifests/1: 401 Unauthorized",
                "401 Unauthorized",
            ),
            (
                r#"Get "https://r/v2/": dial tcp: lookup r on 10.0.0.1:53: no such host"#,
                "no such host",
            ),
            ("manifest for a:1 not found: manifest unknown: manifest unknown", "manifest unknown"),
            (
                "toomanyrequests: Rate limit reached, see: https://r/limits",
                "Rate limit reached, see",
            ),
            (r#"Head "https://r/v2/a/manifests/1": unauthorized: "#, "unauthorized"),
            ("no progress for 120 s", "no progress for 120 s"),
        ] {
            assert_eq!(
                PullFailure::new(text.into()).describe("No such image: a"),
                format!("{cause}: No such image: a (pull failed: {text})")
            );
        }
    }
}

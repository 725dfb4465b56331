//! Words the error of a task whose image is missing. The table of tasks shows only the first 30
//! characters, so the cause comes first.

use swarm_types::registry_attempts::{RegistryFailure, root_cause};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullFailure {
    cause: String,
    details: String,
    pub(crate) has_local_copy: bool,
}

impl PullFailure {
    /// Takes the engine's text of a failed pull.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self { cause: root_cause(&text).to_owned(), details: text, has_local_copy: false }
    }

    /// Also names the credentials that were tried.
    pub(crate) fn of_attempts(failure: &RegistryFailure<impl std::fmt::Display>) -> Self {
        Self { details: failure.to_string(), ..Self::new(failure.error.to_string()) }
    }

    /// Adds the reason why the other nodes did not help, which says more than the absence of a
    /// local image from a registry.
    #[must_use]
    pub fn with_cause(self, cause: String) -> Self {
        Self { cause, ..self }
    }

    #[must_use]
    pub fn with_note(self, note: &str) -> Self {
        Self { details: format!("{}; {note}", self.details), ..self }
    }

    #[must_use]
    pub fn with_local_copy(self, has_local_copy: bool) -> Self {
        Self { has_local_copy, ..self }
    }

    /// `missing` is the engine's text about the missing image.
    #[must_use]
    pub fn describe(&self, missing: &str) -> String {
        format!("{}: {missing} (pull failed: {})", self.cause, self.details)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

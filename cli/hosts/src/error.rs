//! The error of all operations on hosts. Callers only print it.

use std::fmt::Display;

/// One or more problems. Each starts on its own line with the host or file at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", problems.join("\n"))]
pub struct HostError {
    pub problems: Vec<String>,
}

impl HostError {
    /// Removes control characters, because a message may quote the output of a host.
    pub fn new(subject: impl Display, message: impl Display) -> Self {
        let text =
            format!("{subject}: {message}").replace(|c: char| c.is_control() && c != '\n', "");
        Self { problems: vec![text.trim_end().replace('\n', "\n    ")] }
    }

    /// Returns `Ok` if there are no errors.
    pub fn combine(errors: impl IntoIterator<Item = Self>) -> Result<(), Self> {
        let problems: Vec<String> = errors.into_iter().flat_map(|error| error.problems).collect();
        if problems.is_empty() { Ok(()) } else { Err(Self { problems }) }
    }
}

/// Returns all values, or all errors.
pub fn collect_all<T>(results: Vec<Result<T, HostError>>) -> Result<Vec<T>, HostError> {
    HostError::combine(results.iter().filter_map(|result| result.as_ref().err().cloned()))?;
    results.into_iter().collect()
}

//! The error of a command: a message and an exit code.

use crate::wording::reword_error;
use std::fmt;
use swarm_client::ClientError;
use swarm_hosts::{HostError, maintenance::MemberError};

pub type CliResult<T = ()> = Result<T, CliError>;

/// Exit code for runtime errors.
const RUNTIME: u8 = 1;
/// Exit code for an invalid command line.
const FLAGS: u8 = 125;
/// Exit code for an invalid `--format` template.
const TEMPLATE: u8 = 64;
/// Exit code for an interrupted wait, which must not look like a success: 128 + SIGINT.
const INTERRUPTED: u8 = 130;
/// Exit code for a closed standard output: 128 + SIGPIPE.
const BROKEN_PIPE: u8 = 141;

/// A message for standard error and an exit code. An empty message is not printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError {
    text: String,
    code: u8,
}

impl CliError {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), code: RUNTIME }
    }

    /// Reports an invalid command line.
    pub fn flags(text: impl Into<String>) -> Self {
        Self { text: text.into(), code: FLAGS }
    }

    /// Reports an invalid template.
    pub fn template(text: impl Into<String>) -> Self {
        Self { text: text.into(), code: TEMPLATE }
    }

    pub fn with_code(text: String, code: u8) -> Self {
        Self { text, code }
    }

    /// Exits with `code` and prints no message.
    pub fn silent(code: u8) -> Self {
        Self { text: String::new(), code }
    }

    pub fn interrupted() -> Self {
        Self::silent(INTERRUPTED)
    }

    pub fn code(&self) -> u8 {
        self.code
    }

    /// Prefixes the message with `subject`. A silent error stays silent.
    pub fn context(self, subject: &str) -> Self {
        if self.text.is_empty() {
            return self;
        }
        Self { text: format!("{subject}: {}", self.text), code: self.code }
    }

    /// Combines errors, one per line, under the exit code of the first. Returns `Ok` for an empty
    /// list.
    pub fn join(failures: Vec<Self>) -> CliResult {
        let mut failures = failures.into_iter();
        let Some(mut all) = failures.next() else {
            return Ok(());
        };

        for next in failures {
            if !all.text.is_empty() && !next.text.is_empty() {
                all.text.push('\n');
            }
            all.text.push_str(&next.text);
        }
        Err(all)
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CliError {}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        Self::new(reword_error(&error.to_string()))
    }
}

impl From<HostError> for CliError {
    fn from(error: HostError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<MemberError> for CliError {
    fn from(error: MemberError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<String> for CliError {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl From<&str> for CliError {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

/// Converts errors on standard input and standard output.
impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Self::silent(BROKEN_PIPE),
            _ => Self::new(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_failures_are_printed_one_per_line() {
        assert_eq!(CliError::join(Vec::new()), Ok(()));
        let joined = CliError::join(vec!["first".into(), CliError::new("second").context("web")]);
        assert_eq!(joined, Err(CliError::new("first\nweb: second")));
        let silent = || CliError::silent(BROKEN_PIPE);
        assert_eq!(CliError::join(vec![silent().context("web"), silent()]), Err(silent()));
    }
}

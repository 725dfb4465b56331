//! The caller's settings, and its callbacks for files and environment variables.

use crate::dialect::Dialect;
use crate::work_budget::Budget;
use std::io::ErrorKind;
use std::path::Path;

/// Looks up an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub type ReadFile<'a> = &'a dyn Fn(&Path) -> Result<Vec<u8>, ReadError>;

#[derive(Clone, Copy)]
pub struct LoadOptions<'a> {
    pub dialect: Dialect,
    pub variables: Lookup<'a>,
    /// Reads the files that compose files refer to.
    pub read: ReadFile<'a>,
    pub interpolate: bool,
    /// The enabled profiles. `*` enables all.
    pub profiles: &'a [String],
    pub budget: Budget<'a>,
}

/// The error of [`ReadFile`].
#[derive(Debug, Clone)]
pub struct ReadError {
    pub kind: ErrorKind,
    /// A message for the user, in the words of the operating system.
    pub reason: String,
}

impl ReadError {
    #[must_use]
    pub fn not_found(reason: &str) -> Self {
        Self { kind: ErrorKind::NotFound, reason: reason.to_owned() }
    }

    /// A folder counts as missing, because some projects keep Python's packages in `.env`.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self.kind, ErrorKind::NotFound | ErrorKind::IsADirectory)
    }
}

//! The caller's settings, and its callbacks for files and environment variables.

use crate::dialect::Dialect;
use crate::work_budget::Budget;
use std::path::Path;

/// Looks up an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads a file. The error is a message for the user, in the words of the operating system.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> Result<Vec<u8>, String>;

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

/// The error of an upload for a missing file.
pub(crate) const FILE_NOT_SENT: &str = "the file was not sent with the stack file";

/// Classifies an error of [`ReadFile`]. A folder counts as missing, because some projects keep
/// Python's packages in `.env`.
pub(crate) fn is_missing_file(reason: &str) -> bool {
    ["no such file", "is a directory", FILE_NOT_SENT]
        .iter()
        .any(|start| reason.to_lowercase().starts_with(start))
}

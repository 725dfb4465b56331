//! The caller's settings, and its callbacks for files and environment variables.

use crate::budget::Budget;
use crate::dialect::Dialect;
use std::path::Path;

/// Looks up an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads a file. The error is a message for the user.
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

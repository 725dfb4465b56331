//! The merged compose files, and the resolution of paths in them.

use crate::LoadOptions;
use crate::dialect::DialectDifferences;
use serde_norway::Mapping;
use std::path::{Component, Path, PathBuf};

/// Merged and normalized compose files.
#[derive(Debug, Clone)]
pub struct Project {
    pub(crate) version: String,
    /// The top-level sections.
    pub(crate) tree: Mapping,
    /// The base of relative paths.
    pub(crate) dir: PathBuf,
    /// The warnings of the stack include these. They may also explain why the conversion fails.
    pub warnings: Vec<String>,
    pub(crate) dialect_differences: DialectDifferences,
    /// The options whose keys the conversion applies. A loaded project has none.
    pub host_options: Vec<swarm_types::host_access::HostOption>,
}

impl Project {
    /// Resolves a path against the project directory.
    pub(crate) fn path(&self, text: &str) -> PathBuf {
        resolve_path(&self.dir, text)
    }

    /// Resolves a bind mount source. Expands `~` and resolves relative paths against the project directory.
    pub(crate) fn host_path(&self, text: &str, load_options: &LoadOptions<'_>) -> String {
        let home = || (load_options.variables)("HOME").unwrap_or_default();
        let full = match text.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => home() + rest,
            _ => text.to_owned(),
        };
        // An absolute path stays as written. A different spelling would change the spec and restart the tasks.
        if full.starts_with('/') { full } else { clean_path(&self.dir.join(full)).display().to_string() }
    }
}

pub(crate) fn resolve_path(dir: &Path, text: &str) -> PathBuf {
    dir.join(text).components().collect()
}

/// Resolves `.` and `..` lexically.
pub fn clean_path(path: &Path) -> PathBuf {
    let mut clean_path = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(clean_path.pop()),
            part => clean_path.push(part),
        }
    }
    clean_path
}

//! The merged compose files, and the resolution of paths in them.

use crate::LoadOptions;
use crate::dialect::DialectDifferences;
use crate::error::Result;
use crate::node::Node;
use crate::value::{Mapping, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// Merged and normalized compose files.
#[derive(Debug, Clone, Default)]
pub struct Project {
    /// The name that Compose gives the project. `None` without `--compose`, and for an upload that
    /// declares none.
    pub name: Option<String>,
    /// False for the name of the folder.
    pub(crate) is_name_declared: bool,
    /// With `--compose`, the values of secrets and configs, by the key path of their `environment`
    /// and the name of the variable.
    pub(crate) payload_variables: BTreeMap<(String, String), String>,
    /// Those of its keys whose value comes from the `.env` of another folder.
    pub(crate) foreign_variables: BTreeSet<(String, String)>,
    /// With `--compose`, the unset variables including those with a default.
    pub(crate) missing_variables: BTreeSet<String>,
    /// Without `--compose`, the variables through which each `.env` would change a value.
    pub(crate) unread_variables: BTreeMap<PathBuf, Vec<String>>,
    /// Without `--compose`, the first unset variable that an unreadable `.env` may define.
    pub(crate) unknown_variable: Option<UnknownVariable>,
    /// The keys of the services whose profiles are all off. The tree lacks them.
    pub(crate) disabled_services: BTreeSet<String>,
    pub(crate) version: String,
    /// The top-level sections.
    pub(crate) tree: Mapping,
    /// The base of relative paths.
    pub(crate) dir: PathBuf,
    pub(crate) warnings: Vec<String>,
    pub(crate) dialect_differences: DialectDifferences,
    /// The options whose keys the conversion applies. A loaded project has none.
    pub host_options: Vec<swarm_types::host_access::HostOption>,
}

/// An unset variable beside a `.env` that cannot be read.
#[derive(Debug, Clone)]
pub(crate) struct UnknownVariable {
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

impl Project {
    /// Returns the warnings so far, which may explain why a conversion has failed. The warnings of
    /// a stack include them.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.iter().cloned().chain(self.dialect_differences.warning()).collect()
    }

    /// Returns the value for the `environment` of a secret or config.
    pub(crate) fn payload_variable(
        &self,
        variable: &Node<'_>,
        load_options: &LoadOptions<'_>,
    ) -> Result<Option<String>> {
        let name = variable.text()?;
        let Some(value) = self.payload_variables.get(&(variable.path.clone(), name.clone())) else {
            return Ok((load_options.variables)(&name));
        };

        load_options.budget.charge(|| value.len())?;
        Ok(Some(value.clone()))
    }

    /// Resolves a path against the project directory.
    pub(crate) fn path(&self, text: &str) -> PathBuf {
        resolve_path(&self.dir, text)
    }

    /// Resolves a bind mount source. Expands `~` and resolves relative paths against the project
    /// directory.
    pub(crate) fn host_path(&self, text: &str, load_options: &LoadOptions<'_>) -> String {
        let home = || (load_options.variables)("HOME").unwrap_or_default();
        let full = match text.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => home() + rest,
            _ => text.to_owned(),
        };

        // An absolute path stays as written. A different spelling would change the spec and restart
        // the tasks.
        if full.starts_with('/') {
            full
        } else {
            clean_path(&self.dir.join(full)).display().to_string()
        }
    }
}

/// Whether Compose resolves the option `device` of this volume like the source of a bind.
pub(crate) fn binds_device(volume: &Value) -> bool {
    volume["driver"] == "local" && volume["driver_opts"]["o"] == "bind"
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

//! The merged compose files, and the resolution of paths in them.

use crate::node::Node;
use crate::{ComposeError, LoadOptions};
use serde_norway::{Mapping, Value};
use std::path::{Component, Path, PathBuf};

/// Merged and normalized compose files.
#[derive(Debug, Clone)]
pub struct Project {
    pub(crate) version: String,
    /// The top-level sections.
    pub(crate) tree: Mapping,
    /// The base of relative paths.
    pub(crate) dir: PathBuf,
    pub(crate) warnings: Vec<String>,
    /// The options whose keys the conversion applies. A loaded project has none.
    pub host_options: Vec<swarm_types::host_access::HostOption>,
}

impl Project {
    /// Resolves a path against the project directory.
    pub(crate) fn path(&self, text: &str) -> PathBuf {
        self.dir.join(text).components().collect()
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

    /// Returns a warning for each port with a host IP, because published ports listen on all addresses.
    pub(crate) fn host_ip_warnings(&self) -> Result<Vec<String>, ComposeError> {
        let mut warnings = Vec::new();
        for service in Node::new("services", self.tree.get("services").unwrap_or(&Value::Null)).entries()?.values() {
            for port in service.get("ports").map_or_else(|| Ok(Vec::new()), |ports| ports.items())? {
                let text = |key: &str| port.get(key).and_then(|node| node.text().ok()).unwrap_or_default();
                let host = text("host_ip");
                if !["", "0.0.0.0", "::", "[::]"].contains(&host.as_str()) {
                    let published = text("published");
                    let target = text("target");
                    let protocol = text("protocol");
                    let port = format!("{host}:{published}:{target}/{protocol}");
                    warnings.push(format!("ignoring IP-address ({port}) service will listen on '0.0.0.0'"));
                }
            }
        }
        Ok(warnings)
    }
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

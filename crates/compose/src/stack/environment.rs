//! Collects a service's environment from `env_file`, then `environment`. A bare key inherits the caller's value.

use super::context::StackContext;
use crate::error::Result;
use crate::node::Node;
use crate::project::resolve_path;
use crate::{ComposeError, LoadOptions, env_file};
use std::collections::BTreeMap;
use std::path::Path;

/// Returns sorted `KEY=VALUE` entries, with a bare `KEY` for a variable without a value.
pub(super) fn for_service(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let line = |(key, value): (String, Option<String>)| match value {
        Some(value) => format!("{key}={value}"),
        None => key,
    };
    let mut lines: Vec<String> = variables(&context.project.dir, context.load_options, service)?.into_iter().map(line).collect();
    // Docker sorts whole entries, so `A2=` precedes `A=`. A different order would change the spec and restart the tasks.
    lines.sort();
    Ok(lines)
}

pub(crate) fn variables(dir: &Path, load_options: &LoadOptions<'_>, service: &Node<'_>) -> Result<BTreeMap<String, Option<String>>> {
    let mut all: BTreeMap<String, Option<String>> = BTreeMap::new();
    let lookup = |key: &str| (load_options.variables)(key);
    for file in service.get("env_file").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        let required = file.get("required").map(|node| node.boolean()).transpose()?.unwrap_or(true);
        if let Some(format) = file.get("format").map(|node| node.text()).transpose()?.filter(|format| format != "raw") {
            return Err(file.invalid(format!("unsupported env_file format {format:?}")));
        }
        let path = resolve_path(dir, &file.get("path").map_or_else(|| Err(file.invalid("must have a path")), |path| path.text())?);
        match (load_options.read)(&path) {
            Ok(bytes) => {
                let name = path.display().to_string();
                let lines = env_file::variables(&name, &bytes, &lookup).map_err(|reason| file.invalid(reason))?;
                let pairs = lines.iter().filter_map(|line| line.split_once('='));
                all.extend(pairs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))));
            }
            Err(_) if !required => {}
            Err(reason) => return Err(ComposeError::Unreadable { path, reason }),
        }
    }
    for (key, value) in service.get("environment").map_or_else(|| Ok(BTreeMap::new()), |node| node.pairs())? {
        let value = value.or_else(|| lookup(&key));
        all.insert(key, value);
    }
    Ok(all)
}

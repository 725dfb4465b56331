//! Collects a service's environment from `env_file`, then `environment`. A bare key inherits the
//! caller's value.

use super::context::StackContext;
use crate::error::Result;
use crate::node::Node;
use crate::project::resolve_path;
use crate::{ComposeError, LoadOptions, Lookup, env_file};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Returns sorted `KEY=VALUE` entries, with a bare `KEY` for a variable without a value.
pub(super) fn for_service(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let line = |(key, value): (String, Option<String>)| match value {
        Some(value)
            if has_foreign_template(&value) && context.follows_compose("`{{` in environment") =>
        {
            format!("{key}={}", value.replace("{{", r#"{{"{{"}}"#))
        }
        Some(value) => format!("{key}={value}"),
        None => key,
    };
    let mut lines: Vec<String> = variables(&context.project.dir, context.load_options, service)?
        .into_iter()
        .map(line)
        .collect();

    // Docker sorts whole entries, so `A2=` precedes `A=`. A different order would change the spec
    // and restart the tasks.
    lines.sort();
    Ok(lines)
}

/// A swarm expands templates in the environment. In a Compose file, one that names no field of the
/// swarm belongs to the application.
fn has_foreign_template(value: &str) -> bool {
    let mut words = value.split(|c: char| !c.is_alphanumeric() && c != '.');
    value.contains("{{")
        && !words.any(|word| {
            [".Service.", ".Node.", ".Task."].iter().any(|field| word.starts_with(field))
        })
}

/// With `--compose`, the loader has already moved the files to `environment`.
pub(crate) fn variables(
    dir: &Path,
    load_options: &LoadOptions<'_>,
    service: &Node<'_>,
) -> Result<BTreeMap<String, Option<String>>> {
    let of_files = parse_raw(&read_files(dir, load_options, service)?, load_options.variables)?;
    let mut all = BTreeMap::from_iter(of_files.into_iter().map(|(key, value)| (key, Some(value))));

    let own =
        service.get("environment").map_or_else(|| Ok(BTreeMap::new()), |node| node.pairs())?;
    for (key, value) in own {
        let value = value.or_else(|| (load_options.variables)(&key));
        all.insert(key, value);
    }
    Ok(all)
}

/// An entry of `env_file`.
pub(crate) struct EnvFile {
    key_path: String,
    pub(crate) path: PathBuf,
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_raw: bool,
}

pub(crate) fn read_files(
    dir: &Path,
    load_options: &LoadOptions<'_>,
    service: &Node<'_>,
) -> Result<Vec<EnvFile>> {
    let mut files = Vec::new();
    for file in service.get("env_file").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        let required = file.get("required").map(|node| node.boolean()).transpose()?.unwrap_or(true);
        if let Some(format) =
            file.get("format").map(|node| node.text()).transpose()?.filter(|format| format != "raw")
        {
            return Err(file.invalid(format!("unsupported env_file format {format:?}")));
        }

        let path = match file.get("path") {
            Some(path) => resolve_path(dir, &path.text()?),
            None => return Err(file.invalid("must have a path")),
        };
        match (load_options.read)(&path) {
            Ok(bytes) => files.push(EnvFile {
                path,
                bytes,
                is_raw: file.get("format").is_some(),
                key_path: file.path,
            }),
            Err(error) if !required && error.is_missing() => {}
            Err(error) => return Err(ComposeError::Unreadable { path, reason: error.reason }),
        }
    }
    Ok(files)
}

/// Parses the files as `docker stack` does.
pub(crate) fn parse_raw(files: &[EnvFile], lookup: Lookup<'_>) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for EnvFile { key_path, path, bytes, .. } in files {
        let lines = env_file::variables(&path.to_string_lossy(), bytes, lookup)
            .map_err(|reason| ComposeError::invalid(key_path, reason))?;
        for (key, value) in lines.iter().filter_map(|line| line.split_once('=')) {
            all.insert(key.to_owned(), value.to_owned());
        }
    }
    Ok(all)
}

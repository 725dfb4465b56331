//! Finds the files and the name of a project as Compose does.

use super::Source;
use super::variables::{PROJECT_NAME_VARIABLE, VariableScope};
use super::warnings::LoadWarnings;
use crate::error::Result;
use crate::node::scalar;
use crate::work_budget::scan_cost;
use crate::{LoadOptions, clean_path, decode};
use std::path::{Path, PathBuf};

/// The first name wins in both lists.
const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the files of `COMPOSE_FILE`, or else the nearest Compose file in or above `working_dir`
/// and its override, or else nothing.
pub fn find_files(working_dir: &Path, options: &LoadOptions<'_>) -> Result<Vec<PathBuf>> {
    // The loader repeats the warnings.
    let scope = VariableScope::root(working_dir, options, &mut LoadWarnings::default())?;
    let setting = |name: &str| scope.lookup(name).filter(|value| !value.is_empty());
    if let Some(list) = setting("COMPOSE_FILE") {
        let separator = setting("COMPOSE_PATH_SEPARATOR").unwrap_or_else(|| ":".to_owned());
        return Ok(list.split(&separator).map(|file| working_dir.join(file)).collect());
    }

    let exists = |path: &PathBuf| !(options.read)(path).is_err_and(|error| error.is_missing());
    let find =
        |dir: &Path, names: [&str; 4]| names.into_iter().map(|name| dir.join(name)).find(exists);
    let files = working_dir.ancestors().find_map(|dir| {
        Some(std::iter::once(find(dir, FILE_NAMES)?).chain(find(dir, OVERRIDE_NAMES)))
    });
    Ok(files.into_iter().flatten().collect())
}

/// Returns `COMPOSE_PROJECT_NAME`, or else the last `name` of the files. The interpolation of each
/// file needs it.
pub(super) fn declared_name(
    sources: &[Source],
    scope: &VariableScope<'_>,
    warnings: &mut LoadWarnings,
) -> Result<Option<String>> {
    if let Some(name) = scope.lookup(PROJECT_NAME_VARIABLE).and_then(|name| normalize_name(&name)) {
        return Ok(Some(name));
    }

    let budget = scope.options.budget;
    for source in sources.iter().rev() {
        budget.charge(|| scan_cost(&source.text))?;
        // The loader reports a malformed file.
        if let Ok((document, _)) = decode::first_document(&source.text, budget)
            && let Some(name) = scalar(&document["name"])
        {
            return Ok(normalize_name(&scope.expand("name", &name, warnings)?));
        }
    }

    Ok(None)
}

pub(super) fn folder_name(dir: &Path) -> Option<String> {
    normalize_name(&clean_path(dir).file_name()?.to_string_lossy())
}

fn normalize_name(text: &str) -> Option<String> {
    let name = text
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-', "");
    Some(name.trim_start_matches(['_', '-']).to_owned()).filter(|name| !name.is_empty())
}

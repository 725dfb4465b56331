//! Checks that one build serves the demo, each selection of tests, and all tests.

use crate::source::{RustFile, workspace_root};
use anyhow::{Context, Result, ensure};
use std::{collections::BTreeSet, fs, path::Path, process::Command};

pub(crate) fn check(files: &[RustFile]) -> Result<Vec<String>> {
    Ok([find_missing_features()?, find_disabled_assertions(files)?].concat())
}

/// A dependency that `swarm-features` gives other features compiles twice, with all its users.
fn find_missing_features() -> Result<Vec<String>> {
    let of_workspace = list_dependencies("--workspace")?;
    let of_selection = list_dependencies("--package=swarm-features")?;

    let missing = of_workspace.difference(&of_selection);
    Ok(missing.map(|line| format!("tests/features/Cargo.toml must bring {line}")).collect())
}

/// Returns each external crate of a build with its features, as in `hex v0.4.3 [alloc,std]`.
fn list_dependencies(packages: &str) -> Result<BTreeSet<String>> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p} [{f}]", packages])
        .current_dir(workspace_root()?)
        .output()
        .context("could not run cargo tree")?;
    ensure!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));

    // A crate of the workspace has its path in brackets, and a repeated crate has a star.
    let tree = String::from_utf8(output.stdout)?;
    let external = tree.lines().filter(|line| !line.is_empty() && !line.contains(" (/"));
    Ok(external.map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}

/// The profile enables debug assertions crate by crate, so a new one could silently check nothing.
fn find_disabled_assertions(files: &[RustFile]) -> Result<Vec<String>> {
    let root = workspace_root()?;
    let profiles = fs::read_to_string(root.join("Cargo.toml"))?;

    let mut violations = Vec::new();
    for file in files {
        if !file.tokens.iter().any(|token| token.starts_with("debug_assert")) {
            continue;
        }

        let package = read_package_name(&root.join(&file.path))?;
        let setting = format!("{package} = {{ debug-assertions = true }}");
        if !profiles.contains(&setting) {
            violations
                .push(format!("{}: its assertion needs `{setting}` in Cargo.toml", file.path));
        }
    }
    Ok(violations)
}

fn read_package_name(source_file: &Path) -> Result<String> {
    let mut manifests = source_file.ancestors().map(|dir| dir.join("Cargo.toml"));
    let manifest = manifests.find(|path| path.exists()).context("no manifest")?;

    let text = fs::read_to_string(&manifest)?;
    let name = text.lines().find_map(|line| line.strip_prefix("name = "));
    let name = name.with_context(|| format!("{} names no package", manifest.display()))?;
    Ok(name.trim_matches('"').to_owned())
}

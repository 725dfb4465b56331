//! Checks that each debug assertion runs in the tests.
//!
//! The profile enables them crate by crate, so a new one could silently check nothing.

use crate::source::{RustFile, workspace_root};
use anyhow::{Context, Result};
use std::{fs, path::Path};

pub(crate) fn check(files: &[RustFile]) -> Result<Vec<String>> {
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

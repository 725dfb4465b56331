//! Checks that the dependencies between crates follow the folders.
//!
//! A crate uses only the crates in the folder of its own program and in `crates/`. For example,
//! `agent/dataplane` may use `crates/types`, but not `manager/core/state`. The crates of
//! `manager/core/` do no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::source::{RustFile, workspace_root};

const SHARED: &str = "crates";
/// The crates in these folders may use every crate.
const FOR_DEVELOPMENT: [&str; 2] = ["tests", "benchmarks"];

/// The crates in these folders have neither I/O, clock nor randomness: their results depend on
/// their arguments alone.
const PURE: &[&str] = &[
    "manager/core",
    "cli/adopt",
    "crates/engine-api",
    "crates/protocol",
    "crates/routing",
    "crates/template",
    "crates/types",
];

/// Pairs of crates that the folders would allow, but where the first must not reach the second, not
/// even through other crates.
const UNREACHABLE: &[(&str, &str)] = &[
    // An edit of a decision does not compile consensus or the ACME client again.
    ("swarm-raftlog", "swarm-planner"),
    ("swarm-raft", "swarm-planner"),
    ("swarm-store", "swarm-planner"),
    ("swarm-acme", "swarm-planner"),
    // These know consensus only as the `Store`, so their tests build without it.
    ("swarm-api", "openraft"),
    ("swarm-dispatcher", "openraft"),
    ("swarm-nodes", "openraft"),
    // Only the program `swarm-backup` links the code of repositories.
    ("swarm-agent", "swarm-backup"),
    ("swarm-manager", "swarm-backup"),
    // The manager relays the streams of volumes, and walks no files.
    ("swarm-manager", "swarm-volumes"),
    // The crate can be published alone.
    ("swarm-template", "swarm-types"),
];

/// Paths, each with a crate or an item that it must not name although its own crate could.
const UNNAMED: &[(&str, &str)] = &[
    // What a controller shares with a handler belongs in `manager/admission` or
    // `manager/monitoring`.
    ("manager/src/controllers/", "swarm_api"),
    // These hold the dispatcher, but a node may have its session on another manager. They use
    // `Nodes`.
    ("manager/src/controllers/", "OwnSessions"),
    ("manager/src/leader_client.rs", "OwnSessions"),
];

/// A pure crate must not depend on these, even transitively.
const IMPURE: &[&str] =
    &["tokio", "mio", "hyper", "async-io", "smol", "openraft", "sled", "bollard", "nix", "rustls"];

/// A pure crate must not depend on these directly. imbl depends on one for a hasher that this
/// workspace does not use.
const RANDOM: &[&str] = &["rand", "rand_core", "getrandom", "fastrand", "uuid"];

/// External crates, each with the only crates that may depend on it.
const ONLY: &[(&str, &[&str])] = &[
    ("bollard", &["swarm-engine"]),
    ("dns-update", &["swarm-dns-providers"]),
    ("encoding_rs", &["swarm-text"]),
    ("instant-acme", &["swarm-acme"]),
    ("jsonwebtoken", &["swarm-oidc"]),
    ("openraft", &["swarm-raftlog", "swarm-raft", "swarm-manager"]),
    ("sled", &["swarm-raftlog", "swarm-tasks"]),
];

/// External crates that no crate of the workspace depends on directly, each with the choice that
/// does the same job.
const REPLACED: &[(&str, &str)] = &[
    ("parking_lot", "the locks of std"),
    ("rustix", "nix"),
    ("granit-parser", "serde_saphyr::granit_parser"),
];

#[derive(Debug, Default)]
struct Graph {
    /// The crates of the workspace, each with its folder below the root.
    members: BTreeMap<String, PathBuf>,
    /// For each crate, its dependencies outside its tests.
    uses: BTreeMap<String, BTreeSet<String>>,
    /// For each crate of the workspace, its dependencies with those of its tests.
    declares: BTreeMap<String, BTreeSet<String>>,
}

pub(crate) fn check() -> Result<Vec<String>> {
    let graph = read_graph()?;
    let mut violations = violations(&graph);
    for folder in graph.members.values().filter(|folder| is_pure(folder)) {
        find_clocks(&workspace_root()?.join(folder).join("src"), &mut violations)?;
    }
    Ok(violations)
}

pub(crate) fn check_imports(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for (folder, name) in UNNAMED {
        for file in files.iter().filter(|file| file.path.starts_with(folder)) {
            if file.tokens.iter().any(|token| token == name) {
                violations.push(format!("{} must not use {name}", file.path));
            }
        }
    }
    violations
}

fn read_graph() -> Result<Graph> {
    parse_graph(&metadata()?)
}

/// Runs `cargo metadata` for the workspace and all its dependencies.
pub(crate) fn metadata() -> Result<Value> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["metadata", "--format-version", "1", "--locked"])
        // For WebAssembly, even a digest depends on tokio.
        .args(["--filter-platform", "x86_64-unknown-linux-gnu"])
        .current_dir(workspace_root()?)
        .output()
        .context("could not run cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn parse_graph(metadata: &Value) -> Result<Graph> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().map(str::to_owned).context("no text");
    let root = text(&metadata["workspace_root"])?;
    let member_ids = list(&metadata["workspace_members"]);

    let mut graph = Graph::default();
    let mut names = BTreeMap::new();
    for package in list(&metadata["packages"]) {
        if member_ids.contains(&package["id"]) {
            let manifest = PathBuf::from(text(&package["manifest_path"])?);
            let folder = manifest.strip_prefix(&root)?.parent().context("no folder")?;
            graph.members.insert(text(&package["name"])?, folder.to_owned());

            let declared = graph.declares.entry(text(&package["name"])?).or_default();
            for dependency in list(&package["dependencies"]) {
                declared.insert(text(&dependency["name"])?);
            }
        }
        names.insert(text(&package["id"])?, text(&package["name"])?);
    }
    let name = |id: &Value| -> Result<String> {
        let id = text(id)?;
        names.get(&id).cloned().with_context(|| format!("no package {id}"))
    };

    for node in list(&metadata["resolve"]["nodes"]) {
        // Several versions of a crate count as one: rules are about names.
        let uses = graph.uses.entry(name(&node["id"])?).or_default();
        for dependency in list(&node["deps"]) {
            let kinds = list(&dependency["dep_kinds"]);
            // A null kind is an ordinary dependency; others are for tests and build scripts.
            if kinds.iter().any(|kind| kind["kind"].is_null()) {
                uses.insert(name(&dependency["pkg"])?);
            }
        }
    }
    ensure!(!graph.members.is_empty(), "cargo metadata names no crate");
    Ok(graph)
}

fn violations(graph: &Graph) -> Vec<String> {
    let mut violations = Vec::new();
    for (member, folder) in &graph.members {
        for (replaced, choice) in REPLACED {
            if graph.declares.get(member).is_some_and(|declared| declared.contains(*replaced)) {
                violations.push(format!("{member} must not use {replaced}: take {choice}"));
            }
        }

        if FOR_DEVELOPMENT.iter().any(|top| folder.starts_with(top)) {
            continue;
        }

        for used in graph.uses.get(member).into_iter().flatten() {
            if let Some(reason) = find_objection(graph, member, used) {
                violations.push(format!("{member} must not use {used}: {reason}"));
            }
        }

        for (used, chain) in transitive_dependencies(graph, member) {
            if is_pure(folder) && IMPURE.contains(&used.as_str()) {
                violations.push(format!("{member} is pure and must not use {used}: {chain}"));
            }
            if UNREACHABLE.contains(&(member, &used)) {
                violations.push(format!("{member} must not reach {used}: {chain}"));
            }
        }
    }
    violations
}

/// Returns why a crate of the product must not depend directly on `used`.
fn find_objection(graph: &Graph, member: &str, used: &str) -> Option<String> {
    let folder = &graph.members[member];

    if let Some(used_folder) = graph.members.get(used) {
        let is_same_program = folder.iter().next() == used_folder.iter().next();
        if !is_same_program && !used_folder.starts_with(SHARED) {
            return Some(format!("{} is not shared", used_folder.display()));
        }
        if is_pure(folder) && !is_pure(used_folder) {
            return Some("a pure crate uses only pure crates".into());
        }
    }

    if is_pure(folder) && RANDOM.contains(&used) {
        return Some("a pure crate takes its seeds as arguments".into());
    }

    match ONLY.iter().find(|(name, _)| *name == used) {
        Some((_, owners)) if !owners.contains(&member) => {
            Some(format!("only {} may", owners.join(", ")))
        }
        _ => None,
    }
}

fn is_pure(folder: &Path) -> bool {
    PURE.iter().any(|pure| folder.starts_with(pure))
}

/// Returns the transitive dependencies of a crate, each with the chain that leads to it.
fn transitive_dependencies(graph: &Graph, from: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut open = vec![(from.to_owned(), from.to_owned())];
    while let Some((name, path)) = open.pop() {
        for used in graph.uses.get(&name).into_iter().flatten() {
            if !found.contains_key(used) {
                let path = format!("{path} -> {used}");
                found.insert(used.clone(), path.clone());
                open.push((used.clone(), path));
            }
        }
    }
    found
}

/// Finds calls of clocks in the sources of a pure crate.
fn find_clocks(directory: &Path, violations: &mut Vec<String>) -> Result<()> {
    const CLOCKS: &[&str] =
        &["SystemTime::now", "Instant::now", "Timestamp::now", "ZonedDateTime::now"];
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("could not read {}", directory.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            find_clocks(&path, violations)?;
            continue;
        }
        let text = std::fs::read_to_string(&path)?;
        for clock in CLOCKS.iter().filter(|clock| text.contains(**clock)) {
            violations.push(format!("{}: a pure crate must not call {clock}", path.display()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a chain of dependencies. A folder stands for a crate of the workspace.
    fn check_chain(chain: &[&str]) -> Vec<String> {
        let mut graph = Graph::default();
        let mut names = Vec::new();
        for link in chain {
            if link.contains('/') {
                let name = format!("swarm-{}", Path::new(link).file_name().unwrap().display());
                graph.members.insert(name.clone(), link.into());
                names.push(name);
            } else {
                names.push((*link).to_owned());
            }
        }

        for pair in names.windows(2) {
            graph.uses.entry(pair[0].clone()).or_default().insert(pair[1].clone());
        }
        violations(&graph)
    }

    #[test]
    fn the_tree_keeps_its_directions() {
        assert_eq!(check().unwrap(), Vec::<String>::new());
    }

    #[test]
    fn a_crate_uses_its_own_program_and_the_shared_crates() {
        assert!(check_chain(&["tests/simulation", "cli/", "cli/hosts", "crates/types"]).is_empty());
    }

    #[test]
    fn an_arrow_to_another_program_or_upwards_is_found() {
        assert_eq!(
            check_chain(&["agent/", "manager/core/state"]),
            ["swarm-agent must not use swarm-state: manager/core/state is not shared"]
        );
        assert_eq!(check_chain(&["crates/rpc", "cli/client"]).len(), 1);
        assert_eq!(check_chain(&["agent/", "tests/testkit"]).len(), 1);
    }

    #[test]
    fn impurity_is_found_also_through_other_crates() {
        assert_eq!(
            check_chain(&["manager/core/state", "helper", "tokio"]),
            ["swarm-state is pure and must not use tokio: swarm-state -> helper -> tokio"]
        );
        assert_eq!(check_chain(&["manager/core/new", "rand"]).len(), 1);
        assert_eq!(check_chain(&["manager/core/new", "crates/files"]).len(), 1);
    }

    #[test]
    fn an_external_crate_is_refused_to_all_but_its_owners() {
        assert_eq!(
            check_chain(&["cli/", "dns-update"]),
            ["swarm-cli must not use dns-update: only swarm-dns-providers may"]
        );
    }

    #[test]
    fn a_replaced_crate_is_refused_also_to_tests() {
        let mut graph = Graph::default();
        graph.members.insert("swarm-testkit".into(), "tests/testkit".into());
        graph.declares.insert("swarm-testkit".into(), ["parking_lot".into()].into());

        assert_eq!(
            violations(&graph),
            ["swarm-testkit must not use parking_lot: take the locks of std"]
        );
    }

    #[test]
    fn a_controller_must_not_import_the_api() {
        let files = ["manager/src/controllers/new.rs", "manager/src/daemon/mod.rs"]
            .map(|path| RustFile::parse(path, "use swarm_api::Context;").unwrap());

        let violations = check_imports(&files);

        assert_eq!(violations, ["manager/src/controllers/new.rs must not use swarm_api"]);
    }

    #[test]
    fn consensus_must_not_reach_the_planner() {
        let chain = ["manager/raftlog", "manager/core/access", "manager/core/planner"];

        assert_eq!(check_chain(&chain).len(), 1);
    }
}

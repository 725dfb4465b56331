//! Checks the direction of dependencies between crates: daemons, modules, state, types.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::source::workspace_root;

/// For each crate, the crates of this workspace that it may use. Moving a boundary is a change
/// here, in the same commit.
const ALLOWED: &[(&str, &[&str])] = &[
    ("swarm-aead", &[]),
    ("swarm-files", &[]),
    ("swarm-logging", &[]),
    ("swarm-types", &[]),
    ("swarm-template", &[]),
    ("swarm-metrics", &[]),
    ("swarm-engine-api", &["swarm-types"]),
    ("swarm-state", &["swarm-types"]),
    ("swarm-planner", &["swarm-types", "swarm-state"]),
    ("swarm-routing", &["swarm-types"]),
    ("swarm-adopt", &["swarm-types", "swarm-engine-api"]),
    ("swarm-protocol", &["swarm-types", "swarm-routing"]),
    (
        "swarm-access",
        &[
            "swarm-types",
            "swarm-planner",
            "swarm-routing",
            "swarm-template",
            "swarm-state",
            "swarm-protocol",
        ],
    ),
    (
        "swarm-health",
        &["swarm-types", "swarm-state", "swarm-planner", "swarm-access", "swarm-template"],
    ),
    (
        "swarm-deploy",
        &["swarm-types", "swarm-state", "swarm-planner", "swarm-access", "swarm-health"],
    ),
    (
        "swarm-summary",
        &[
            "swarm-types",
            "swarm-engine-api",
            "swarm-state",
            "swarm-planner",
            "swarm-access",
            "swarm-deploy",
            "swarm-protocol",
            "swarm-health",
        ],
    ),
    ("swarm-raftlog", &["swarm-aead", "swarm-files", "swarm-types", "swarm-state"]),
    ("swarm-pki", &["swarm-aead", "swarm-files", "swarm-types"]),
    ("swarm-rpc", &["swarm-pki", "swarm-protocol"]),
    ("swarm-proxy", &["swarm-types", "swarm-metrics", "swarm-protocol", "swarm-routing"]),
    ("swarm-dataplane", &["swarm-files", "swarm-types"]),
    ("swarm-volumes", &["swarm-types", "swarm-files"]),
    ("swarm-backup", &["swarm-types", "swarm-files", "swarm-volumes"]),
    ("swarm-client", &["swarm-types", "swarm-engine-api"]),
    ("swarm-hosts", &["swarm-types", "swarm-engine-api", "swarm-client"]),
    ("swarm-compose", &["swarm-types", "swarm-template"]),
    (
        "swarm-cli",
        &[
            "swarm-files",
            "swarm-types",
            "swarm-engine-api",
            "swarm-client",
            "swarm-hosts",
            "swarm-template",
            "swarm-compose",
            "swarm-routing",
            "swarm-adopt",
        ],
    ),
    (
        "swarm-agent",
        &[
            "swarm-types",
            "swarm-engine-api",
            "swarm-files",
            "swarm-logging",
            "swarm-pki",
            "swarm-protocol",
            "swarm-rpc",
            "swarm-template",
            "swarm-dataplane",
            "swarm-metrics",
            "swarm-volumes",
        ],
    ),
    ("swarm-dns-providers", &["swarm-types", "swarm-state"]),
    (
        "swarm-manager",
        &[
            "swarm-dns-providers",
            "swarm-types",
            "swarm-engine-api",
            "swarm-files",
            "swarm-logging",
            "swarm-state",
            "swarm-planner",
            "swarm-access",
            "swarm-compose",
            "swarm-health",
            "swarm-deploy",
            "swarm-summary",
            "swarm-routing",
            "swarm-raftlog",
            "swarm-pki",
            "swarm-protocol",
            "swarm-rpc",
            "swarm-template",
            "swarm-metrics",
            "swarm-volumes",
        ],
    ),
    ("swarm-testkit", &[]),
    ("swarm-test-runner", &["swarm-testkit"]),
    ("xtask", &[]),
];

/// Crates that are for tests: they may use everything, and others only in their tests.
const FOR_TESTS: &[&str] = &[
    "swarm-features",
    "swarm-fixtures",
    "swarm-testkit",
    "swarm-tests",
    "swarm-benchmarks",
    "swarm-simulation",
    "swarm-fuzz-replay",
];

/// Crates with neither I/O, clock nor randomness: their results depend on their arguments alone.
const PURE: &[&str] = &[
    "swarm-adopt",
    "swarm-types",
    "swarm-engine-api",
    "swarm-state",
    "swarm-planner",
    "swarm-protocol",
    "swarm-access",
    "swarm-health",
    "swarm-deploy",
    "swarm-summary",
    "swarm-routing",
    "swarm-template",
];

/// A pure crate must not depend on these, even transitively.
const IMPURE: &[&str] =
    &["tokio", "mio", "hyper", "async-io", "smol", "openraft", "sled", "bollard", "nix", "rustls"];

/// A pure crate must not depend on these directly. imbl depends on one for a hasher that this
/// workspace does not use.
const RANDOM: &[&str] = &["rand", "rand_core", "getrandom", "fastrand", "uuid"];

/// External crates, each with the only crates that may depend on it.
const ONLY: &[(&str, &[&str])] = &[
    ("bollard", &["swarm-agent"]),
    ("dns-update", &["swarm-dns-providers"]),
    ("openraft", &["swarm-raftlog", "swarm-manager"]),
    ("sled", &["swarm-raftlog", "swarm-agent"]),
];

#[derive(Debug, Default)]
struct Graph {
    /// Names of the workspace's crates.
    members: BTreeSet<String>,
    /// For each crate, its dependencies outside its tests.
    uses: BTreeMap<String, BTreeSet<String>>,
}

pub(crate) fn check() -> Result<Vec<String>> {
    let graph = read_graph()?;
    let mut violations = violations(&graph);
    for name in PURE {
        for parent in ["crates", "cli", "manager/core"] {
            let directory = workspace_root()?.join(parent).join(name.trim_start_matches("swarm-"));
            if directory.exists() {
                find_clocks(&directory.join("src"), &mut violations)?;
            }
        }
    }
    Ok(violations)
}

fn read_graph() -> Result<Graph> {
    parse_graph(&metadata()?)
}

/// Runs `cargo metadata` for the workspace and all its dependencies.
fn metadata() -> Result<Value> {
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
    let mut names = BTreeMap::new();
    for package in list(&metadata["packages"]) {
        names.insert(text(&package["id"])?, text(&package["name"])?);
    }
    let name = |id: &Value| -> Result<String> {
        let id = text(id)?;
        names.get(&id).cloned().with_context(|| format!("no package {id}"))
    };
    let mut graph = Graph::default();
    for id in list(&metadata["workspace_members"]) {
        graph.members.insert(name(&id)?);
    }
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
    for member in &graph.members {
        let direct = graph.uses.get(member).cloned().unwrap_or_default();
        if !FOR_TESTS.contains(&member.as_str()) {
            let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| name == member) else {
                violations.push(format!("{member} has no line in the table of arrows"));
                continue;
            };
            for used in direct.intersection(&graph.members) {
                if !allowed.contains(&used.as_str()) {
                    violations.push(format!("{member} must not use {used}"));
                }
            }
            for (used, by) in ONLY {
                if direct.contains(*used) && !by.contains(&member.as_str()) {
                    violations
                        .push(format!("{member} must not use {used}: only {} may", by.join(", ")));
                }
            }
        }
        if PURE.contains(&member.as_str()) {
            for used in direct.iter().filter(|used| RANDOM.contains(&used.as_str())) {
                violations.push(format!("{member} is pure and must not use {used}"));
            }
            for (used, path) in transitive_dependencies(graph, member) {
                if IMPURE.contains(&used.as_str()) {
                    violations.push(format!("{member} is pure and must not use {used}: {path}"));
                }
            }
        }
    }
    violations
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
fn find_clocks(directory: &std::path::Path, violations: &mut Vec<String>) -> Result<()> {
    const CLOCKS: &[&str] = &["SystemTime::now", "Instant::now", "Timestamp::now", "Zoned::now"];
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

    fn graph(edges: &[(&str, &str)]) -> Graph {
        let mut graph = Graph::default();
        for (from, to) in edges {
            graph.uses.entry((*from).into()).or_default().insert((*to).into());
            for name in [from, to] {
                if name.starts_with("swarm-") {
                    graph.members.insert((*name).into());
                }
            }
        }
        graph
    }

    #[test]
    fn the_tree_keeps_its_directions() {
        assert_eq!(check().unwrap(), Vec::<String>::new());
    }

    #[test]
    fn an_arrow_against_the_direction_is_found() {
        let found =
            violations(&graph(&[("swarm-cli", "swarm-types"), ("swarm-types", "swarm-cli")]));
        assert_eq!(found, ["swarm-types must not use swarm-cli"]);
        let found = violations(&graph(&[("swarm-agent", "swarm-manager")]));
        assert_eq!(found, ["swarm-agent must not use swarm-manager"]);
    }

    #[test]
    fn impurity_is_found_through_other_crates() {
        let found = violations(&graph(&[("swarm-state", "helper"), ("helper", "tokio")]));
        assert_eq!(
            found,
            ["swarm-state is pure and must not use tokio: swarm-state -> helper -> tokio"]
        );
        let found = violations(&graph(&[("swarm-planner", "rand")]));
        assert_eq!(found, ["swarm-planner is pure and must not use rand"]);
    }

    #[test]
    fn a_crate_for_some_is_refused_to_others() {
        let found = violations(&graph(&[("swarm-cli", "bollard")]));
        assert_eq!(found, ["swarm-cli must not use bollard: only swarm-agent may"]);
    }

    #[test]
    fn an_unknown_crate_must_be_entered_in_the_table() {
        let found = violations(&graph(&[("swarm-new", "serde")]));
        assert_eq!(found, ["swarm-new has no line in the table of arrows"]);
    }
}

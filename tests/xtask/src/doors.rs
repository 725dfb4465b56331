//! Keeps the knowledge of earlier releases behind the doors for old data, and in the version gate.
//!
//! For example, a rule of the planner gains a case for the backups of one release, and says so in
//! its comment. That case belongs into the manager's door, which converts those backups at load.

use crate::source::{RustFile, is_test, text_files, workspace_root};
use anyhow::Result;

/// A module with the name `upgrade` that converts what earlier releases have stored.
struct Door {
    path: &'static str,
    /// The folder in which the name `upgrade` stands for this door.
    scope: &'static str,
    /// The files that may import it, besides tests.
    loaders: &'static [&'static str],
}

/// The first door whose scope has a file judges its imports.
const DOORS: &[Door] = &[
    Door {
        path: "manager/src/recovery/upgrade.rs",
        scope: "manager/src/recovery/",
        loaders: &["manager/src/recovery/rebuild.rs"],
    },
    Door {
        path: "manager/core/state/src/upgrade/",
        scope: "manager/",
        loaders: &[
            // Snapshots, backup files and log entries.
            "manager/core/state/src/snapshot.rs",
            "manager/raft/src/state_machine.rs",
            // The defaults of missing fields.
            "manager/core/state/src/backups.rs",
            "manager/core/state/src/volumes.rs",
            // Templates are immutable, so the door answers a question about them.
            "manager/core/specs/src/spec_diff.rs",
            // The reports of agents.
            "manager/dispatcher/src/leader/mod.rs",
            "manager/dispatcher/src/leader/statuses.rs",
            "manager/dispatcher/src/session/outbox.rs",
            "manager/src/controllers/backups/mod.rs",
        ],
    },
    Door {
        path: "agent/tasks/src/worker/upgrade/",
        scope: "agent/tasks/",
        loaders: &["agent/tasks/src/worker/record_store.rs"],
    },
    Door {
        path: "crates/backup/src/upgrade/",
        scope: "crates/backup/",
        loaders: &["crates/backup/src/node/restore.rs", "crates/backup/src/repository/epochs.rs"],
    },
];

/// The version gate, with the tables that say since which release a feature exists.
const GATE: &[&str] = &[
    "crates/types/src/extensions/mod.rs",
    "crates/types/src/objects/dns_provider.rs",
    "crates/types/src/release.rs",
    "manager/core/state/src/change.rs",
    "manager/core/state/src/requirement.rs",
    "manager/store/src/version_gate.rs",
];

/// The tests of the doors, of the gate and of this check.
const TESTS: &[&str] = &[
    "manager/api/src/tests/extensions.rs",
    "manager/api/src/tests/port/issuers.rs",
    "manager/api/src/tests/proxy_admission.rs",
    "manager/api/src/tests/stacks/registries.rs",
    "manager/api/src/tests/stacks/routes.rs",
    "manager/core/state/tests/state/releases.rs",
    "manager/core/state/tests/state/upgrade.rs",
    "manager/src/tests/upgrade.rs",
    "tests/xtask/src/doors.rs",
];

const SOURCE_SUFFIXES: &[&str] = &[".rs", ".ts", ".svelte", ".sh"];
/// Outside comments, a number such as 0.2 is a release only after one of these words.
const WORDS_BEFORE_RELEASE: &[&str] =
    &["release", "releases", "of", "before", "after", "since", "from", "until", "runs"];
/// A number before one of these words is a quantity.
const UNITS: &[&str] = &["s", "ms", "seconds", "%", "×", "core", "cores", "CPU", "CPUs"];

pub(crate) fn check(files: &[RustFile]) -> Result<Vec<String>> {
    let texts = text_files()?;
    let releases = list_releases()?;

    let mut violations = Vec::new();
    for (path, text) in &texts {
        violations.extend(find_named_releases(path, text, &releases));
    }
    violations.extend(files.iter().filter_map(find_forbidden_import));

    let of_doors = DOORS.iter().flat_map(|door| door.loaders.iter().chain([&door.path]));
    for listed in of_doors.chain(GATE).chain(TESTS) {
        if !texts.iter().any(|(path, _)| path.starts_with(listed)) {
            violations.push(format!("{listed} does not exist: update the lists in {}", file!()));
        }
    }
    Ok(violations)
}

/// Returns each minor release that `tests/golden` has, and the one in development.
fn list_releases() -> Result<Vec<String>> {
    let current = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
    let mut releases = vec![current.to_owned()];
    for entry in std::fs::read_dir(workspace_root()?.join("tests/golden"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            releases.push(name);
        }
    }
    Ok(releases)
}

fn find_named_releases(path: &str, text: &str, releases: &[String]) -> Vec<String> {
    let is_source = SOURCE_SUFFIXES.iter().any(|suffix| path.ends_with(suffix));
    let is_door = DOORS.iter().any(|door| path.starts_with(door.path));
    if !is_source || is_door || GATE.contains(&path) || TESTS.contains(&path) {
        return Vec::new();
    }

    let comment_marks: &[&str] =
        if path.ends_with(".sh") { &["#"] } else { &["//", "/*", "*", "<!--"] };
    let mut violations = Vec::new();
    for (index, line) in text.lines().enumerate() {
        // Most lines have no digit, and need none of the slower searches.
        if !line.bytes().any(|byte| byte.is_ascii_digit()) && !line.contains("COMPAT") {
            continue;
        }

        let names_release = releases.iter().any(|release| {
            has_identifier(line, release) || has_number(line, release, comment_marks)
        });
        if names_release || words(line).any(|word| word.split('_').next() == Some("COMPAT")) {
            violations.push(format!(
                "{path}:{}: names a release: delete the case, or move it behind a door",
                index + 1
            ));
        }
    }
    violations
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// Finds `V0_2`, `needs_release_0_2` and the constructors of `Release`.
fn has_identifier(line: &str, release: &str) -> bool {
    let constructors =
        [format!("Release::new({})", release.replace('.', ", ")), format!("parse(\"{release}\")")];
    if line.contains("Release::") && constructors.iter().any(|call| line.contains(call)) {
        return true;
    }

    let digits = release.replace('.', "_");
    words(line).any(|word| {
        let Some((before, after)) = word.split_once(&digits) else { return false };
        let is_name = word.starts_with(char::is_alphabetic);
        is_name && before.ends_with(['V', 'v', '_']) && (after.is_empty() || after.starts_with('_'))
    })
}

fn has_number(line: &str, release: &str, comment_marks: &[&str]) -> bool {
    line.match_indices(release).any(|(start, _)| {
        let before = line[..start].trim_end_matches('v');
        let after = &line[start + release.len()..];
        // A part of a longer number, of an address, or of a pin such as `etcd==0.4.5`.
        if before.ends_with(|c: char| c.is_alphanumeric() || ".=@".contains(c)) {
            return false;
        }

        let rest = after.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let tail = after[..after.len() - rest.len()].trim_end_matches('.');
        match tail.split('.').collect::<Vec<_>>()[..] {
            [""] => is_release_in_context(before, after, comment_marks),
            ["", _patch] => true,
            _ => false,
        }
    })
}

/// Tells a minor release from a float.
fn is_release_in_context(before: &str, after: &str, comment_marks: &[&str]) -> bool {
    // In "0.4 to 0.7 s", the unit follows the second number.
    let following = Vec::from_iter(after.split_whitespace().take(3));
    let next_word = match following[..] {
        ["to", _, word] | [word, ..] => word.trim_end_matches([',', '.', ';', ':', ')', '"']),
        [] => "",
    };
    if UNITS.contains(&next_word) {
        return false;
    }

    // A `*` starts a comment only at the start of a line.
    let is_comment = before.split_whitespace().enumerate().any(|(index, word)| {
        comment_marks.iter().any(|mark| word.starts_with(mark) && (index == 0 || *mark != "*"))
    });
    let previous_word = words(before.trim_end()).last().unwrap_or_default().to_lowercase();
    is_comment || WORDS_BEFORE_RELEASE.contains(&previous_word.as_str())
}

fn find_forbidden_import(file: &RustFile) -> Option<String> {
    let path = file.path.as_str();
    let door = DOORS.iter().find(|door| path.starts_with(door.scope))?;
    if is_test(path) || path.starts_with(door.path) || door.loaders.contains(&path) {
        return None;
    }

    if names_door(file) {
        Some(format!("{path}: imports {}, but is none of its loaders", door.path))
    } else {
        None
    }
}

fn names_door(file: &RustFile) -> bool {
    let tokens = Vec::from_iter(file.without_tests().iter().map(String::as_str));
    // hyper has a module of that name for WebSockets.
    let mut has_module_of_hyper = false;

    for (index, token) in tokens.iter().enumerate() {
        // serde names a default in a string.
        if token.contains("::upgrade::") {
            return true;
        }
        if *token != "upgrade" {
            continue;
        }

        let (before, after) = (&tokens[..index], &tokens[index + 1..]);
        let statement = before.rsplit(|token| *token == ";").next().unwrap_or_default();
        let imported_from = statement.iter().skip_while(|token| **token != "use").nth(1);
        match (imported_from, before, after) {
            (Some(&"hyper"), ..) => has_module_of_hyper = true,
            (Some(_), ..) => return true,
            (None, [.., "hyper", ":", ":"], _) => {}
            (None, [.., ":", ":"], [":", ":", ..]) => return true,
            (None, _, [":", ":", ..]) if !has_module_of_hyper => return true,
            (None, ..) => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_release(path: &str, line: &str) -> bool {
        let releases = ["0.1", "0.2", "0.4"].map(str::to_owned);
        !find_named_releases(path, line, &releases).is_empty()
    }

    fn imports_door(path: &str, text: &str) -> bool {
        find_forbidden_import(&RustFile::parse(path, text).unwrap()).is_some()
    }

    #[test]
    fn a_release_is_found_in_names_comments_and_messages() {
        for (path, line) in [
            ("a.rs", "if state.min_release() >= Release::V0_2 {"),
            ("a.rs", "let old = Release::new(0, 2);"),
            ("a.rs", r#"Release::parse("0.2")"#),
            ("a.rs", "fn needs_release_0_2() {}"),
            ("a.rs", "// COMPAT: an old agent omits it."),
            ("a.rs", "/// `None` from a node of 0.2.0."),
            ("a.rs", "let x = 1; // 0.1 lacks it."),
            ("a.rs", "// An upgrade from 0.1 to 0.2 keeps it."),
            ("a.rs", r#"bail!("this needs release 0.2")"#),
            ("a.rs", r#"if version == "v0.2.0" {"#),
            ("a.ts", " * A manager on 0.2 sends none."),
            ("a.svelte", "<!-- 0.2 has no such field. -->"),
            ("a.sh", "# 0.2 shipped a timer."),
        ] {
            assert!(names_release(path, line), "{line}");
        }
    }

    #[test]
    fn floats_addresses_and_other_versions_are_no_release() {
        for (path, line) in [
            ("a.rs", "const JITTER: f64 = 0.1;"),
            ("a.rs", "life.mul_f64(0.5 * 0.2)"),
            ("a.rs", "// The LAN 10.0.1.0/24 has 127.0.0.1 and 0.1.2.3, at a ratio of 0.25."),
            ("a.rs", "/// The verdict takes 0.4 to 0.7 s, and 0.1 % of a core."),
            ("a.rs", r#"run("--reserve-cpu 0.1 http://host/")"#),
            ("a.rs", "// The encoding of openraft 0.9 is COMPATIBLE."),
            ("a.rs", "let limit = 10_200 + SHA0_256;"),
            ("a.sh", "until test $# = 0; do sleep 0.2; done"),
            ("a.sh", "pip install python-etcd==0.4.5"),
            ("a.svelte", "color: oklch(0.8 0.1 var(--hue));"),
        ] {
            assert!(!names_release(path, line), "{line}");
        }
    }

    #[test]
    fn the_doors_the_gate_and_markdown_may_name_a_release() {
        let line = "// Release 0.2 has stored it.";

        for path in ["crates/backup/src/upgrade/mod.rs", GATE[0], TESTS[0], "CHANGELOG.md"] {
            assert!(!names_release(path, line), "{path}");
        }
        assert!(names_release("cli/src/host/upgrade/mod.rs", line));
    }

    #[test]
    fn only_loaders_and_tests_import_a_door() {
        for text in [
            "use swarm_state::{State, upgrade};",
            "use swarm_state::upgrade as old;",
            "mod upgrade; fn pass() { upgrade::convert(); }",
            "fn pass() { swarm_state::upgrade::convert(); }",
            r#"struct A { #[serde(default = "crate::upgrade::zero")] b: u8 }"#,
        ] {
            assert!(imports_door("manager/core/health/src/lib.rs", text), "{text}");
            assert!(!imports_door("manager/core/state/src/snapshot.rs", text), "{text}");
            assert!(!imports_door("manager/core/health/tests/it/main.rs", text), "{text}");
        }

        for text in [
            "pub mod upgrade;",
            "use hyper::{body, upgrade}; fn open() { upgrade::on(request); }",
            "fn open() { let upgrade = hyper::upgrade::on(request); weak.upgrade(); }",
        ] {
            assert!(!imports_door("manager/api/src/lib.rs", text), "{text}");
        }
    }
}

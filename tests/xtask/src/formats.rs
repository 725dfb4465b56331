//! Checks that the stored formats and the messages differ from the last release only where a
//! developer has stated why that is safe.
//!
//! A format is a type that derives both `Serialize` and `Deserialize`, a `text_enum!`, a path, a
//! header or the name of a question. The check compares declarations, so it does not see a change
//! in a manual implementation of these traits.

use crate::{
    protocol::CALLS_FILE,
    source::{RustFile, workspace_root},
};
use anyhow::{Context, Result};
use std::{collections::BTreeSet, fs};

const RELEASED: &str = "tests/golden/formats.txt";
const CHANGES: &str = "tests/golden/format-changes.txt";
const UNRELEASED_FOLDERS: [&str; 3] = ["benchmarks/", "fuzz/", "tests/"];
const FILES_OF_CONSTANTS: [&str; 3] = [
    "crates/protocol/src/questions.rs",
    "crates/protocol/src/paths.rs",
    "crates/protocol/src/headers.rs",
];

pub(crate) fn check(files: &[RustFile]) -> Result<Vec<String>> {
    let root = workspace_root()?;
    let read = |path| {
        fs::read_to_string(root.join(path)).with_context(|| format!("could not read {path}"))
    };
    let differences = unexplained_differences(&read(RELEASED)?, &list(files), &read(CHANGES)?);
    Ok(differences
        .iter()
        .map(|line| {
            format!("a released format has changed; undo it, or explain it in {CHANGES}: {line}")
        })
        .collect())
}

/// Returns one line `CRATE TYPE | DECLARATION` for each type, field and variant. Moving a type
/// within its crate changes no line. After a move to another crate, change the first word of its
/// lines in both files.
pub(crate) fn list(files: &[RustFile]) -> String {
    let mut lines = BTreeSet::new();
    for file in files
        .iter()
        .filter(|file| !UNRELEASED_FOLDERS.iter().any(|folder| file.path.starts_with(folder)))
    {
        let Some((folder, _)) = file.path.split_once("/src/") else { continue };
        let package = folder.rsplit_once('/').map_or(folder, |(_, name)| name);

        // A doc comment leaves its `#` behind.
        let tokens: Vec<_> =
            file.without_tests().iter().map(String::as_str).filter(|token| *token != "#").collect();
        for start in 0..tokens.len() {
            let declarations = match &tokens[start..] {
                item @ ["[", "derive", ..] if is_format(package, item) => describe_type(item),
                ["text_enum", "!", "{", item @ ..] => describe_type(item),
                ["const", _, ":", "&", "str", "=", value, ..]
                    if FILES_OF_CONSTANTS.contains(&file.path.as_str()) =>
                {
                    vec![format!("{value} | const")]
                }
                ["GET" | "POST", path, ..] if file.path == CALLS_FILE => {
                    vec![format!("{path} | const")]
                }
                _ => continue,
            };
            lines.extend(
                declarations.iter().map(|declaration| format!("{package} {declaration}\n")),
            );
        }
    }
    lines.into_iter().collect()
}

/// A new type is no difference, because an older release meets it only through a new field, variant
/// or path.
fn unexplained_differences(released: &str, current: &str, changes: &str) -> Vec<String> {
    let released: BTreeSet<_> = released.lines().collect();
    let current: BTreeSet<_> = current.lines().collect();
    let released_types: BTreeSet<_> = released.iter().map(|line| line.split('|').next()).collect();
    let removed = released.difference(&current).map(|line| format!("- {line}"));
    let added = current
        .difference(&released)
        .filter(|line| released_types.contains(&line.split('|').next()));
    let explained: BTreeSet<_> =
        changes.lines().filter_map(|line| Some(line.trim_end().split_once(" // ")?.0)).collect();
    removed
        .chain(added.map(|line| format!("+ {line}")))
        .filter(|line| !explained.contains(line.as_str()))
        .collect()
}

/// The queries of the protocol are written by hand. Elsewhere a type that is only read belongs to
/// another program.
fn is_format(package: &str, item: &[&str]) -> bool {
    let (traits, _) = split_at_top_level(&item[1..], &["]"]);
    traits.contains(&"Deserialize") && (traits.contains(&"Serialize") || package == "protocol")
}

fn describe_type(item: &[&str]) -> Vec<String> {
    let (head, _) = split_at_top_level(item, &["{", ";"]);
    let name = head.windows(2).find_map(|pair| match pair {
        ["struct" | "enum", name] | [name, "as"] => Some(name),
        _ => None,
    });
    let Some(name) = name else { return Vec::new() };
    let mut declarations = vec![head];
    if let ["{", body @ ..] = &item[head.len()..] {
        let (mut members, _) = split_at_top_level(body, &["}"]);
        while !members.is_empty() {
            let (member, rest) = split_at_top_level(members, &[","]);
            declarations.push(member);
            members = rest;
        }
    }
    declarations
        .into_iter()
        .map(|tokens| format!("{name} | {}", format_declaration(tokens)))
        .collect()
}

/// Returns the tokens before and after the first separator outside of brackets.
fn split_at_top_level<'a>(
    tokens: &'a [&'a str],
    separators: &[&str],
) -> (&'a [&'a str], &'a [&'a str]) {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match *token {
            _ if depth == 0 && separators.contains(token) => {
                return (&tokens[..index], &tokens[index + 1..]);
            }
            "(" | "[" | "{" | "<" => depth += 1,
            ")" | "]" | "}" | ">" => depth -= 1,
            _ => {}
        }
    }
    (tokens, &[])
}

/// Omits what has no effect on the bytes: visibility, module paths, trailing commas and unrelated
/// attributes.
fn format_declaration<'a>(mut tokens: &'a [&'a str]) -> String {
    let mut text = String::new();
    loop {
        tokens = match tokens {
            [] => return text,
            ["[", "derive" | "error" | "expect" | "must_use" | "source", rest @ ..] => {
                split_at_top_level(rest, &["]"]).1
            }
            ["pub", "(", "crate" | "super" | "in", rest @ ..] => split_at_top_level(rest, &[")"]).1,
            ["pub", rest @ ..] | [_, ":", ":", rest @ ..] => rest,
            [",", "}" | ")", ..] => &tokens[1..],
            [token, rest @ ..] => {
                let starts_word =
                    token.starts_with(|first: char| first.is_alphanumeric() || first == '"');
                if starts_word
                    && text.ends_with(|last: char| last.is_alphanumeric() || ":,]".contains(last))
                {
                    text.push(' ');
                }
                text.push_str(token);
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = r#"
        #[derive(Serialize, Deserialize)] pub struct Hello { #[serde(default)] pub names: Map<Id, String>, }
        #[derive(Serialize, Deserialize)] enum Message { Ping, Stop { code: u8 } }
        text_enum! { Role as "Role" { Worker = "worker" } }"#;

    fn differences(from: &str, to: &str, changes: &str) -> Vec<String> {
        let formats =
            |text: &str| list(&[RustFile::parse("crates/protocol/src/a.rs", text).unwrap()]);
        unexplained_differences(&formats(SOURCE), &formats(&SOURCE.replace(from, to)), changes)
    }

    #[test]
    fn a_changed_name_type_or_attribute_is_reported() {
        for (from, to) in
            [("names", "hosts"), ("u8", "u16"), ("#[serde(default)]", ""), ("worker", "agent")]
        {
            assert_eq!(differences(from, to, "").len(), 2, "{from}");
        }
    }

    #[test]
    fn the_path_of_a_call_is_a_format() {
        let file = RustFile::parse(CALLS_FILE, r#"Ping: GET "/a", Empty() => Empty();"#).unwrap();

        assert_eq!(list(&[file]), "protocol \"/a\" | const\n");
    }

    #[test]
    fn a_new_variant_needs_a_reason() {
        let line = "+ protocol Message | Pong";
        assert_eq!(differences("Ping", "Ping, Pong", line), [line]);
        assert!(
            differences("Ping", "Ping, Pong", &format!("{line} // Sessions skip it.")).is_empty()
        );
    }

    #[test]
    fn comments_visibility_and_new_types_are_free() {
        let new_type = "#[derive(Serialize, Deserialize)] struct New(u8); text_enum";
        for (from, to) in [
            ("pub", "/** Text. */ pub(crate)"),
            ("Id", "crate::Id"),
            ("u8", "u8,"),
            ("text_enum", new_type),
        ] {
            assert!(differences(from, to, "").is_empty(), "{to}");
        }
    }
}

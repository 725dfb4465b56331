//! Checks that relative links, and the pages of the manual that a file names, lead somewhere.
//!
//! For example, two pages of the manual become one. An error message of the agent still names the
//! removed page, and the README links to one of its headings. This check reports both.
//!
//! It does not follow links to other sites.

use crate::markdown::{Link, Page, is_anchor_character};
use crate::source::{list_files, text_files};
use anyhow::Result;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;

const MANUAL: &str = "docs/";

pub(crate) fn check() -> Result<Vec<String>> {
    Ok(find_violations(&list_files()?, &text_files()?))
}

fn find_violations(files: &[String], texts: &[(String, String)]) -> Vec<String> {
    let markdown = texts.iter().filter(|(path, _)| path.ends_with(".md"));
    let pages = markdown.map(|(path, text)| (path.as_str(), Page::parse(text))).collect();
    let repository = Repository { files, pages };

    let mut violations = Vec::new();
    for (path, text) in texts {
        let links: &[Link] = match repository.pages.get(path.as_str()) {
            Some(page) => &page.links,
            None => &[],
        };
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for link in links.iter().filter(|link| !is_external(&link.target)) {
            if let Some(fault) = repository.find_fault(path, folder, &link.target) {
                violations.push(format!("{path}:{}: {}: {fault}", link.line, link.target));
            }
        }

        for mention in find_mentions(text) {
            // The text of a page includes the targets of its links, which are judged above.
            if links.iter().any(|link| link.target.ends_with(&mention.target)) {
                continue;
            }
            if let Some(fault) = repository.find_fault(path, "", &mention.target) {
                violations.push(format!("{path}:{}: {}: {fault}", mention.line, mention.target));
            }
        }
    }
    violations
}

struct Repository<'a> {
    files: &'a [String],
    pages: BTreeMap<&'a str, Page>,
}

impl Repository<'_> {
    /// Returns why a target in the file `source` leads nowhere. Its path starts at `folder`.
    fn find_fault(&self, source: &str, folder: &str, target: &str) -> Option<&'static str> {
        let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
        let relative = percent_decode_str(relative).decode_utf8_lossy();
        let anchor = percent_decode_str(anchor).decode_utf8_lossy().into_owned();

        let resolved =
            if relative.is_empty() { Some(source.to_owned()) } else { resolve(folder, &relative) };
        let Some(path) = resolved else {
            return Some("leaves the repository");
        };

        if !self.has_file_or_folder(&path) {
            return Some("no such file or folder");
        }

        let page = self.pages.get(path.as_str());
        let has_heading = page.is_some_and(|page| page.anchors.contains(&anchor));
        if !anchor.is_empty() && !has_heading {
            return Some("no such heading");
        }
        None
    }

    fn has_file_or_folder(&self, path: &str) -> bool {
        let is_root = path.is_empty();
        let as_folder = format!("{path}/");
        is_root || self.files.iter().any(|file| file == path || file.starts_with(&as_folder))
    }
}

/// Returns the path from the root of the repository, or `None` for a path above that root.
fn resolve(folder: &str, relative: &str) -> Option<String> {
    // GitHub starts an absolute path at the root of the repository.
    let start = if relative.starts_with('/') { "" } else { folder };

    let mut parts = Vec::new();
    for part in start.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Whether the target names a host, or has a scheme such as `https:` or `mailto:`.
fn is_external(target: &str) -> bool {
    let first_part = target.split(['/', '#']).next().unwrap_or(target);
    target.starts_with("//") || first_part.contains(':')
}

/// Finds the paths of pages of the manual in any text, each with its anchor.
fn find_mentions(text: &str) -> Vec<Link> {
    let mut mentions = Vec::new();
    for (start, _) in text.match_indices(MANUAL) {
        let (before, rest) = text.split_at(start);

        // Another folder may end in the same letters, and another site may have the same folder.
        let is_other_folder = before.ends_with(is_anchor_character);
        let lead = before.trim_end_matches(is_path_character);
        let is_in_url = lead.ends_with(':') && before[lead.len()..].starts_with("//");
        if is_other_folder || is_in_url {
            continue;
        }

        // A full stop after the path ends the sentence.
        let path = take_prefix(rest, is_path_character).trim_end_matches('.');
        if !path.ends_with(".md") {
            continue;
        }

        let target = match rest[path.len()..].strip_prefix('#') {
            Some(after) => format!("{path}#{}", take_prefix(after, is_anchor_character)),
            None => path.to_owned(),
        };
        mentions.push(Link { line: before.matches('\n').count() + 1, target });
    }
    mentions
}

fn is_path_character(character: char) -> bool {
    is_anchor_character(character) || character == '/' || character == '.'
}

fn take_prefix(text: &str, belongs: fn(char) -> bool) -> &str {
    let rest = text.trim_start_matches(belongs);
    &text[..text.len() - rest.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a small repository with one more file. The paths of its manual are built from
    /// `MANUAL`, because the check also reads these tests.
    fn violations_with(path: &str, text: &str) -> Vec<String> {
        let texts = [
            ("README.md".to_owned(), "# Swarm\n".to_owned()),
            (format!("{MANUAL}guides/backup.md"), "# Back up\n## Keep the key\n".to_owned()),
            (path.to_owned(), text.to_owned()),
        ];
        let mut files = Vec::from_iter(texts.iter().map(|(path, _)| path.clone()));
        files.push("web/first screen.png".to_owned());
        find_violations(&files, &texts)
    }

    #[test]
    fn links_to_files_folders_headings_and_other_sites_pass() {
        let targets = [
            "#own-heading",
            "../README.md#swarm",
            "/README.md",
            "./first%20screen.png",
            "..",
            "../web/",
            "https://example.com/gone.md#gone",
            "//example.com/gone.md",
            "mailto:ops@example.com",
        ];

        for target in targets {
            let violations =
                violations_with("web/README.md", &format!("# Own heading\n[link]({target})"));
            assert!(violations.is_empty(), "{violations:?}");
        }
    }

    #[test]
    fn a_broken_link_is_reported_once_with_file_line_and_target() {
        let removed_page = format!("../{MANUAL}gone.md");
        let cases = [
            (removed_page.as_str(), "no such file or folder"),
            ("../readme.md", "no such file or folder"),
            ("../we", "no such file or folder"),
            ("../../README.md", "leaves the repository"),
            ("#swarm", "no such heading"),
            ("../README.md#own-heading", "no such heading"),
            ("first%20screen.png#swarm", "no such heading"),
        ];

        for (target, fault) in cases {
            let violations =
                violations_with("web/README.md", &format!("# Own heading\n[link]({target})"));
            assert_eq!(violations, [format!("web/README.md:2: {target}: {fault}")]);
        }
    }

    #[test]
    fn a_page_that_any_file_names_must_exist_with_its_heading() {
        let lines = [
            format!("See {MANUAL}guides/backup.md#keep-the-key."),
            format!("See `{MANUAL}guides/backup.md#restore`, or {MANUAL}gone.md."),
            format!("include_str!(\"../../{MANUAL}guides/gone.md\")"),
        ];

        for path in ["cli/src/main.rs", "examples/up.sh", "examples/README.md"] {
            assert_eq!(
                violations_with(path, &lines.join("\n")),
                [
                    format!("{path}:2: {MANUAL}guides/backup.md#restore: no such heading"),
                    format!("{path}:2: {MANUAL}gone.md: no such file or folder"),
                    format!("{path}:3: {MANUAL}guides/gone.md: no such file or folder"),
                ]
            );
        }
    }

    #[test]
    fn other_sites_other_folders_and_patterns_name_no_page() {
        for text in [
            format!("https://example.com/moby/{MANUAL}gone.md"),
            format!("api{MANUAL}gone.md"),
            format!("{MANUAL}gone.mdx"),
            format!("{MANUAL}*.md"),
            format!("{MANUAL}guides/$page.md"),
        ] {
            assert!(find_mentions(&text).is_empty(), "{text}");
        }
    }
}

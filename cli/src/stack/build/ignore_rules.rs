//! Decides which files a `.dockerignore` excludes.
//!
//! Unlike in Git, each pattern starts at the root of the context, and an exception also reaches
//! into an excluded folder.

use regex_lite::{Regex, escape};
use std::path::Path;

pub(super) struct IgnoreRules(Vec<Rule>);

struct Rule {
    /// Matches a path and everything below it.
    regex: Regex,
    is_exception: bool,
    /// The pattern up to its first special character.
    literal_prefix: String,
}

impl IgnoreRules {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.starts_with('#')).map(str::trim);
        let rules = lines
            .filter(|line| !line.is_empty())
            .map(|line| parse_rule(line).ok_or_else(|| format!("invalid pattern {line:?}")));
        rules.collect::<Result<_, _>>().map(Self)
    }

    /// The last matching rule decides.
    pub(super) fn excludes(&self, path: &Path) -> bool {
        let path = path.to_string_lossy();
        let matches =
            |rule: &&Rule| path.starts_with(&rule.literal_prefix) && rule.regex.is_match(&path);
        self.0.iter().rfind(matches).is_some_and(|rule| !rule.is_exception)
    }

    pub(super) fn may_include_below(&self, folder: &Path) -> bool {
        let folder = format!("{}/", folder.display());
        self.0.iter().any(|rule| {
            rule.is_exception
                && (rule.literal_prefix.starts_with(&folder)
                    || folder.starts_with(&rule.literal_prefix))
        })
    }
}

fn parse_rule(line: &str) -> Option<Rule> {
    let pattern = line.strip_prefix('!').unwrap_or(line).trim();
    if pattern.is_empty() {
        return None;
    }

    let pattern = clean_pattern(pattern);
    Some(Rule {
        regex: Regex::new(&format!("(?s)^{}(?:/|$)", to_regex(&pattern)?)).ok()?,
        is_exception: line.starts_with('!'),
        literal_prefix: pattern.chars().take_while(|character| !is_special(*character)).collect(),
    })
}

fn is_special(character: char) -> bool {
    matches!(character, '*' | '?' | '[' | '\\')
}

/// A relative pattern that leaves the context keeps its `..`, and matches nothing.
fn clean_pattern(pattern: &str) -> String {
    let mut parts = Vec::new();
    for part in pattern.split('/') {
        match part {
            "" | "." => {}
            ".." if pattern.starts_with('/') || parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

fn to_regex(pattern: &str) -> Option<String> {
    // Docker reads `**.log` as any path with this ending.
    if let Some(ending) = pattern
        .strip_prefix("**")
        .filter(|rest| !rest.starts_with('/') && !rest.contains(is_special))
    {
        return Some(format!(".*{}", escape(ending)));
    }

    let mut regex = String::new();
    let mut is_in_class = false;
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        match (character, is_in_class) {
            ('\\', _) => regex += &escape(&rest.next()?.to_string()),
            ('[', false) | (']' | '^' | '-', true) => {
                is_in_class = character != ']';
                regex.push(character);
            }
            ('*', false) if rest.next_if_eq(&'*').is_some() => {
                rest.next_if_eq(&'/');
                regex += if rest.peek().is_some() { "(?:.*/)?" } else { ".*" };
            }
            ('*', false) => regex += "[^/]*",
            ('?', false) => regex += "[^/]",
            _ => regex += &escape(&character.to_string()),
        }
    }

    if is_in_class { None } else { Some(regex) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scenario `deployments` compares the valid patterns with the docker CLI.
    #[test]
    fn an_invalid_pattern_is_an_error() {
        for pattern in ["!", "[a", "a\\"] {
            assert_eq!(
                IgnoreRules::parse(pattern).err(),
                Some(format!("invalid pattern {pattern:?}"))
            );
        }
    }
}

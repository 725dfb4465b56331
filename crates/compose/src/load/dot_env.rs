//! Parses env files as Compose does: with quotes, escapes, comments and variables.
//!
//! The crates for this format follow the shell instead. They reject `A=b c`, and lack `${A:-b}` or
//! read the variables of the process.

use super::interpolate::Expansion;
use crate::error::Result;
use crate::work_budget::{Budget, VALUE_COST, text_cost};
use crate::{ComposeError, Dialect, Lookup};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The variables of env files. A later file overrides an earlier one, and can refer to it.
#[derive(Default)]
pub(super) struct DotEnv {
    pub(super) values: BTreeMap<String, String>,
    /// The file with the first use of each unset variable, by its name.
    pub(super) unset_variables: BTreeMap<String, String>,
    /// A file that exists and cannot be read, with the reason.
    pub(super) read_failure: Option<(PathBuf, String)>,
}

impl DotEnv {
    /// Adds all valid entries, and returns the first error. A reference prefers `lookup` to the
    /// files.
    pub(super) fn add_file(
        &mut self,
        path: &Path,
        bytes: &[u8],
        lookup: Lookup<'_>,
        budget: Budget<'_>,
    ) -> Result<()> {
        let file = path.display().to_string();
        // A comment may have another encoding.
        let text = swarm_text::decode_lossy(bytes);
        let mut rest = text.trim_start();

        let mut first_error = None;
        while !rest.is_empty() {
            budget.charge(|| VALUE_COST)?;
            let offset = text.len() - rest.len();
            let result = match take_entry(&mut rest) {
                Ok(Some(entry)) => self.add_entry(&file, entry, lookup, budget),
                Ok(None) => Ok(()),
                Err(reason) => Err(reason),
            };
            if first_error.is_none()
                && let Err(reason) = result
            {
                first_error = Some((offset, reason));
            }
            rest = rest.trim_start();
        }

        let Some((offset, reason)) = first_error else { return Ok(()) };
        Err(ComposeError::EnvFile {
            path: path.to_owned(),
            line: text[..offset].matches('\n').count() + 1,
            reason,
        })
    }

    fn add_entry(
        &mut self,
        file: &str,
        entry: Entry<'_>,
        lookup: Lookup<'_>,
        budget: Budget<'_>,
    ) -> std::result::Result<(), String> {
        let Some(template) = entry.template else {
            self.values.extend(lookup(entry.name).map(|value| (entry.name.to_owned(), value)));
            return Ok(());
        };
        if template.contains(char::REPLACEMENT_CHARACTER) {
            return Err("the value is not valid UTF-8".to_owned());
        }

        let lookup =
            |name: &str| lookup(name).or_else(|| copy_value(self.values.get(name)?, budget));
        let mut expansion = Expansion::new(file, &template, &lookup, Dialect::Compose);
        let value = expansion.run().map_err(|error| match error {
            ComposeError::Interpolation { .. } => {
                "the value has an invalid `${`; put it in single quotes".to_owned()
            }
            error => error.to_string(),
        })?;

        for name in std::mem::take(&mut expansion.unset_without_default) {
            budget.charge(|| VALUE_COST + file.len()).map_err(|error| error.to_string())?;
            self.unset_variables.entry(name.to_owned()).or_insert_with(|| file.to_owned());
        }
        drop(expansion);

        self.values.insert(entry.name.to_owned(), value);
        Ok(())
    }
}

/// Returns `None` once the budget is exhausted, which fails the whole conversion.
pub(super) fn copy_value(value: &str, budget: Budget<'_>) -> Option<String> {
    // The first charge fails before `text_cost` scans the value.
    budget.charge(|| 0).ok()?;
    budget.charge(|| text_cost(value)).ok()?;
    Some(value.to_owned())
}

struct Entry<'a> {
    name: &'a str,
    /// The value before the interpolation. `None` for a bare name.
    template: Option<String>,
}

/// Returns `None` for a comment. It advances `rest` also after an error, which never quotes the
/// text.
fn take_entry<'a>(rest: &mut &'a str) -> std::result::Result<Option<Entry<'a>>, String> {
    if rest.starts_with('#') {
        take_line(rest);
        return Ok(None);
    }

    let text: &'a str = rest;
    let text =
        text.strip_prefix("export").filter(|after| after.starts_with([' ', '\t'])).unwrap_or(text);
    let (name, after) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        take_line(rest);
        return Err("expected NAME=VALUE, with letters, digits or _.-[] in the name".to_owned());
    }

    let Some(value) = after.strip_prefix(['=', ':']) else {
        *rest = after;
        return Ok(Some(Entry { name, template: None }));
    };

    *rest = value.trim_start_matches([' ', '\t']);
    let template = match rest.chars().next() {
        Some('\'') => take_quoted(rest, '\'')?.replace("\\'", "'").replace('$', "$$"),
        Some('"') => expand_escapes(take_quoted(rest, '"')?),
        _ => take_line(rest).split(" #").next().unwrap_or_default().trim_end().to_owned(),
    };
    Ok(Some(Entry { name, template: Some(template) }))
}

fn take_line<'a>(rest: &mut &'a str) -> &'a str {
    let text: &'a str = rest;
    let (line, after) = text.split_once('\n').unwrap_or((text, ""));
    *rest = after;
    line
}

/// Returns the text between the quotes, which may span lines.
fn take_quoted<'a>(rest: &mut &'a str, quote: char) -> std::result::Result<&'a str, &'static str> {
    let text: &'a str = rest;
    let mut is_escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if c == quote && !is_escaped {
            *rest = &text[at + 1..];
            return Ok(&text[1..at]);
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    Err("the value has no closing quote")
}

/// An unknown escape keeps its backslash.
fn expand_escapes(mut text: &str) -> String {
    const LETTERS: &str = "abfnrtv\"\\$";
    const MEANINGS: [&str; 10] =
        ["\x07", "\x08", "\x0c", "\n", "\r", "\t", "\x0b", "\"", "\\", "$$"];

    let mut expanded = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        expanded.push_str(before);
        text = after;
        if let Some(index) = after.chars().next().and_then(|letter| LETTERS.find(letter)) {
            expanded.push_str(MEANINGS[index]);
            text = &after[1..];
        } else if let Some(digits) = after.get(..4)
            && digits.starts_with('0')
            && let Ok(code) = u8::from_str_radix(digits, 8)
        {
            expanded.push(code.into());
            text = &after[4..];
        } else {
            expanded.push('\\');
        }
    }
    expanded + text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(bytes: &[u8]) -> Result<()> {
        DotEnv::default().add_file(Path::new("a.env"), bytes, &|_| None, Budget::default())
    }

    #[test]
    fn an_error_names_its_line_and_no_value() {
        for line in [&b"a b=hush"[..], b"a='hush", b"a=hush${", b"a=hush\xe4", b"hush/"] {
            let error = parse(&[&b"# \xe4\nb='\n'\n"[..], line].concat())
                .expect_err("the line is invalid")
                .to_string();
            assert!(
                error.starts_with("failed to read a.env: line 4: ") && !error.contains("hush"),
                "{error}"
            );
        }
    }

    proptest! {
        #[test]
        fn parsing_ends_and_never_panics(text in r#"(a=)?[a0=:'"\\${}# \né]{0,12}"#) {
            let _ = parse(text.as_bytes());
        }
    }
}

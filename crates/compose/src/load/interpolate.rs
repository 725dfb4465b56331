//! Interpolates variables: `$V`, `${V}`, `${V:-default}`, `${V-default}`, `${V:?error}`,
//! `${V?error}`, `${V:+other}`, `${V+other}`, and `$$` for a literal dollar sign.
//!
//! A default may contain variables. Keys are not interpolated. See the Compose Specification,
//! chapter Interpolation.

use crate::error::Result;
use crate::{ComposeError, Dialect, Lookup};
use std::collections::BTreeSet;

/// A deeper default is invalid. Each level recurses.
const NESTING_MAX: usize = 32;

/// The expansion of one string.
pub(super) struct Expansion<'a> {
    path: &'a str,
    original: &'a str,
    lookup: Lookup<'a>,
    /// Compose keeps a `$` before no name, and pairs all braces in a default.
    dialect: Dialect,
    pub(super) unset: BTreeSet<&'a str>,
    pub(super) unset_without_default: BTreeSet<&'a str>,
    /// Why `docker stack` gets another text.
    pub(super) difference: Option<&'static str>,
}

impl<'a> Expansion<'a> {
    /// `path` appears in error messages.
    pub(super) fn new(
        path: &'a str,
        original: &'a str,
        lookup: Lookup<'a>,
        dialect: Dialect,
    ) -> Self {
        Self {
            path,
            original,
            lookup,
            dialect,
            unset: BTreeSet::new(),
            unset_without_default: BTreeSet::new(),
            difference: None,
        }
    }

    pub(super) fn run(&mut self) -> Result<String> {
        self.expand(self.original)
    }

    fn invalid(&self) -> ComposeError {
        ComposeError::Interpolation { path: self.path.to_owned() }
    }

    fn expand(&mut self, text: &'a str) -> Result<String> {
        let is_nested = text.len() < self.original.len();
        let mut expanded = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            expanded.push_str(&rest[..at]);
            let after = &rest[at + 1..];
            if let Some(behind) = after.strip_prefix('$') {
                expanded.push('$');
                rest = behind;
            } else if let Some(inside) = after.strip_prefix('{') {
                let end = closing_brace(inside, self.dialect)
                    .or_else(|| closing_brace(inside, Dialect::Stack))
                    .ok_or_else(|| self.invalid())?;
                expanded.push_str(&self.braced(&inside[..end])?);
                rest = &inside[end + 1..];
            } else {
                let name = name(after);
                if name.is_empty() && (is_nested || self.dialect == Dialect::Compose) {
                    expanded.push('$');
                } else {
                    expanded.push_str(&self.braced(name)?);
                }
                rest = &after[name.len()..];
            }
        }

        expanded.push_str(rest);
        Ok(expanded)
    }

    /// Expands the text between `${` and `}`.
    fn braced(&mut self, inside: &'a str) -> Result<String> {
        let name = name(inside);
        let operator = &inside[name.len()..];
        if name.is_empty() {
            return Err(self.invalid());
        }

        let value = (self.lookup)(name);
        if value.is_none() {
            self.unset.insert(name);
        }
        if operator.is_empty() {
            if value.is_none() {
                self.unset_without_default.insert(name);
            }
            return Ok(value.unwrap_or_default());
        }

        // With a colon, an empty value counts as unset.
        let (full, operator) = match operator.strip_prefix(':') {
            Some(operator) => (value.filter(|value| !value.is_empty()), operator),
            None => (value, operator),
        };
        let word = operator.get(1..).ok_or_else(|| self.invalid())?;

        let is_default = operator.starts_with('-');
        let has_substitution = word.split('$').skip(1).any(|after| !self::name(after).is_empty())
            || word.contains("$$");
        if word.contains("${") || (is_default && full.is_none() && has_substitution) {
            self.difference = Some("it expands neither `$$` nor a variable inside `${…}`");
        } else if inside.find(":-").or_else(|| inside.find('-')).is_some_and(|at| at > name.len()) {
            self.difference = Some("it reads the text after a hyphen inside `${…}` as the value");
        }

        match (operator.as_bytes()[0], full) {
            (b'-' | b'?', Some(value)) => Ok(value),
            (b'-', None) | (b'+', Some(_)) => self.expand(word),
            (b'+', None) => Ok(String::new()),
            (b'?', None) => Err(ComposeError::Required {
                path: self.path.to_owned(),
                name: name.to_owned(),
                reason: self.expand(word)?,
            }),
            _ => Err(self.invalid()),
        }
    }
}

/// Returns the variable name at the start of `text`.
fn name(text: &str) -> &str {
    let starts = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    if starts { &text[..end] } else { "" }
}

/// Finds the brace that closes the `${` before `text`.
fn closing_brace(text: &str, dialect: Dialect) -> Option<usize> {
    let mut depth = 0usize;
    let mut before = ' ';
    for (at, c) in text.char_indices() {
        match c {
            '{' if before != '$' && dialect == Dialect::Stack => {}
            '{' if depth == NESTING_MAX => return None,
            '{' => depth += 1,
            '}' if depth == 0 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
        before = c;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn expand(text: &str) -> std::result::Result<String, String> {
        let lookup = |name: &str| match name {
            "A" => Some("a".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        Expansion::new("services.x.image", text, &lookup, Dialect::Stack)
            .run()
            .map_err(|e| e.to_string())
    }

    #[test]
    fn every_syntax_expands() {
        for (text, expected) in [
            ("$A-${A}", "a-a"),
            ("$$A", "$A"),
            ("$NONE.", "."),
            ("${NONE:-x}", "x"),
            ("${EMPTY:-x}", "x"),
            ("${EMPTY-x}", ""),
            ("${NONE-${A}}/${NONE:-${OTHER:-z}}", "a/z"),
            ("${A:+set}${NONE:+set}", "set"),
            ("${EMPTY+set}${EMPTY:+set}", "set"),
            ("${A:?no}", "a"),
        ] {
            assert_eq!(expand(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_text_is_refused_without_a_quote() {
        assert_eq!(
            expand("${A").expect_err("the brace is unclosed"),
            "invalid interpolation format for services.x.image; you may need to escape any $ with another $"
        );
        for text in ["$", "$1", "${}", "${A:}", "${A!x}", "a$ b"] {
            assert!(expand(text).is_err(), "{text}");
        }
        assert_eq!(
            expand("${NONE:?give it}").expect_err("required"),
            "required variable NONE is missing a value: give it"
        );
    }

    proptest! {
        #[test]
        fn interpolation_never_panics(text in "[${}A:?+\\-é]{0,12}") {
            let _ = expand(&text);
        }
    }
}

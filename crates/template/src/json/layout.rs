//! Reformats JSON text and preserves the order and spelling of its members.

use super::read::{JsonError, parse};

/// Indents like Go's `json.Indent`: one member per line, a space after colons, and empty arrays and
/// objects on one line.
pub fn indent(json: &str, indent: &str) -> Result<String, JsonError> {
    parse(json)?;

    let mut out = String::with_capacity(json.len() * 2);
    let mut depth = 0usize;
    let mut opened = false;
    for token in (Tokens { rest: json }) {
        let closes = matches!(token, "]" | "}");
        if opened && !closes {
            depth += 1;
            new_line(&mut out, indent, depth);
        }

        match token {
            "{" | "[" => {}
            "," => {
                out.push(',');
                new_line(&mut out, indent, depth);
                continue;
            }
            ":" => {
                out.push_str(": ");
                continue;
            }
            "]" | "}" if !opened => {
                depth -= 1;
                new_line(&mut out, indent, depth);
            }
            _ => {}
        }

        opened = matches!(token, "{" | "[");
        out.push_str(token);
    }
    Ok(out)
}

/// Removes all space between members.
pub fn compact(json: &str) -> Result<String, JsonError> {
    parse(json)?;
    Ok(Tokens { rest: json }.collect())
}

fn new_line(out: &mut String, indent: &str, depth: usize) {
    out.push('\n');
    for _ in 0..depth {
        out.push_str(indent);
    }
}

/// Splits valid JSON into punctuation, strings and other literals.
struct Tokens<'t> {
    rest: &'t str,
}

impl<'t> Iterator for Tokens<'t> {
    type Item = &'t str;

    fn next(&mut self) -> Option<&'t str> {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
        let first = self.rest.bytes().next()?;
        let len = match first {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            b'"' => string_len(self.rest),
            _ => self
                .rest
                .find(['{', '}', '[', ']', ',', ':', ' ', '\t', '\r', '\n'])
                .unwrap_or(self.rest.len()),
        };

        let (token, rest) = self.rest.split_at(len);
        self.rest = rest;
        Some(token)
    }
}

/// The length of the string `text` starts with, quotes included.
fn string_len(text: &str) -> usize {
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

//! Writes a string as one line of YAML, with the quotes that Docker's emitter chooses.

use crate::plain_scalar;

/// The other parsers read these as numbers.
const NOT_FINITE: [&str; 4] = [".inf", "+.inf", "-.inf", ".nan"];

pub(crate) fn quote_if_needed(text: &str) -> String {
    if is_ambiguous(text) || !text.chars().all(is_printable) {
        double_quoted(text)
    } else if has_syntax(text) || NOT_FINITE.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        text.to_owned()
    }
}

/// Whether a YAML parser could read the unquoted text as a number, a boolean, a time or null.
fn is_ambiguous(text: &str) -> bool {
    const BOOLEANS: [&str; 6] = ["y", "n", "yes", "no", "on", "off"];
    let is_plain =
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-._:~".contains(&byte));
    let is_sexagesimal = text.contains(':')
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-._:".contains(&byte));
    let is_octal = text.bytes().all(|byte| byte.is_ascii_digit());
    let is_date = text.split_once('-').is_some_and(|(year, rest)| {
        year.len() == 4 && year.parse::<u16>().is_ok() && rest.contains('-')
    });

    is_date
        || is_plain
            && (is_sexagesimal
                || is_octal
                || plain_scalar::number_text(text).is_some()
                || BOOLEANS.iter().any(|boolean| text.eq_ignore_ascii_case(boolean))
                || plain_scalar::resolve(&[], text).as_str().is_none())
}

/// Whether a parser would take a part of the unquoted text for structure, a comment or indentation.
fn has_syntax(text: &str) -> bool {
    let first_word = text.split(' ').next().unwrap_or_default();
    let starts_structure =
        text.starts_with(|c| " #,[]{}&*!|>'\"%@`".contains(c)) || matches!(first_word, "-" | "?");
    let marks_document = text.starts_with("---") || text.starts_with("...");

    starts_structure
        || marks_document
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #")
}

/// YAML has more line breaks than `\n`, and excludes the byte-order mark and two non-characters.
fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn double_quoted(text: &str) -> String {
    let mut written = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => written.extend(['\\', c]),
            '\t' => written.push_str("\\t"),
            '\n' => written.push_str("\\n"),
            '\r' => written.push_str("\\r"),
            '\x1b' => written.push_str("\\e"),
            c if is_printable(c) => written.push(c),
            c => written.push_str(&format!("\\u{:04X}", u32::from(c))),
        }
    }
    written.push('"');
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_would_change_gets_quotes() {
        for plain in ["a b", "-v", "a#b", "http://a:80", "a, [b]", "it's", "é"] {
            assert_eq!(quote_if_needed(plain), plain);
        }
        for text in ["- a", "a: b", "a:", "a #b", "*", " a", "a ", "---", ".inf"] {
            assert_eq!(quote_if_needed(text), format!("'{text}'"));
        }
        for text in ["", "no", "0755", "1.10", "1:0"] {
            assert_eq!(quote_if_needed(text), format!("\"{text}\""));
        }
        assert_eq!(quote_if_needed("'a'"), "'''a'''");
        assert_eq!(quote_if_needed("a\tb\0"), r#""a\tb\u0000""#);
    }
}

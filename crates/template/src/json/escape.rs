//! Escapes JSON strings like Go's encoder.

/// Writes `text` as a JSON string.
pub(crate) fn write_string(out: &mut String, text: &str, escape_html: bool) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '<' | '>' | '&' if escape_html => push_escaped(out, c),
            '\0'..='\x1f' | '\u{2028}' | '\u{2029}' => push_escaped(out, c),
            c => out.push(c),
        }
    }
    out.push('"');
}

/// Escapes HTML characters in encoded JSON, where they occur only inside strings.
pub(super) fn escape_html(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '<' | '>' | '&' => push_escaped(&mut escaped, c),
            c => escaped.push(c),
        }
    }
    escaped
}

fn push_escaped(out: &mut String, c: char) {
    out.push_str(&format!("\\u{:04x}", u32::from(c)));
}

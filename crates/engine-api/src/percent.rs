//! Encodes and decodes the path and the query of a URL.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: AsciiSet = except(NON_ALPHANUMERIC, b"-._~");
/// RFC 3986 allows these further characters in a path.
const ESCAPED_IN_PATH: AsciiSet = except(&ESCAPED, b"/!$&'()*+,;=:@");

const fn except(set: &AsciiSet, bytes: &[u8]) -> AsciiSet {
    match bytes {
        [] => set.union(AsciiSet::EMPTY),
        [first, rest @ ..] => except(&set.remove(*first), rest),
    }
}

/// Encodes one path segment, or one name or value of a query.
#[must_use]
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, &ESCAPED).to_string()
}

/// Encodes a whole path, and keeps its slashes.
#[must_use]
pub fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, &ESCAPED_IN_PATH).to_string()
}

/// Decodes a path or one of its segments. Returns `None` for an invalid escape or invalid UTF-8.
#[must_use]
pub fn decode_path(path: &str) -> Option<String> {
    let is_escape = |rest: &str| {
        rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !path.split('%').skip(1).all(is_escape) {
        return None;
    }

    let decoded = percent_decode_str(path).decode_utf8().ok()?;
    Some(decoded.into_owned())
}

/// Decodes one name or value of a query. A plus sign is a space, and an invalid escape counts as
/// plain text.
#[must_use]
pub fn decode_query_component(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_keeps_more_characters_than_a_component() {
        for (text, component, path) in [
            ("a-b._~9", "a-b._~9", "a-b._~9"),
            ("/a:b@c+d", "%2Fa%3Ab%40c%2Bd", "/a:b@c+d"),
            ("a b?#%2F", "a%20b%3F%23%252F", "a%20b%3F%23%252F"),
            ("ü", "%C3%BC", "%C3%BC"),
        ] {
            assert_eq!(percent_encode(text), component);
            assert_eq!(encode_path(text), path);
            assert_eq!(decode_query_component(component), text);
            assert_eq!(decode_path(path).as_deref(), Some(text));
        }
    }

    #[test]
    fn only_a_path_is_rejected_for_an_invalid_escape() {
        for (text, path, component) in [
            ("a+b%2f", Some("a+b/"), "a b/"),
            ("%zz%41", None, "%zzA"),
            ("%2", None, "%2"),
            ("%", None, "%"),
            ("%%41", None, "%A"),
            ("%aü", None, "%aü"),
            ("%ff", None, "\u{fffd}"),
        ] {
            assert_eq!(decode_path(text).as_deref(), path, "{text}");
            assert_eq!(decode_query_component(text), component);
        }
    }
}

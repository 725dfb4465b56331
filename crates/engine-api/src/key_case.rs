//! Matches the keys of JSON objects to field names as Go does, regardless of case.

use serde_json::{Map, Value};

/// Gives the keys that match `names` that spelling, so that a lookup in `value` finds what dockerd
/// finds. Returns whether it changed a key.
///
/// `path` leads to the objects. It consists of keys that are separated by slashes, and `*` stands
/// for every key. An array stands for each of its items. Several spellings of one name become one
/// key. Go also merges their objects, but lets the later scalar win. `Value` has no order, so the
/// exact spelling wins here.
pub fn canonicalize_keys(value: &mut Value, path: &str, names: &[&str]) -> bool {
    let (step, rest) = path.split_once('/').unwrap_or((path, ""));
    let mut is_changed = false;
    match value {
        Value::Array(items) => {
            for item in items {
                is_changed |= canonicalize_keys(item, path, names);
            }
        }
        Value::Object(fields) if path.is_empty() => is_changed = rename_fields(fields, names),
        Value::Object(fields) => {
            let children = fields.iter_mut().filter(|(key, _)| step == "*" || *key == step);
            for (_, child) in children {
                is_changed |= canonicalize_keys(child, rest, names);
            }
        }
        _ => {}
    }
    is_changed
}

pub(crate) fn rename_fields(fields: &mut Map<String, Value>, names: &[&str]) -> bool {
    let inexact = fields.keys().filter(|key| !names.contains(&key.as_str()));
    let renames: Vec<_> = inexact
        .filter_map(|key| {
            Some((key.clone(), *names.iter().find(|name| is_spelling_of(key, name))?))
        })
        .collect();

    for (key, name) in &renames {
        let value = fields.remove(key).unwrap_or_default();
        add_missing(fields.entry(*name).or_insert(Value::Null), value);
    }
    !renames.is_empty()
}

fn add_missing(kept: &mut Value, other: Value) {
    match (kept, other) {
        (Value::Object(kept), Value::Object(other)) => {
            for (key, value) in other {
                add_missing(kept.entry(key).or_insert(Value::Null), value);
            }
        }
        (kept @ Value::Null, other) => *kept = other,
        _ => {}
    }
}

/// Go folds case by the rules of Unicode, in which the long s and the Kelvin sign equal ASCII
/// letters.
fn is_spelling_of(key: &str, name: &str) -> bool {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        _ => letter.to_ascii_lowercase(),
    };
    key.chars().map(fold).eq(name.chars().map(fold))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_named_keys_at_the_path_change() {
        for (path, given, expected) in [
            (
                "",
                json!({"links": null, "other": {"links": 1}}),
                json!({"Links": null, "other": {"links": 1}}),
            ),
            ("", json!({"Links": 1}), json!({"Links": 1})),
            ("", json!({"LINKS": 1, "Links": 2, "links": 3}), json!({"Links": 2})),
            ("", json!({"LINKS": 1, "links": 3}), json!({"Links": 1})),
            (
                "",
                json!({"Links": {"a": 1}, "links": {"a": 2, "b": 3}}),
                json!({"Links": {"a": 1, "b": 3}}),
            ),
            ("", json!({"Lin\u{212a}\u{17f}": 1}), json!({"Links": 1})),
            (
                "A",
                json!({"A": [{"links": 1}, 2, {"LINKS": 3}], "links": 4}),
                json!({"A": [{"Links": 1}, 2, {"Links": 3}], "links": 4}),
            ),
            (
                "A/*",
                json!({"A": {"links": {"links": 1}, "b": null}}),
                json!({"A": {"links": {"Links": 1}, "b": null}}),
            ),
            ("A/B", json!({"A": 1}), json!({"A": 1})),
        ] {
            let mut value = given.clone();
            assert_eq!(
                canonicalize_keys(&mut value, path, &["Links"]),
                given != expected,
                "{given}"
            );
            assert_eq!(value, expected);
        }
    }
}

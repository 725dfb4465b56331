//! Writes YAML like `docker stack config`: indented lists, a fixed key order, and quotes around
//! ambiguous strings.

use crate::node::scalar;
use crate::quoting::quote_if_needed;
use crate::value::{Mapping, Value};

const INDENT: usize = 2;

pub(crate) fn text(root: &Mapping) -> String {
    let mut out = String::new();
    map(&mut out, 0, &[], root);
    out
}

/// Returns the keys that come first in the map at `path`. The other keys follow by name.
fn leading_keys(path: &[&str]) -> &'static [&'static str] {
    match path {
        [] => &["name", "version", "services", "networks", "volumes", "secrets", "configs"],
        ["services", _, "deploy"] => &[
            "mode",
            "replicas",
            "labels",
            "update_config",
            "rollback_config",
            "resources",
            "restart_policy",
            "placement",
        ],
        ["services", _, "deploy", "update_config" | "rollback_config"] => {
            &["parallelism", "delay", "failure_action", "monitor", "max_failure_ratio"]
        }
        ["services", _, "healthcheck"] => {
            &["test", "timeout", "interval", "retries", "start_period", "start_interval"]
        }
        ["services", _, "ports", ..] => &["mode", "target", "published", "protocol"],
        ["services", _, "volumes", ..] => &["type", "source", "target", "read_only", "consistency"],
        ["services", _, "secrets" | "configs", ..] => &["source", "target", "uid", "gid", "mode"],
        ["services", _, "ulimits", _] => &["soft", "hard"],
        ["networks" | "volumes", _] => {
            &["name", "driver", "driver_opts", "ipam", "external", "internal", "attachable"]
        }
        ["secrets" | "configs", _] => &["name", "file", "external", "labels", "driver"],
        ["networks", _, "ipam"] => &["driver"],
        _ => &[],
    }
}

fn map(out: &mut String, indent: usize, path: &[&str], map: &Mapping) {
    let leading_keys = leading_keys(path);
    let mut entries: Vec<(String, &Value)> =
        map.iter().map(|(key, value)| (scalar(key).unwrap_or_default(), value)).collect();

    // Docker sorts an underscore before all letters, and `healthcheck` after `hostname`.
    let sort_key = |key: &str| {
        if key == "healthcheck" { "hostname ".to_owned() } else { key.replace('_', " ") }
    };
    entries.sort_by_cached_key(|(key, _)| {
        let rank = leading_keys.iter().position(|known| known == key);
        (rank.unwrap_or(leading_keys.len()), sort_key(key))
    });

    for (at, (name, inner)) in entries.iter().enumerate() {
        // The first key of a list item follows the dash.
        if at > 0 || !out.ends_with("- ") {
            out.extend(std::iter::repeat_n(' ', indent));
        }

        out.push_str(&quote_if_needed(name));
        out.push(':');
        value(out, indent, &[path, &[name.as_str()]].concat(), inner);
    }
}

/// Writes the value of a key or list item at column `indent`.
fn value(out: &mut String, indent: usize, path: &[&str], value: &Value) {
    match value {
        Value::Mapping(inner) if !inner.is_empty() => {
            out.push('\n');
            map(out, indent + INDENT, path, inner);
        }
        Value::Sequence(items) if !items.is_empty() => {
            out.push('\n');
            list(out, indent + INDENT, path, items);
        }
        Value::Tagged(tagged) => {
            out.push_str(&format!(" {}", tagged.tag));
            self::value(out, indent, path, &tagged.value);
        }
        _ => {
            out.push(' ');
            out.push_str(&format_scalar(value, indent));
            out.push('\n');
        }
    }
}

fn list(out: &mut String, indent: usize, path: &[&str], items: &[Value]) {
    for item in items {
        out.extend(std::iter::repeat_n(' ', indent));
        out.push('-');
        match item {
            Value::Mapping(inner) if !inner.is_empty() => {
                out.push(' ');
                map(out, indent + INDENT, path, inner);
            }
            item => value(out, indent, path, item),
        }
    }
}

/// Formats a scalar or an empty collection. Multi-line strings are indented relative to `indent`.
fn format_scalar(value: &Value, indent: usize) -> String {
    match value {
        Value::String(text) if fits_block(text) => block(text, indent + INDENT),
        Value::String(text) => quote_if_needed(text),
        Value::Sequence(_) => "[]".to_owned(),
        Value::Mapping(_) => "{}".to_owned(),
        _ => scalar(value).unwrap_or_else(|| "null".to_owned()),
    }
}

/// A block scalar cannot represent leading whitespace or trailing blank lines without extra
/// indicators.
fn fits_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\t', '\n'])
        && !text.ends_with("\n\n")
        && !text.chars().any(|c| c.is_control() && c != '\n')
}

fn block(text: &str, indent: usize) -> String {
    let (mut written, text) = match text.strip_suffix('\n') {
        Some(text) => ("|".to_owned(), text),
        None => ("|-".to_owned(), text),
    };

    for line in text.split('\n') {
        written.push('\n');
        if !line.is_empty() {
            written.extend(std::iter::repeat_n(' ', indent));
            written.push_str(line);
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::number::Number;
    use proptest::prelude::*;

    #[test]
    fn layout_matches_docker() {
        let root = crate::parse_yaml(
            "{volumes: {v: {}}, services: {w: {user: '1:0', tty: true, n: null, hostname: '0644', healthcheck: {A_B: 1, AA: 2}, ports: [{target: 80, mode: host}], script: \"a\\n\\n b\\n\",
              command: ['yes', '3.10', a b, '{{.Node.ID}}', ''], deploy: {labels: {a: 'true'}, replicas: 2}}}, version: '3.8'}",
        )
        .expect("the YAML is valid");
        let expected = r#"version: "3.8"
services:
  w:
    command:
      - "yes"
      - "3.10"
      - a b
      - '{{.Node.ID}}'
      - ""
    deploy:
      replicas: 2
      labels:
        a: "true"
    hostname: "0644"
    healthcheck:
      A_B: 1
      AA: 2
    "n": null
    ports:
      - mode: host
        target: 80
    script: |
      a

       b
    tty: true
    user: "1:0"
volumes:
  v: {}
"#;
        assert_eq!(text(root.as_mapping().unwrap()), expected);
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let text = "[a-z0-9:#'\"\\\\\n \\-{}\\[\\],&*!|>%@`~?é.]{0,12}";
        let leaf = prop_oneof![
            text.prop_map(Value::from),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(|number| Value::Number(Number::Integer(number.into())))
        ];
        leaf.prop_recursive(4, 24, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Sequence),
                prop::collection::btree_map(text, inner, 0..4).prop_map(|map| Value::Mapping(
                    map.into_iter().map(|(key, value)| (key.into(), value)).collect()
                )),
            ]
        })
    }

    proptest! {
        #[test]
        fn output_round_trips(value in any_value()) {
            let root: Mapping = [(Value::from("x-a"), value)].into_iter().collect();
            let text = text(&root);
            let (read, _) = crate::decode::first_document(&text, crate::Budget::default())
                .map_err(|error| TestCaseError::fail(format!("{error}:\n{text}")))?;
            prop_assert_eq!(read, Value::from(root), "{}", text);
        }
    }
}

//! Merges one compose file over another.
//!
//! Maps are merged, scalars are replaced and lists are appended. Ports, mounts, secrets and configs merge by key. Commands and aliases are
//! replaced as a whole. `!reset` removes a value and `!override` replaces it. See the Compose Specification, chapter Merge.

use crate::node::scalar;
use serde_norway::{Mapping, Value};

/// Merges `over` into `base`. `path` holds the keys from the root to `base`.
pub(crate) fn merge(path: &[&str], base: &mut Mapping, over: Mapping) {
    for (key, value) in over {
        let name = scalar(&key).unwrap_or_default();
        let inner = [path, &[name.as_str()]].concat();
        match value {
            Value::Tagged(tagged) if tagged.tag == "!reset" => drop(base.remove(&key)),
            Value::Tagged(tagged) => drop(base.insert(key, tagged.value)),
            value => match base.get_mut(&key) {
                Some(existing) => merge_value(&inner, existing, value),
                None => drop(base.insert(key, value)),
            },
        }
    }
}

/// Whether the value at `path` is replaced instead of merged.
fn is_replaced(path: &[&str]) -> bool {
    matches!(
        path,
        ["services", _, "command" | "entrypoint"]
            | ["services", _, "ulimits", _]
            | ["services", _, "healthcheck", "test"]
            | ["services", _, "networks", _, "aliases"]
    )
}

/// Resolves the `!reset` and `!override` tags that remain after the last merge.
pub(crate) fn resolve_merge_tags(map: Mapping) -> Mapping {
    let resolved = map.into_iter().filter_map(|(key, value)| match value {
        Value::Tagged(tagged) if tagged.tag == "!reset" => None,
        Value::Tagged(tagged) => Some((key, tagged.value)),
        Value::Mapping(map) => Some((key, resolve_merge_tags(map).into())),
        value => Some((key, value)),
    });
    resolved.collect()
}

fn merge_value(path: &[&str], base: &mut Value, over: Value) {
    if is_replaced(path) {
        *base = over;
        return;
    }
    match (base, over) {
        (Value::Mapping(base), Value::Mapping(over)) => {
            if matches!(path, ["services", _, "logging"]) && differs(base, &over, "driver") {
                *base = over;
            } else {
                merge(path, base, over);
            }
        }
        (Value::Sequence(base), Value::Sequence(over)) => merge_lists(path, base, over),
        // A null value overrides nothing.
        (_, Value::Null) => {}
        (base, over) => *base = over,
    }
}

/// Whether both maps have `key` with different values.
fn differs(base: &Mapping, over: &Mapping, key: &str) -> bool {
    matches!((base.get(key), over.get(key)), (Some(base), Some(over)) if base != over)
}

fn merge_lists(path: &[&str], base: &mut Vec<Value>, over: Vec<Value>) {
    let keyed = |one: &Value, other: &Value, keys: &[&str]| keys.iter().all(|key| text(one, key) == text(other, key));
    let same = |one: &Value, other: &Value| match path {
        // A published port identifies the entry. Entries with dynamic ports are identified by their target.
        ["services", _, "ports"] if text(one, "published").is_some() => keyed(one, other, &["published", "protocol"]),
        ["services", _, "ports"] => keyed(one, other, &["published", "target", "protocol"]),
        ["services", _, "volumes"] => keyed(one, other, &["target"]),
        ["services", _, "secrets" | "configs"] => keyed(one, other, &["source"]),
        _ => one == other,
    };
    for item in over {
        match base.iter_mut().find(|existing| same(existing, &item)) {
            Some(existing) => *existing = item,
            None => base.push(item),
        }
    }
}

fn text(item: &Value, key: &str) -> Option<String> {
    item.as_mapping()?.get(key).and_then(scalar)
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;
    use serde_norway::Value;

    fn merged(base: &str, over: &str) -> Value {
        let mut base = parse("a", base, None, crate::Budget::default()).expect("the input is valid").tree;
        super::merge(&[], &mut base, parse("b", over, None, crate::Budget::default()).expect("the input is valid").tree);
        base["services"]["w"].clone()
    }

    #[test]
    fn later_files_win() {
        let web = merged(
            "services: {w: {image: a, command: [x], environment: {A: 1, B: 2}, ports: ['80:80'], dns: 1.1.1.1, volumes: ['a:/x'],
              ulimits: {core: 0, nofile: {soft: 1, hard: 2}}}}",
            "services: {w: {image: b, command: y z, environment: [B=3], ports: ['80:80', '81:81'], dns: [2.2.2.2], volumes: ['b:/x'],
              ulimits: {nofile: 3}}}",
        );
        let expected: Value = serde_norway::from_str(
            "{image: b, command: [y, z], environment: {A: '1', B: '3'}, dns: [1.1.1.1, 2.2.2.2],
              ports: [{mode: ingress, target: 80, published: 80, protocol: tcp}, {mode: ingress, target: 81, published: 81, protocol: tcp}],
              volumes: [{type: volume, source: b, target: /x}], ulimits: {core: 0, nofile: 3}}",
        )
        .expect("the YAML is valid");
        assert_eq!(web, expected);
    }

    #[test]
    fn service_names_are_not_keywords_and_ports_merge_by_published_port() {
        let mut base = parse("a", "services: {command: {image: a, ports: ['80:80']}}", None, crate::Budget::default())
            .expect("the input is valid")
            .tree;
        super::merge(
            &[],
            &mut base,
            parse("b", "services: {command: {tty: true, ports: ['80:8080', '81']}}", None, crate::Budget::default())
                .expect("the input is valid")
                .tree,
        );
        let expected: Value = serde_norway::from_str(
            "{image: a, tty: true, ports: [{mode: ingress, target: 8080, published: 80, protocol: tcp}, {mode: ingress, target: 81, protocol: tcp}]}",
        )
        .expect("the YAML is valid");
        assert_eq!(base["services"]["command"], expected);
    }

    #[test]
    fn tags_reset_and_override() {
        let web = merged(
            "services: {w: {image: a, environment: {A: 1}, ports: ['80:80'], dns: [1.1.1.1]}}",
            "services: {w: {ports: !reset [], dns: !override [2.2.2.2], environment: {A: !reset null}}}",
        );
        assert_eq!(web, serde_norway::from_str::<Value>("{image: a, environment: {}, dns: [2.2.2.2]}").expect("the YAML is valid"));
    }
}

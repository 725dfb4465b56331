//! Normalizes alternative syntaxes so that files can be merged. Lists of pairs become maps, short
//! forms become long forms, and single strings become lists.

use crate::ComposeError;
use crate::error::Result;
use crate::node::{Node, scalar};
use crate::short::{port, volume};
use crate::value::{Mapping, Value};

/// Maps that may be written as lists of `KEY=VALUE`.
const PAIRS: [&str; 4] = ["environment", "labels", "sysctls", "annotations"];
/// Lists that may be written as one string.
const LISTS: [&str; 5] = ["dns", "dns_search", "dns_opt", "tmpfs", "expose"];

/// Normalizes all services. Without interpolation, short forms that contain a variable stay
/// unchanged, because they cannot be split yet.
pub(super) fn services(services: &mut Value, interpolated: bool) -> Result<()> {
    let Value::Mapping(services) = services else { return Ok(()) };
    for (name, service) in services.iter_mut() {
        let Some(name) = name.as_str() else {
            return Err(ComposeError::invalid("services", "must have keys that are strings"));
        };

        let path = format!("services.{name}");
        match service {
            Value::Mapping(map) => normalize_service(&path, map, interpolated)?,
            _ => return Err(ComposeError::invalid(&path, "must be a mapping")),
        }
    }
    Ok(())
}

/// Normalizes the networks, volumes, secrets or configs.
pub(super) fn objects(section: &str, objects: &mut Value) -> Result<()> {
    for (name, object) in objects.as_mapping_mut().into_iter().flatten() {
        if let Value::Mapping(object) = object {
            let path = format!("{section}.{}", scalar(name).unwrap_or_default());
            change(&path, object, "labels", pairs)?;
        }
    }
    Ok(())
}

/// Applies `change` to the value under `key`, if any.
fn change(
    path: &str,
    map: &mut Mapping,
    key: &str,
    change: impl FnOnce(&Node<'_>) -> Result<Value>,
) -> Result<()> {
    let Some(inner) = map.get_mut(key) else { return Ok(()) };
    if inner.is_null() {
        return Ok(());
    }

    *inner = change(&Node::new(format!("{path}.{key}"), inner))?;
    Ok(())
}

fn normalize_service(path: &str, map: &mut Mapping, interpolated: bool) -> Result<()> {
    let has_variable = |node: &Node<'_>| {
        !interpolated && node.value.as_str().is_some_and(|text| text.contains('$'))
    };

    for key in PAIRS {
        change(path, map, key, pairs)?;
    }
    for key in LISTS {
        change(path, map, key, |node| Ok(node.texts()?.into()))?;
    }
    for key in ["command", "entrypoint"] {
        change(path, map, key, |node| Ok(words(node)?.into()))?;
    }
    change(path, map, "extra_hosts", extra_hosts)?;
    change(path, map, "env_file", env_files)?;
    for key in ["networks", "depends_on"] {
        change(path, map, key, settings_by_name)?;
    }

    change(path, map, "ports", |node| {
        expand_items(node, |node| {
            if has_variable(node) {
                Ok(vec![node.value.clone()])
            } else {
                port::to_long_syntax(node)
            }
        })
    })?;
    change(path, map, "volumes", |node| {
        expand_items(node, |node| {
            Ok(vec![if has_variable(node) {
                node.value.clone()
            } else {
                volume::to_long_syntax(node)?
            }])
        })
    })?;
    for key in ["secrets", "configs"] {
        change(path, map, key, |node| {
            expand_items(node, |node| Ok(vec![to_mapping(node, "source")?]))
        })?;
    }

    change(path, map, "build", |node| to_mapping(node, "context"))?;
    if let Some(Value::Mapping(build)) = map.get_mut("build") {
        let path = &format!("{path}.build");
        change(path, build, "args", pairs)?;
        change(path, build, "labels", pairs)?;
        change(path, build, "extra_hosts", extra_hosts)?;
        change(path, build, "secrets", |node| {
            expand_items(node, |node| Ok(vec![to_mapping(node, "source")?]))
        })?;
    }

    if let Some(Value::Mapping(health)) = map.get_mut("healthcheck") {
        change(&format!("{path}.healthcheck"), health, "test", health_test)?;
    }
    if let Some(Value::Mapping(deploy)) = map.get_mut("deploy") {
        change(&format!("{path}.deploy"), deploy, "labels", pairs)?;
    }
    Ok(())
}

fn pairs(node: &Node<'_>) -> Result<Value> {
    Ok(Value::Mapping(
        node.pairs()?
            .into_iter()
            .map(|(key, value)| (key.into(), value.map_or(Value::Null, Value::from)))
            .collect(),
    ))
}

/// Accepts a list of words, or a string to split like a shell.
fn words(node: &Node<'_>) -> Result<Vec<String>> {
    match node.value {
        Value::Sequence(_) => node.texts(),
        _ => crate::split_words(&node.text()?)
            .ok_or_else(|| node.invalid("invalid command line string")),
    }
}

/// A health check given as a string runs in a shell.
fn health_test(node: &Node<'_>) -> Result<Value> {
    Ok(match node.value {
        Value::Sequence(_) => node.texts()?.into(),
        _ => vec!["CMD-SHELL".to_owned(), node.text()?].into(),
    })
}

/// Returns `NAME:IP` entries. As in Docker, a list keeps its order and a map is sorted. A different
/// order would change the spec and restart the tasks.
fn extra_hosts(node: &Node<'_>) -> Result<Value> {
    if let Value::Sequence(_) = node.value {
        let line = |line: String| match line.split_once('=') {
            Some((name, address)) => format!("{name}:{address}"),
            None => line,
        };
        return Ok(node.texts()?.into_iter().map(line).collect::<Vec<_>>().into());
    }

    let mut lines = Vec::new();
    let mut hosts: Vec<_> = node.entries()?.into_iter().collect();
    // The colon sorts `db-1` before `db`.
    hosts.sort_by_cached_key(|(name, _)| format!("{name}:"));
    for (name, addresses) in hosts {
        lines.extend(addresses.texts()?.into_iter().map(|address| format!("{name}:{address}")));
    }
    Ok(lines.into())
}

/// Returns a list of maps with `path`, `required` and `format`.
fn env_files(node: &Node<'_>) -> Result<Value> {
    let long = |node: &Node<'_>| {
        if node.value.is_mapping() {
            node.check_keys(&["path", "required", "format"])?;
        }
        to_mapping(node, "path")
    };
    match node.value {
        Value::Sequence(_) => {
            Ok(Value::Sequence(node.items()?.iter().map(long).collect::<Result<_>>()?))
        }
        _ => Ok(Value::Sequence(vec![long(node)?])),
    }
}

/// A name in a list has no settings.
fn settings_by_name(node: &Node<'_>) -> Result<Value> {
    if let Value::Sequence(_) = node.value {
        return Ok(Value::Mapping(
            node.texts()?.into_iter().map(|name| (name.into(), Value::Null)).collect(),
        ));
    }

    node.entries()?;
    Ok(node.value.clone())
}

/// Turns a string into a map with the single entry `key`. Returns a map unchanged.
fn to_mapping(node: &Node<'_>, key: &str) -> Result<Value> {
    if node.value.is_mapping() {
        return Ok(node.value.clone());
    }
    Ok(Mapping::from_iter([(key.into(), node.text()?.into())]).into())
}

/// Expands each item of a list into one or more items.
fn expand_items(node: &Node<'_>, long: impl Fn(&Node<'_>) -> Result<Vec<Value>>) -> Result<Value> {
    let mut all = Vec::new();
    for item in node.items()? {
        all.extend(long(&item)?);
    }
    Ok(Value::Sequence(all))
}

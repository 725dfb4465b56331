//! Completes the environment and the build arguments of the merged services by Compose's rules.

use super::dot_env::{DotEnv, copy_value};
use super::variables::VariableScope;
use super::warnings::LoadWarnings;
use crate::error::Result;
use crate::node::{Node, scalar};
use crate::stack::environment::{self, EnvFile};
use crate::value::{Mapping, Value};
use std::path::Path;

/// Gives the bare keys their values.
pub(super) fn fill_bare_keys(tree: &mut Mapping, scope: &VariableScope<'_>) {
    if !scope.is_compose() || !scope.options.interpolate {
        return;
    }

    for (_, service) in services(tree) {
        fill_pairs(service.get_mut("environment"), scope);
        fill_pairs(service.get_mut("build").and_then(|build| build.get_mut("args")), scope);
    }
}

fn fill_pairs(pairs: Option<&mut Value>, scope: &VariableScope<'_>) {
    for (key, value) in pairs.and_then(Value::as_mapping_mut).into_iter().flatten() {
        if value.is_null() {
            let inherited = key.as_str().and_then(|name| scope.lookup(name));
            *value = inherited.map_or(Value::Null, Value::from);
        }
    }
}

/// Names the bare keys whose value only the `.env` of an included file has. Compose 5.5 leaves most
/// of them unset.
pub(super) fn describe_included_values(
    tree: &mut Mapping,
    scope: &VariableScope<'_>,
    parent: &VariableScope<'_>,
) -> Vec<String> {
    if !scope.is_compose() || !scope.options.interpolate {
        return Vec::new();
    }

    let mut messages = Vec::new();
    for (name, service) in services(tree) {
        let pairs = [&service["environment"], &service["build"]["args"]]
            .into_iter()
            .filter_map(Value::as_mapping)
            .flatten();
        let bare = pairs.filter(|(_, value)| value.is_null()).filter_map(|(key, _)| key.as_str());
        let filled = bare.filter(|key| parent.lookup(key).is_none() && scope.lookup(key).is_some());
        let keys = Vec::from_iter(filled).join(", ");

        if !keys.is_empty()
            && let Some(name) = scalar(name)
        {
            messages.push(format!(
                "services.{name}: the included .env fills {keys}; Compose does that only for a \
                 list under environment"
            ));
        }
    }
    messages
}

/// Moves the variables of each `env_file` to `environment`. Without `--compose`, it only reports
/// the files that would differ.
pub(super) fn inline_env_files(
    tree: &mut Mapping,
    dir: &Path,
    scope: &VariableScope<'_>,
    warnings: &mut LoadWarnings,
) -> Result<()> {
    if !scope.options.interpolate {
        return Ok(());
    }

    for (name, service) in services(tree).filter(|(_, service)| !service["env_file"].is_null()) {
        let node = Node::new(format!("services.{}", scalar(name).unwrap_or_default()), service);
        let files = environment::read_files(dir, scope.options, &node)?;
        let parsed = parse_files(&files, &service["environment"], scope);
        if !scope.is_compose() {
            let raw = environment::parse_raw(&files, scope.options.variables);
            if parsed.ok().map(|parsed| parsed.values) != raw.ok() {
                warnings.dialect_differences.add("quotes, comments or variables in env_file");
            }
            continue;
        }

        let parsed = parsed?;
        warnings.unset_variables.extend(parsed.unset_variables);
        let mut variables = Mapping::from_iter(
            parsed.values.into_iter().map(|(name, value)| (name.into(), value.into())),
        );
        variables.extend(service["environment"].as_mapping().cloned().unwrap_or_default());
        service["environment"] = variables.into();
        service["env_file"] = Value::Null;
    }
    Ok(())
}

/// A reference in a file can also name a variable of the service's `environment`.
fn parse_files(files: &[EnvFile], own: &Value, scope: &VariableScope<'_>) -> Result<DotEnv> {
    let budget = scope.options.budget;
    let lookup = |name: &str| {
        scope.lookup_as_compose(name).or_else(|| copy_value(own[name].as_str()?, budget))
    };

    let mut parsed = DotEnv::default();
    for file in files {
        if file.is_raw {
            parsed.values.extend(environment::parse_raw(std::slice::from_ref(file), &lookup)?);
        } else {
            parsed.add_file(&file.path, &file.bytes, &lookup, budget)?;
        }
    }
    Ok(parsed)
}

fn services(tree: &mut Mapping) -> impl Iterator<Item = (&Value, &mut Value)> {
    tree.get_mut("services").and_then(Value::as_mapping_mut).into_iter().flatten()
}

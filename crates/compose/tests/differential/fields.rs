//! Reduces the output of a `config` command to its meaning. It uses no code of the loader.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The values by key path, without defaults.
pub(crate) type Fields = BTreeMap<String, String>;

pub(crate) fn parse_fields(yaml: &str) -> Fields {
    let options =
        serde_saphyr::options! { strict_booleans: true, leading_zero_numbers_as_strings: true };
    flatten(&[], &serde_saphyr::from_str_with_options(yaml, options).expect("the output is YAML"))
}

fn flatten(path: &[&str], value: &Value) -> Fields {
    let text = match (path, value) {
        (["version" | "name"] | ["services", _, "env_file"], _) => None,
        ([.., key], _) if key.starts_with("x-") => None,
        (_, Value::Object(map)) => {
            let mut fields = Fields::from_iter(
                map.iter()
                    .flat_map(|(key, inner)| flatten(&[path, &[key.as_str()]].concat(), inner)),
            );
            if let ["services", _, "secrets" | "configs"] = path {
                let target =
                    map.get("target").unwrap_or(&value["source"]).as_str().unwrap_or_default();
                fields.insert(
                    path.join(".") + ".target",
                    target.trim_start_matches("/run/secrets/").to_owned(),
                );
            }
            return fields;
        }
        (_, Value::Array(items)) if items.is_empty() => None,
        ([.., "command" | "entrypoint" | "test"], Value::Array(_)) => Some(value.to_string()),
        // The tools sort and repeat the items of the other lists differently.
        (_, Value::Array(items)) => {
            let items = items
                .iter()
                .map(|item| Vec::from_iter(flatten(path, item).into_values()).join(" "));
            Some(Vec::from_iter(BTreeSet::from_iter(items)).join(", "))
        }
        _ => scalar_text(path, value),
    };
    text.map(|text| (path.join("."), text)).into_iter().collect()
}

fn scalar_text(path: &[&str], value: &Value) -> Option<String> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match (path, text.as_str()) {
        // A build reads a bare argument later.
        ([.., "args", name], "null") => crate::case::SHELL
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| (*value).to_owned()),
        ([.., "labels" | "sysctls" | "options", _], "null") => Some(String::new()),
        ([_, _, .., "environment" | "labels" | "sysctls" | "options" | "args", _], _) => Some(text),
        (_, "" | "null" | "false" | "ingress" | "tcp" | "Dockerfile") => None,
        ([_, key, "name"], name) if name.ends_with(&format!("_{key}")) => None,
        ([.., "secrets" | "configs", "mode"], _) => {
            Some(value.as_u64().map_or(text, |mode| format!("0{mode:o}")))
        }
        ([.., "extra_hosts"], _) => Some(text.replace('=', ":")),
        _ => Some(text),
    }
}

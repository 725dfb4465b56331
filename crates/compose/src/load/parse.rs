//! Parses one compose file: applies YAML merge keys, interpolates variables and normalizes the
//! services.

use super::normalize;
use super::tags::extract_resets;
use super::variables::VariableScope;
use super::warnings::LoadWarnings;
use crate::error::{IGNORING_UNSUPPORTED, Result};
use crate::node::{Node, scalar};
use crate::value::{Mapping, Value};
use crate::words::{split_words, split_words_as};
use crate::work_budget::{port_ranges_cost, scan_cost};
use crate::{ComposeError, Dialect, decode};
use serde_saphyr::granit_parser::ScanError;

/// The newest schema version, and the default.
pub(super) const VERSION: &str = "3.13";
const MINOR_MAX: u32 = 13;

/// The sections in which variables are interpolated.
const SECTIONS: [&str; 5] = ["services", "networks", "volumes", "secrets", "configs"];
/// The valid top-level keys.
const KEYS: [&str; 7] =
    ["version", "include", "services", "networks", "volumes", "secrets", "configs"];
/// The top-level keys of the Compose Specification that have no effect. The command line names the
/// stack.
const IGNORED: [&str; 3] = ["jobs", "models", "name"];

/// A normalized compose file.
#[derive(Debug, Clone)]
pub(super) struct Document {
    pub(super) version: String,
    /// Contains every section as a map.
    pub(super) tree: Mapping,
    /// The keys with `!reset` or `!override`.
    pub(super) resets: Value,
}

pub(super) fn parse(
    file: &str,
    text: &str,
    scope: &VariableScope<'_>,
    warnings: &mut LoadWarnings,
) -> Result<Document> {
    let budget = scope.options.budget;
    budget.charge(|| scan_cost(text))?;

    let yaml = |error: ScanError| ComposeError::Yaml {
        file: file.to_owned(),
        reason: format!(
            "{} at line {} column {}",
            error.info(),
            error.marker().line(),
            error.marker().col() + 1
        ),
        line: Some(error.marker().line()),
    };
    let (mut value, has_more) = decode::first_document(text, budget).map_err(yaml)?;
    apply_merge_keys(&mut value).map_err(|reason| ComposeError::Yaml {
        file: file.to_owned(),
        reason: reason.to_owned(),
        line: None,
    })?;

    let Value::Mapping(tree) = &value else {
        return Err(ComposeError::invalid("(root)", "Top-level object must be a mapping"));
    };
    Node::new("(root)", &value).check_keys(&[&KEYS[..], &IGNORED].concat())?;
    // Compose ignores the version.
    let given_version = if scope.is_compose() { None } else { tree.get("version") };
    let version =
        version(given_version).inspect_err(|_| warnings.dialect_differences.add("version"))?;

    let Value::Mapping(mut tree) = value else { unreachable!("it was a mapping above") };
    tree.swap_remove("version");
    if scope.is_compose() {
        tree.swap_remove("name");
    }
    let ignored: Vec<&str> =
        IGNORED.into_iter().filter(|key| tree.swap_remove(*key).is_some()).collect();

    let mut resets = Mapping::new();
    for section in SECTIONS {
        let mut part = tree.swap_remove(section).unwrap_or_default();
        let is_reset = matches!(&part, Value::Tagged(tagged) if tagged.tag == "!reset");
        resets.insert(section.into(), extract_resets(section, &mut part, warnings));
        if is_reset || part.is_null() {
            part = Mapping::new().into();
        }
        if !part.is_mapping() {
            return Err(ComposeError::invalid(section, "must be a mapping"));
        }

        scope.interpolate(section, &mut part, warnings)?;
        if section == "services" {
            budget.charge(|| port_ranges_cost(&part))?;
            split_commands(&mut part, scope, warnings)?;
            normalize::services(&mut part, scope.options.interpolate)?;
        } else {
            normalize::objects(section, &mut part)?;
        }
        tree.insert(section.into(), part);
    }

    if let Some(include) = tree.get_mut("include") {
        scope.interpolate("include", include, warnings)?;
    }
    scope.report_inherited(&tree, warnings);

    let messages = &mut warnings.messages;
    if has_more {
        messages.push(format!("Ignoring the YAML documents after the first one in {file}"));
    }
    if !ignored.is_empty() {
        let keys = ignored.join(", ");
        messages.push(format!("{IGNORING_UNSUPPORTED} top-level options in {file}: {keys}"));
    }

    Ok(Document { version, tree, resets: resets.into() })
}

/// Splits the commands as Compose does. Without `--compose`, it only reports those that would
/// differ.
fn split_commands(
    services: &mut Value,
    scope: &VariableScope<'_>,
    warnings: &LoadWarnings,
) -> Result<()> {
    for (name, service) in services.as_mapping_mut().into_iter().flatten() {
        for key in ["command", "entrypoint"] {
            let Some(text) = service[key].as_str() else { continue };
            let path = format!("services.{}.{key}", scalar(name).unwrap_or_default());
            let words = split_words_as(Dialect::Compose, text);
            if scope.is_compose() {
                service[key] = words
                    .ok_or_else(|| ComposeError::invalid(&path, "invalid command line string"))?
                    .into();
            } else if words != split_words(text) {
                warnings.dialect_differences.add(format!("the words of {path}"));
            }
        }
    }
    Ok(())
}

/// Parses any YAML file with the rules of a compose file.
pub fn parse_yaml(text: &str) -> std::result::Result<Value, String> {
    let (mut value, _) = decode::first_document(text, crate::Budget::default())
        .map_err(|error| format!("{} at line {}", error.info(), error.marker().line()))?;
    apply_merge_keys(&mut value)?;
    Ok(value)
}

/// Applies YAML merge keys (`<<`). A map's own keys win, then the keys of earlier merged maps.
fn apply_merge_keys(value: &mut Value) -> std::result::Result<(), &'static str> {
    match value {
        Value::Sequence(items) => items.iter_mut().try_for_each(apply_merge_keys),
        Value::Tagged(tagged) => apply_merge_keys(&mut tagged.value),
        Value::Mapping(map) => {
            // This includes the value of `<<`, which is therefore resolved before it is merged.
            map.values_mut().try_for_each(apply_merge_keys)?;

            let merged = match map.swap_remove("<<") {
                None => return Ok(()),
                Some(Value::Sequence(maps)) => maps,
                Some(one) => vec![one],
            };
            for one in merged {
                let Value::Mapping(one) = one else {
                    return Err("expected a mapping or list of mappings for merging");
                };
                for (key, value) in one {
                    map.entry(key).or_insert(value);
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn version(given: Option<&Value>) -> Result<String> {
    let Some(given) = given.filter(|given| !given.is_null()) else { return Ok(VERSION.to_owned()) };
    let version =
        scalar(given).ok_or_else(|| ComposeError::invalid("version", "must be a string"))?;

    let minor = match version.split_once('.') {
        None if version == "3" => return Ok(VERSION.to_owned()),
        Some(("3", minor)) => minor.parse::<u32>().ok(),
        _ => None,
    };
    match minor {
        Some(minor) if minor <= MINOR_MAX => Ok(version),
        _ => Err(ComposeError::Version { version }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::tests::load_texts;

    fn version_of(text: &str) -> std::result::Result<String, String> {
        load_texts(&[text]).map(|document| document.version).map_err(|error| error.to_string())
    }

    #[test]
    fn only_version_3_is_read() {
        assert_eq!(version_of("services: {}").as_deref(), Ok("3.13"));
        assert_eq!(version_of("version: '3'\nservices: {}").as_deref(), Ok("3.13"));
        assert_eq!(version_of("version: 3.8\nservices: {}").as_deref(), Ok("3.8"));
        assert_eq!(
            version_of("version: '2.4'"),
            Err("unsupported Compose file version: 2.4".into())
        );
        assert_eq!(
            version_of("version: '3.14'"),
            Err("unsupported Compose file version: 3.14".into())
        );
    }

    #[test]
    fn invalid_top_level_structure_is_rejected() {
        assert_eq!(version_of("- a"), Err("(root) Top-level object must be a mapping".into()));
        assert_eq!(
            version_of("servces: {}"),
            Err("(root) Additional property servces is not allowed".into())
        );
        assert!(version_of("x-common: &c {a: 1}\nservices: {}").is_ok());
        assert!(
            version_of("services: {a: {image: x}, a: {image: y}}")
                .is_err_and(|e| e.starts_with("failed to parse a.yml: "))
        );
        assert_eq!(version_of("services: [a]"), Err("services must be a mapping".into()));
    }

    #[test]
    fn merge_keys_and_variables_are_applied() {
        let text =
            "x-base: &base {image: 'web:$TAG'}\nservices:\n  web:\n    <<: *base\n    tty: true\n";
        let document = load_texts(&[text]).expect("the input is valid");
        let web = &document.tree["services"]["web"];
        assert_eq!(web["image"], Value::from("web:2"));
        assert_eq!(web["tty"], Value::from(true));
    }

    #[test]
    fn nested_merge_keys_are_applied() {
        let text = "
x-a: &a {tty: true, image: a, user: a}
x-b: &b {<<: *a, image: b}
x-c: &c {<<: [{user: c}, *b], init: true}
services: {s: {<<: *c, init: false, deploy: {<<: {<<: {replicas: 2}}}}}
";
        let document = load_texts(&[text]).expect("the input is valid");
        let expected =
            crate::parse_yaml("{tty: true, image: b, user: c, init: false, deploy: {replicas: 2}}")
                .expect("the YAML is valid");
        assert_eq!(document.tree["services"]["s"], expected);
        assert_eq!(
            version_of("services: {s: {<<: [a]}}"),
            Err("failed to parse a.yml: expected a mapping or list of mappings for merging".into())
        );
    }
}

//! Converts the secrets and configs of a stack, and the references to them.

use super::context::{StackContext, external};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use swarm_types::{
    ConfigReference, Driver, FileTarget, PayloadSpec, RuntimeTarget, SecretReference,
};

#[derive(Debug, Clone, Copy)]
pub(super) struct PayloadKind {
    section: &'static str,
    word: &'static str,
}

pub(super) const SECRETS: PayloadKind = PayloadKind { section: "secrets", word: "secret" };
pub(super) const CONFIGS: PayloadKind = PayloadKind { section: "configs", word: "config" };

/// Files are world-readable by default.
const MODE: u32 = 0o444;

/// Returns the secrets or configs to create.
pub(super) fn for_stack(context: &StackContext<'_>, kind: PayloadKind) -> Result<Vec<PayloadSpec>> {
    let mut specs = Vec::new();
    for (key, node) in context.section(kind.section) {
        node.check_keys(&[
            "name",
            "file",
            "content",
            "environment",
            "external",
            "labels",
            "driver",
            "driver_opts",
            "template_driver",
        ])?;
        if external(node)?.is_some() {
            continue;
        }

        let driver = Driver {
            name: node.get("driver").map(|driver| driver.text()).transpose()?.unwrap_or_default(),
            options: node
                .get("driver_opts")
                .map(|options| options.labels())
                .transpose()?
                .unwrap_or_default(),
        };
        let driver = (driver != Driver::default()).then_some(driver);

        let data = if driver.is_some() { Ok(Vec::new()) } else { data(context, kind, node) };
        // Such an object often belongs to a disabled profile.
        if data.is_err()
            && !is_used(context, kind, key)?
            && context.follows_compose(format!("unused {} without data", kind.section))
        {
            continue;
        }

        let template = node.get("template_driver").map(|driver| driver.text()).transpose()?;
        specs.push(PayloadSpec {
            name: context.name_of(key, node)?,
            labels: context.labels(
                node.get("labels").map(|labels| labels.labels()).transpose()?.unwrap_or_default(),
            ),
            data: data?.into(),
            driver,
            templating: template
                .filter(|name| !name.is_empty())
                .map(|name| Driver { name, ..Driver::default() }),
        });
    }
    Ok(specs)
}

fn is_used(context: &StackContext<'_>, kind: PayloadKind, key: &str) -> Result<bool> {
    let services = context.section("services");
    let references = || {
        services.values().filter_map(|service| service.value[kind.section].as_sequence()).flatten()
    };
    context.load_options.budget.charge(|| services.len() + references().count())?;
    Ok(references().any(|reference| reference["source"] == key))
}

pub(super) fn data(
    context: &StackContext<'_>,
    kind: PayloadKind,
    node: &Node<'_>,
) -> Result<Vec<u8>> {
    if let Some(file) = node.get("file") {
        let path = context.project.path(&file.text()?);
        return (context.load_options.read)(&path)
            .map_err(|error| ComposeError::Unreadable { path, reason: error.reason });
    }
    if let Some(content) = node.get("content") {
        return Ok(content.text()?.into_bytes());
    }

    let Some(variable) = node.get("environment") else {
        return Err(node
            .invalid(format!("{} must have a file, content, environment or external", kind.word)));
    };
    let name = variable.text()?;
    let value = context
        .project
        .payload_variable(&variable, context.load_options)?
        .ok_or_else(|| variable.invalid(format!("environment variable {name:?} is not set")))?;
    Ok(value.into_bytes())
}

/// Where the value of a secret can be read again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretSource {
    File(PathBuf),
    Variable(String),
    /// The arguments of `read_variable`.
    DotEnv {
        name: String,
        dir: PathBuf,
    },
}

pub(super) fn secret_sources(context: &StackContext<'_>) -> Result<BTreeMap<String, SecretSource>> {
    let mut sources = BTreeMap::new();
    for (key, node) in context.section(SECRETS.section) {
        if external(node)?.is_some() {
            continue;
        }

        let source = match ["driver", "file", "content", "environment"].map(|key| node.get(key)) {
            [None, Some(file), ..] => SecretSource::File(context.project.path(&file.text()?)),
            [None, None, None, Some(variable)] if context.is_compose() => {
                let name = variable.text()?;
                let dir = context.project.dir.clone();
                // The value comes from the `.env` of another folder, so `dir` cannot supply it.
                let variable_key = (variable.path.clone(), name.clone());
                if context.project.foreign_variables.contains(&variable_key) {
                    continue;
                }
                SecretSource::DotEnv { name, dir }
            }
            [None, None, None, Some(variable)] => SecretSource::Variable(variable.text()?),
            _ => continue,
        };
        sources.insert(context.name_of(key, node)?, source);
    }
    Ok(sources)
}

/// The full name of a secret or config, and its file in the container.
struct Reference {
    name: String,
    file: FileTarget,
}

fn references(
    context: &StackContext<'_>,
    kind: PayloadKind,
    service: &str,
    node: &Node<'_>,
) -> Result<Vec<Reference>> {
    let mut references = Vec::new();
    for item in node.get(kind.section).map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        item.check_keys(&["source", "target", "uid", "gid", "mode"])?;
        let text = |key: &str| item.get(key).map(|node| node.text()).transpose();
        let source = text("source")?.ok_or_else(|| item.invalid("must have a source"))?;
        let Some(object) = context.object(kind.section, &source) else {
            return Err(ComposeError::undefined(service, kind.word, &source));
        };

        references.push(Reference {
            name: context.name_of(&source, object)?,
            file: FileTarget {
                name: text("target")?.filter(|target| !target.is_empty()).unwrap_or(source),
                uid: text("uid")?.filter(|id| !id.is_empty()).unwrap_or_else(|| "0".into()),
                gid: text("gid")?.filter(|id| !id.is_empty()).unwrap_or_else(|| "0".into()),
                mode: item.get("mode").map_or(Ok(MODE), |mode| mode.mode())?,
            },
        });
    }

    references.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(references)
}

/// Returns a service's secret references without ids.
pub(super) fn secrets(
    context: &StackContext<'_>,
    service: &str,
    node: &Node<'_>,
) -> Result<Vec<SecretReference>> {
    let references = references(context, SECRETS, service, node)?;
    let secret = |Reference { name, file }| SecretReference {
        file: Some(file),
        secret_id: String::new(),
        secret_name: name,
    };
    Ok(references.into_iter().map(secret).collect())
}

/// Returns a service's config references without ids. The credential spec's config has a runtime
/// target instead of a file.
pub(super) fn configs(
    context: &StackContext<'_>,
    service: &str,
    node: &Node<'_>,
) -> Result<Vec<ConfigReference>> {
    let references = references(context, CONFIGS, service, node)?;
    let config = |Reference { name, file }| ConfigReference {
        file: Some(file),
        config_name: name,
        ..ConfigReference::default()
    };
    let mut configs: Vec<ConfigReference> = references.into_iter().map(config).collect();

    if let Some(key) = node.get("credential_spec").and_then(|credentials| credentials.get("config"))
    {
        let key = key.text()?;
        let Some(object) = context.object(CONFIGS.section, &key) else {
            return Err(ComposeError::undefined(service, "config", &key));
        };
        let config_name = context.name_of(&key, object)?;
        configs.push(ConfigReference {
            runtime: Some(RuntimeTarget {}),
            config_name,
            ..ConfigReference::default()
        });
    }
    Ok(configs)
}

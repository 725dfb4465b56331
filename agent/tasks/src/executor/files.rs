//! Computes the path, owner and contents of a task's secret and config files. Performs no I/O.

use super::container_config::{NodeContext, TemplateContext};
use std::sync::Arc;
use swarm_protocol::{AssignedTask, PayloadCache, SharedSpec};
use swarm_template::{Function, FunctionError, Functions, Value};
use swarm_types::{ContainerSpec, FileTarget, NodeId, Payload, PayloadSpec, PayloadVersionId};

/// The base of relative secret targets.
const SECRETS_DIR: &str = "/run/secrets";

/// `Debug` hides the contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskFile {
    /// Absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub contents: Payload,
}

/// `kind` is `secret` or `config`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// The only transient error: a later assignment brings the payload.
    #[error("{kind} {name} has not arrived yet")]
    NotReceived { kind: &'static str, name: String },
    #[error("{kind} {name}: {reason}")]
    Reference { kind: &'static str, name: String, reason: String },
    #[error("expanding {kind} {name} failed: {reason}")]
    Template { kind: &'static str, name: String, reason: String },
}

struct Reference<'a> {
    kind: &'static str,
    name: &'a str,
    file: Option<&'a FileTarget>,
    spec: &'a PayloadSpec,
}

/// Returns the files of a task. The templates in `spec` must already be expanded.
pub fn task_files(
    task: &AssignedTask,
    shared: &SharedSpec,
    spec: &ContainerSpec,
    node_id: NodeId,
    node: &NodeContext,
    received: &PayloadCache,
) -> Result<Vec<TaskFile>, FilesError> {
    let references = references(spec, shared, received)?;
    let context = TemplateContext::new(task, shared, node_id, node);
    let functions = functions(spec, &references);

    let mounted = references.iter().filter_map(|reference| Some((reference, reference.file?)));
    mounted.map(|(reference, file)| task_file(reference, file, &context, &functions)).collect()
}

fn references<'a>(
    spec: &'a ContainerSpec,
    shared: &SharedSpec,
    received: &'a PayloadCache,
) -> Result<Vec<Reference<'a>>, FilesError> {
    let find = |kind, id: &str, name: &'a str, file| {
        let spec = id
            .parse()
            .ok()
            .and_then(|id| received.get(PayloadVersionId::selected(id, &shared.payload_versions)));
        spec.map(|spec| Reference { kind, name, file, spec })
            .ok_or_else(|| FilesError::NotReceived { kind, name: name.to_owned() })
    };

    let secrets = spec
        .secrets
        .iter()
        .map(|secret| find("secret", &secret.secret_id, &secret.secret_name, secret.file.as_ref()));
    let configs = spec
        .configs
        .iter()
        .map(|config| find("config", &config.config_id, &config.config_name, config.file.as_ref()));
    secrets.chain(configs).collect()
}

fn task_file(
    reference: &Reference<'_>,
    file: &FileTarget,
    context: &TemplateContext,
    functions: &Functions,
) -> Result<TaskFile, FilesError> {
    let refuse = |reason: String| FilesError::Reference {
        kind: reference.kind,
        name: reference.name.to_owned(),
        reason,
    };
    let id = |what: &str, text: &str| match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| refuse(format!("{what} {text:?} is not a number"))),
    };

    Ok(TaskFile {
        target: target(reference.kind, &file.name),
        uid: id("UID", &file.uid)?,
        gid: id("GID", &file.gid)?,
        mode: file.mode & 0o7777,
        contents: contents(reference, context, functions)?,
    })
}

fn target(kind: &str, name: &str) -> String {
    match kind {
        _ if name.starts_with('/') => name.to_owned(),
        "secret" => format!("{SECRETS_DIR}/{name}"),
        _ => format!("/{name}"),
    }
}

fn contents(
    reference: &Reference<'_>,
    context: &TemplateContext,
    functions: &Functions,
) -> Result<Payload, FilesError> {
    let fail = |reason: String| FilesError::Template {
        kind: reference.kind,
        name: reference.name.to_owned(),
        reason,
    };

    let data = &reference.spec.data;
    match reference.spec.templating.as_ref().map(|driver| driver.name.as_str()) {
        None => Ok(data.clone()),
        Some("golang") => {
            let text = std::str::from_utf8(data.bytes())
                .map_err(|_| fail("the template is not UTF-8".into()))?;
            Ok(context.with(text, functions).map_err(fail)?.into_bytes().into())
        }
        Some(_) => Err(fail("unrecognized template type".into())),
    }
}

/// Returns the template functions `secret`, `config` and `env`. The first two yield unexpanded
/// payloads.
fn functions(spec: &ContainerSpec, references: &[Reference<'_>]) -> Functions {
    let env: Vec<(String, String)> = spec
        .env
        .iter()
        .filter_map(|entry| entry.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    let env = Function::of_string(move |key| {
        env.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone()).unwrap_or_default()
    });

    Functions::new()
        .with("secret", payload_function("secret", references))
        .with("config", payload_function("config", references))
        .with("env", env)
}

fn payload_function(kind: &'static str, references: &[Reference<'_>]) -> Function {
    let found = references
        .iter()
        .filter(|reference| reference.kind == kind)
        .filter_map(|reference| Some((reference.file?.name.clone(), reference.spec.data.clone())));
    let payloads: Arc<Vec<(String, Payload)>> = Arc::new(found.collect());

    Function::new(&[swarm_template::Param::String], move |args| {
        let Value::String(target) = &args[0] else {
            return Err(FunctionError::new("a target is text"));
        };

        let entry = payloads.iter().find(|(name, _)| name.as_str() == &**target);
        let (_, payload) =
            entry.ok_or_else(|| FunctionError::new(format!("{kind} target {target} not found")))?;
        let text = std::str::from_utf8(payload.bytes())
            .map_err(|_| FunctionError::new(format!("{kind} {target} is not UTF-8")))?;
        Ok(Value::from(text))
    })
}

#[cfg(test)]
mod tests;

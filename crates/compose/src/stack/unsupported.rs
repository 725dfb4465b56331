//! Classifies service options. An unsupported option causes a warning, or an error if it is unsafe
//! to ignore.

use super::context::{StackContext, external};
use super::ignored_keys::{explain_confining_keys, explain_confining_settings, service_keys};
use crate::ComposeError;
use crate::error::{IGNORING_DEPRECATED, IGNORING_UNSUPPORTED, Result};
use crate::node::Node;
use std::collections::BTreeSet;

/// Keys of a service that have an effect.
const SUPPORTED: &[&str] = &[
    "image",
    "build",
    "command",
    "entrypoint",
    "hostname",
    "extra_hosts",
    "dns",
    "dns_search",
    "dns_opt",
    "healthcheck",
    "environment",
    "env_file",
    "labels",
    "working_dir",
    "user",
    "group_add",
    "volumes",
    "stop_grace_period",
    "stop_signal",
    "tty",
    "stdin_open",
    "secrets",
    "configs",
    "read_only",
    "credential_spec",
    "isolation",
    "init",
    "sysctls",
    "cap_add",
    "cap_drop",
    "ulimits",
    "logging",
    "networks",
    "ports",
    "pre_stop",
    "deploy",
    "depends_on",
    "profiles",
    "extends",
    "scale",
    "cpus",
    "mem_limit",
    "mem_reservation",
    "mem_swappiness",
    "memswap_limit",
    "pids_limit",
    "platform",
    "restart",
];

/// The ignored keys for which `docker stack deploy` and this crate have another notation.
const ALTERNATIVES: &[(&str, &str)] = &[
    (
        "network_mode",
        "For `host` or `none`, attach the service to a network with `external: true` and that \
         `name`.",
    ),
    ("tmpfs", "Add an entry with `type: tmpfs` and a `target` to the `volumes` of the service."),
];

/// Obsolete keys without effect, each with an explanation.
const DEPRECATED: &[(&str, &str)] = &[
    ("container_name", "Setting the container name is not supported."),
    (
        "expose",
        "Exposing ports is unnecessary - services on the same network can access each other's \
         containers on any port.",
    ),
];

/// Keys that are unsafe to ignore, each with its alternative.
const FORBIDDEN: &[(&str, &str)] = &[
    (
        "volume_driver",
        "Instead of setting the volume driver on the service, define a volume using the top-level \
         `volumes` option and specify the driver there.",
    ),
    (
        "volumes_from",
        "To share a volume between services, define it using the top-level `volumes` option and \
         reference it from each service that shares it using the service-level `volumes` option.",
    ),
    ("cpu_count", "Set resource limits using deploy.resources"),
    ("cpu_period", "Set resource limits using deploy.resources"),
    ("cpu_quota", "Set resource limits using deploy.resources"),
    ("cpu_shares", "Set resource limits using deploy.resources"),
    ("cpuset", "Set resource limits using deploy.resources"),
];

/// The forbidden keys of version 2 that `--compose` accepts. The first have an effect, and the
/// others only tune the speed.
const CPU_LIMIT_KEYS: [&str; 2] = ["cpu_period", "cpu_quota"];
const IGNORED_CPU_KEYS: [&str; 3] = ["cpu_count", "cpu_shares", "cpuset"];

/// Rejects unknown keys.
pub(crate) fn check_service_keys(service: &Node<'_>) -> Result<()> {
    let all = SUPPORTED.iter().copied().chain(service_keys());
    let tabled = DEPRECATED.iter().chain(FORBIDDEN).map(|(key, _)| *key);
    service.check_keys(&all.chain(tabled).collect::<Vec<_>>())?;
    service.get("deploy").map_or(Ok(()), |deploy| deploy.check_keys(&super::deploy::KEYS))
}

/// Checks the keys of all services.
pub(super) fn check(context: &StackContext<'_>) -> Result<()> {
    for (key, service) in context.section("services") {
        check_service_keys(service)?;
        if service.get("image").is_none() && service.get("build").is_none() {
            return Err(ComposeError::Image {
                service: key.clone(),
                reason: "no image specified".into(),
            });
        }
    }

    let is_accepted = |key: &str| {
        (CPU_LIMIT_KEYS.contains(&key) || IGNORED_CPU_KEYS.contains(&key))
            && context.section("services").values().any(|service| service.get(key).is_some())
            && context.follows_compose(key)
    };
    let forbidden = Vec::from_iter(FORBIDDEN.iter().copied().filter(|(key, _)| !is_accepted(key)));
    let keys = explain(context, &forbidden);
    if keys.is_empty() { Ok(()) } else { Err(ComposeError::Forbidden { keys }) }
}

/// Rejects the options that confine a task and would have no effect.
pub(super) fn check_confining_keys(context: &StackContext<'_>) -> Result<()> {
    let mut keys = Vec::new();
    for service in context.section("services").values() {
        let ignored = ignored_service_keys(context, service)?;
        keys.extend(explain_confining_keys(context, service, &ignored));
    }
    for network in context.section("networks").values() {
        keys.extend(explain_confining_settings(context, network)?);
    }

    if keys.is_empty() { Ok(()) } else { Err(ComposeError::Forbidden { keys }) }
}

/// Names all options without effect.
pub(super) fn warnings(context: &StackContext<'_>) -> Result<Vec<String>> {
    let mut ignored = BTreeSet::from_iter(ignored_object_keys(context)?);
    ignored.extend(super::networks::ignored_options(context)?);
    for service in context.section("services").values() {
        ignored.extend(ignored_service_keys(context, service)?);
    }

    let mut warnings = context.project.warnings.clone();
    if !ignored.is_empty() {
        warnings.push(format!(
            "{IGNORING_UNSUPPORTED} options: {}\n",
            ignored.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    if !context.is_compose() {
        warnings.extend(explain(context, ALTERNATIVES));
    }
    warnings.extend(super::host_access::explain_ignored_keys(context));

    let deprecated = explain(context, DEPRECATED);
    if !deprecated.is_empty() {
        warnings.push(format!("{IGNORING_DEPRECATED}:\n\n{}\n", deprecated.join("\n")));
    }

    warnings.extend(super::dependencies::warnings(context)?);
    for service in context.section("services").values() {
        warnings.extend(super::ports::warnings(context, service)?);
    }
    warnings.extend(restart_warnings(context)?);
    warnings.extend(external_name_warnings(context)?);

    if context.project.is_name_declared
        && let Some(name) = &context.project.name
        && !context.namespace.is_empty()
        && context.namespace != name.as_str()
    {
        warnings.push(format!(
            "name: new objects get the name of the stack {} as their prefix, not that of the \
             project {name}",
            context.namespace
        ));
    }

    // This warning comes last, because the steps above add to it.
    warnings.extend(context.project.dialect_differences.warning());
    Ok(warnings)
}

/// Returns the options of one service that have no effect.
fn ignored_service_keys(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let unconverted =
        service_keys().chain(IGNORED_CPU_KEYS).filter(|key| has_unconverted(context, service, key));

    let mut ignored = Vec::from_iter(unconverted.map(str::to_owned));
    ignored.extend(super::host_access::ignored_keys(context, service));
    ignored.extend(super::networks::ignored_keys(context, service)?);
    ignored.extend(super::deploy::ignored_keys(service)?);
    ignored.extend(super::mounts::ignored_keys(context, service)?);
    ignored.extend(super::ports::ignored_keys(service)?);
    ignored.extend(super::hooks::ignored_keys(service)?);
    ignored.extend(super::sidecar::ignored_keys(service));
    ignored.extend(super::compose_keys::ignored_keys(context, service)?);
    Ok(ignored)
}

/// `no` is the only value of `restart` that needs `--compose`. A migration runs once without it.
fn restart_warnings(context: &StackContext<'_>) -> Result<Vec<String>> {
    let services = context.section("services");
    let mut migrations = BTreeSet::new();
    for dependencies in services.values().filter_map(|service| service.get("depends_on")) {
        let awaited = dependencies
            .entries()?
            .into_iter()
            .filter(|(_, entry)| entry.value["condition"] == "service_completed_successfully");
        migrations.extend(awaited.map(|(key, _)| key));
    }

    let restarted = services.iter().filter(|(key, service)| {
        super::compose_keys::runs_once(service)
            && !migrations.contains(*key)
            && !context.follows_compose("restart: \"no\"")
    });
    let advice =
        "\"no\" does not keep a task from restarting; set deploy.restart_policy.condition to none";
    Ok(restarted.map(|(key, _)| format!("Ignoring services.{key}.restart: {advice}")).collect())
}

fn has_unconverted(context: &StackContext<'_>, service: &Node<'_>, key: &str) -> bool {
    service.get(key).is_some()
        && !super::sidecar::converts(service, key)
        && !super::host_access::has_key(service, key)
        && !super::compose_keys::converts(context, service, key)
}

/// Returns `KEY: TEXT` for each key of the table that a service has.
fn explain(context: &StackContext<'_>, table: &[(&str, &str)]) -> Vec<String> {
    let is_used = |key: &str| {
        context.section("services").values().any(|service| has_unconverted(context, service, key))
    };
    table
        .iter()
        .filter(|(key, _)| is_used(key))
        .map(|(key, text)| format!("{key}: {text}"))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// Returns the settings of external objects, and the sources of a secret or config after its first
/// one.
fn ignored_object_keys(context: &StackContext<'_>) -> Result<Vec<String>> {
    let mut ignored = Vec::new();
    for section in ["networks", "volumes", "secrets", "configs"] {
        for (name, object) in context.section(section) {
            let path = format!("{section}.{name}");
            if external(object)?.is_some() {
                let keys = object
                    .entries()?
                    .into_keys()
                    .filter(|key| key != "name" && key != "external" && !key.starts_with("x-"));
                ignored.extend(keys.map(|key| format!("{path}.{key}")));
            } else {
                let sources = object.present_keys(&path, &["file", "content", "environment"]);
                ignored.extend(sources.into_iter().skip(1));
            }
        }
    }
    Ok(ignored)
}

/// Returns a warning for each deprecated `external.name`.
fn external_name_warnings(context: &StackContext<'_>) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for (section, kind) in [
        ("networks", "network"),
        ("volumes", "volume"),
        ("secrets", "secret"),
        ("configs", "config"),
    ] {
        for (key, node) in context.section(section) {
            if let Some(Some(_)) = external(node)? {
                warnings.push(format!(
                    "{kind} {key}: {kind}.external.name is deprecated. Please set {kind}.name \
                     with external: true"
                ));
            }
        }
    }
    Ok(warnings)
}

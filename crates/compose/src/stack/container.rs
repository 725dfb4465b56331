//! Builds the container spec and the log driver of a service.

use super::context::StackContext;
use super::{environment, mounts, payloads};
use crate::error::Result;
use crate::node::Node;
use std::collections::BTreeMap;
use swarm_types::capabilities;
use swarm_types::{
    ContainerSpec, CredentialSpec, DnsConfig, Driver, HealthConfig, Nanos, Privileges, Ulimit,
};

pub(super) fn spec(
    context: &StackContext<'_>,
    key: &str,
    node: &Node<'_>,
) -> Result<ContainerSpec> {
    let text = |key: &str| node.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    let texts = |key: &str| node.get(key).map_or_else(|| Ok(Vec::new()), |node| node.texts());
    let boolean = |key: &str| node.get(key).map(|node| node.boolean()).transpose();
    let (capability_add, capability_drop) =
        capabilities::effective(&texts("cap_add")?, &texts("cap_drop")?);

    let mut hosts = Vec::new();
    for host in texts("extra_hosts")? {
        let (name, ip) = host
            .split_once(':')
            .ok_or_else(|| node.invalid(format!("bad format for extra_hosts: {host:?}")))?;
        let ip = ip.strip_prefix('[').and_then(|ip| ip.strip_suffix(']')).unwrap_or(ip);
        hosts.push(format!("{ip} {name}"));
    }

    let labels =
        node.get("labels").map_or_else(|| Ok(BTreeMap::new()), |labels| labels.labels())?;
    let mut command = texts("entrypoint")?;
    if command.is_empty()
        && node.get("entrypoint").is_some()
        && context.follows_compose("an empty entrypoint")
    {
        // The engine then drops the entrypoint of the image.
        command.push(String::new());
    }

    Ok(ContainerSpec {
        image: super::build::image_name(context, key, node)?,
        labels: context.labels(labels),
        command,
        args: texts("command")?,
        hostname: text("hostname")?,
        env: environment::for_service(context, node)?,
        dir: text("working_dir")?,
        user: text("user")?,
        groups: texts("group_add")?,
        privileges: privileges(node)?,
        init: boolean("init")?,
        stop_signal: text("stop_signal")?,
        stop_grace_period: node.get("stop_grace_period").map(|node| node.duration()).transpose()?,
        tty: boolean("tty")?.unwrap_or_default(),
        open_stdin: boolean("stdin_open")?.unwrap_or_default(),
        read_only: boolean("read_only")?.unwrap_or_default(),
        mounts: mounts::for_service(context, key, node)?,
        healthcheck: node.get("healthcheck").map(|node| health(context, &node)).transpose()?,
        hosts,
        dns_config: dns(texts("dns")?, texts("dns_search")?, texts("dns_opt")?),
        secrets: payloads::secrets(context, key, node)?,
        configs: payloads::configs(context, key, node)?,
        isolation: text("isolation")?,
        sysctls: node
            .get("sysctls")
            .map_or_else(|| Ok(BTreeMap::new()), |sysctls| sysctls.labels())?,
        capability_add,
        capability_drop,
        ulimits: ulimits(node)?,
        oom_score_adj: 0,
    })
}

fn dns(nameservers: Vec<String>, search: Vec<String>, options: Vec<String>) -> Option<DnsConfig> {
    let any = !(nameservers.is_empty() && search.is_empty() && options.is_empty());
    any.then_some(DnsConfig { nameservers, search, options })
}

/// `disable` maps to the test `NONE`.
pub(super) fn health(context: &StackContext<'_>, node: &Node<'_>) -> Result<HealthConfig> {
    node.check_keys(&[
        "disable",
        "interval",
        "retries",
        "test",
        "timeout",
        "start_period",
        "start_interval",
    ])?;

    let test = node.get("test").map_or_else(|| Ok(Vec::new()), |test| test.texts())?;
    if node.get("disable").map(|node| node.boolean()).transpose()?.unwrap_or_default() {
        if !test.is_empty() && !context.follows_compose("a disabled healthcheck with a test") {
            return Err(node.invalid("test and disable can't be set at the same time"));
        }
        return Ok(HealthConfig { test: vec!["NONE".into()], ..HealthConfig::default() });
    }

    let time = |key: &str| -> Result<Nanos> { node.get(key).map_or(Ok(0), |node| node.duration()) };
    Ok(HealthConfig {
        test,
        interval: time("interval")?,
        timeout: time("timeout")?,
        start_period: time("start_period")?,
        start_interval: time("start_interval")?,
        retries: node.get("retries").map(|node| node.integer()).transpose()?.unwrap_or_default(),
    })
}

/// Sorted by name. A single number sets both limits.
fn ulimits(node: &Node<'_>) -> Result<Vec<Ulimit>> {
    let Some(limits) = node.get("ulimits") else { return Ok(Vec::new()) };
    limits.entries()?.into_iter().map(|(name, limit)| ulimit(name, &limit)).collect()
}

fn ulimit(name: String, node: &Node<'_>) -> Result<Ulimit> {
    if !node.value.is_mapping() {
        let both = node.integer()?;
        return Ok(Ulimit { name, soft: both, hard: both });
    }

    node.check_keys(&["soft", "hard"])?;
    let limit = |key: &str| match node.get(key) {
        Some(limit) => limit.integer(),
        None => Err(node.invalid(format!("must have a {key} limit"))),
    };
    Ok(Ulimit { name, soft: limit("soft")?, hard: limit("hard")? })
}

pub(super) fn log_driver(node: &Node<'_>) -> Result<Option<Driver>> {
    let Some(logging) = node.get("logging") else { return Ok(None) };
    logging.check_keys(&["driver", "options"])?;
    Ok(Some(Driver {
        name: logging.get("driver").map(|driver| driver.text()).transpose()?.unwrap_or_default(),
        options: logging
            .get("options")
            .map_or_else(|| Ok(BTreeMap::new()), |options| options.labels())?,
    }))
}

fn privileges(node: &Node<'_>) -> Result<Option<Privileges>> {
    let Some(credentials) = node.get("credential_spec") else { return Ok(None) };
    credentials.check_keys(&["config", "file", "registry"])?;

    let text =
        |key: &str| credentials.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    let spec = CredentialSpec {
        config: text("config")?,
        file: text("file")?,
        registry: text("registry")?,
    };

    let sources = [&spec.config, &spec.file, &spec.registry];
    if sources.iter().filter(|text| !text.is_empty()).count() != 1 {
        return Err(credentials.invalid("must have exactly one of config, file and registry"));
    }
    Ok(Some(Privileges { credential_spec: Some(spec), ..Privileges::default() }))
}

//! Translates a [`ContainerConfig`] into the body of `POST /containers/create`. Performs no I/O.

mod host_access;
pub(super) mod sidecar;
mod tmpfs;

use super::super::{Attachment, ContainerConfig, ExecutorError, container_config::stop_grace};
use super::images::familiar_reference;
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};
use swarm_engine::models::{
    ContainerCreateBody, EndpointSettings, HealthConfig, HostConfig, HostConfigIsolationEnum,
    HostConfigLogConfig, Mount, MountBindOptions, MountBindOptionsPropagationEnum,
    MountTmpfsOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
    NetworkingConfig, PortBinding, PortMap, ResourcesUlimits,
};
use swarm_host::task_labels::{
    LABEL_NETWORKS, LABEL_NODE_ID, LABEL_PORTS, LABEL_STACK, LABEL_TASK_ID, ports_text, stack_text,
};
use swarm_network::{OPTION_ADDRESS, OPTION_ADDRESS_IPV6, RESOLV_CONF, Resolver};
use swarm_types::{ApiVersion, DnsConfig, PortConfig, Privileges};

/// From this version on, the engine accepts several networks when it creates a container.
pub(super) const MULTI_NETWORK_CREATE_API: ApiVersion = ApiVersion::new(1, 44);

#[derive(Debug, Default)]
pub(super) struct NetworkSetup {
    /// The engine's networks, in the order of the attachments. Node-local networks come last.
    pub(super) names: Vec<String>,
    /// Replaces the default bridge.
    pub(super) default_network: Option<String>,
    /// `None` for a container without cluster networks.
    pub(super) resolver: Option<Resolver>,
    /// A file that replaces the engine's `resolv.conf`.
    pub(super) resolv_conf: Option<PathBuf>,
}

/// Rejects options that an engine with this API version would silently ignore.
pub(super) fn create_body(
    config: &ContainerConfig,
    setup: &NetworkSetup,
    api: ApiVersion,
) -> Result<ContainerCreateBody, ExecutorError> {
    let spec = &config.spec;
    let exposed_ports = engine_ports(config)
        .map(|(_, port)| port_name(&port))
        .chain(config.mesh_ports.iter().map(port_name));

    let mut body = ContainerCreateBody {
        hostname: text(&spec.hostname),
        user: text(&spec.user),
        exposed_ports: list(exposed_ports.collect()),
        tty: flag(spec.tty),
        open_stdin: flag(spec.open_stdin),
        env: list(spec.env.clone()),
        cmd: list(spec.args.clone()),
        entrypoint: list(spec.command.clone()),
        healthcheck: spec.healthcheck.as_ref().map(health_config),
        image: Some(familiar_reference(&spec.image)),
        working_dir: text(&spec.dir),
        labels: Some(labels(config)),
        stop_signal: text(&spec.stop_signal),
        stop_timeout: spec
            .stop_grace_period
            .map(|_| i64::try_from(stop_grace(spec).as_secs()).unwrap_or(i64::MAX)),
        host_config: Some(host_config(config, setup, api)?),
        networking_config: networking(config, &setup.names, api),
        ..ContainerCreateBody::default()
    };

    host_access::add_host_settings(&mut body, &config.host_settings);
    Ok(body)
}

/// Older engines accept only one network here. The executor connects the others before the start.
fn networking(
    config: &ContainerConfig,
    networks: &[String],
    api: ApiVersion,
) -> Option<NetworkingConfig> {
    let count = if api < MULTI_NETWORK_CREATE_API { 1 } else { usize::MAX };
    let endpoints: HashMap<_, _> = endpoints(config, networks).into_iter().take(count).collect();
    (!endpoints.is_empty()).then_some(NetworkingConfig { endpoints_config: Some(endpoints) })
}

/// Pairs the names of the engine's networks with the container's settings on them.
pub(super) fn endpoints(
    config: &ContainerConfig,
    networks: &[String],
) -> Vec<(String, EndpointSettings)> {
    let node_local = config.node_local.iter().map(|attachment| EndpointSettings {
        aliases: list(attachment.aliases.clone()),
        driver_opts: map(&attachment.driver_opts),
        ..EndpointSettings::default()
    });
    let extra =
        config.extra_engine_network().map(|name| (name.to_owned(), EndpointSettings::default()));

    networks
        .iter()
        .cloned()
        .zip(config.attachments.iter().map(endpoint).chain(node_local))
        .chain(extra)
        .collect()
}

/// Passes the addresses to our driver. Aliases are omitted, because the engine's DNS server would
/// answer them itself.
fn endpoint(attachment: &Attachment) -> EndpointSettings {
    let ipv4 = (OPTION_ADDRESS.to_owned(), attachment.address.to_string());
    let ipv6 = attachment.ipv6.map(|address| (OPTION_ADDRESS_IPV6.to_owned(), address.to_string()));
    let own = std::iter::once(ipv4).chain(ipv6);
    let options =
        attachment.driver_opts.iter().map(|(key, value)| (key.clone(), value.clone())).chain(own);
    EndpointSettings { driver_opts: Some(options.collect()), ..EndpointSettings::default() }
}

/// System labels override the user's labels.
fn labels(config: &ContainerConfig) -> HashMap<String, String> {
    let service_id = config.service_id.map(|id| id.to_string()).unwrap_or_default();
    let mut system = vec![
        ("com.docker.swarm.task", String::new()),
        (LABEL_TASK_ID, config.task_id.to_string()),
        ("com.docker.swarm.task.name", config.name.clone()),
        (LABEL_NODE_ID, config.node_id.to_string()),
        ("com.docker.swarm.service.id", service_id),
        ("com.docker.swarm.service.name", config.service_name.clone()),
    ];

    if config.network_count() > 1 {
        system.push((LABEL_NETWORKS, config.network_count().to_string()));
    }
    if !config.mesh_ports.is_empty() {
        system.push((LABEL_PORTS, ports_text(&config.mesh_ports)));
    }
    if let Some(stack) = &config.stack {
        system.push((LABEL_STACK, stack_text(config.task_id, stack)));
    }

    let system = system.into_iter().map(|(key, value)| (key.to_owned(), value));
    config.spec.labels.clone().into_iter().chain(system).collect()
}

fn host_config(
    config: &ContainerConfig,
    setup: &NetworkSetup,
    api: ApiVersion,
) -> Result<HostConfig, ExecutorError> {
    let spec = &config.spec;
    let dns = match &setup.resolver {
        Some(resolver) => DnsConfig {
            nameservers: resolver.servers.clone(),
            search: resolver.search.clone(),
            options: resolver.options.clone(),
        },
        None => spec.dns_config.clone().unwrap_or_default(),
    };

    let tmpfs: HashMap<_, _> = spec
        .mounts
        .iter()
        .filter_map(|m| Some((m.target.clone(), tmpfs::option_text(m, api)?)))
        .collect();
    let mounts: Result<Vec<Mount>, _> = spec
        .mounts
        .iter()
        .filter(|m| !tmpfs.contains_key(&m.target))
        .map(|m| mount(m, api))
        .collect();
    let mut mounts = mounts?;
    if let Some(file) = &setup.resolv_conf
        && spec.mounts.iter().all(|mount| mount.target != RESOLV_CONF)
    {
        mounts.push(resolv_conf(file));
    }

    let mut host = HostConfig {
        port_bindings: port_bindings(config),
        network_mode: setup
            .names
            .first()
            .or(config.network.as_ref())
            .or(setup.default_network.as_ref())
            .cloned(),
        log_config: config.log_driver.as_ref().map(|driver| HostConfigLogConfig {
            typ: Some(driver.name.clone()),
            config: map(&driver.options),
        }),
        mounts: list(mounts),
        tmpfs: (!tmpfs.is_empty()).then_some(tmpfs),
        group_add: list(spec.groups.clone()),
        readonly_rootfs: flag(spec.read_only),
        init: spec.init,
        isolation: isolation(&spec.isolation),
        sysctls: map(&spec.sysctls),
        cap_add: list(spec.capability_add.clone()),
        cap_drop: list(spec.capability_drop.clone()),
        ulimits: list(spec.ulimits.iter().map(ulimit).collect()),
        oom_score_adj: number(spec.oom_score_adj),
        dns: list(dns.nameservers),
        dns_search: list(dns.search),
        dns_options: list(dns.options),
        extra_hosts: list(spec.hosts.iter().filter_map(|line| extra_host(line)).collect()),
        security_opt: list(security_options(spec.privileges.as_ref())?),
        ..HostConfig::default()
    };

    limits(config, &mut host);
    Ok(host)
}

/// Reservations concern only the scheduler and never reach the engine.
fn limits(config: &ContainerConfig, host: &mut HostConfig) {
    let Some(resources) = &config.resources else {
        return;
    };

    if let Some(limits) = &resources.limits {
        host.nano_cpus = number(limits.nano_cpus);
        host.memory = number(limits.memory_bytes);
        host.pids_limit = number(limits.pids);
    }

    // `MemorySwap` is memory plus swap, and requires a memory limit.
    host.memory_swap = match (host.memory, resources.swap_bytes) {
        (Some(_), Some(-1)) => Some(-1),
        (Some(memory), Some(swap)) => Some(memory.saturating_add(swap)),
        _ => None,
    };
    host.memory_swappiness = resources.memory_swappiness.filter(|percent| *percent >= 0);
}

fn port_name(port: &PortConfig) -> String {
    format!("{}/{}", port.target_port, port.protocol)
}

/// Returns the ports that the engine publishes. A port without an address is open on all.
fn engine_ports(config: &ContainerConfig) -> impl Iterator<Item = (Option<String>, PortConfig)> {
    let bound = config
        .bound_ports
        .iter()
        .map(|port| (Some(port.published.ip().to_string()), port.to_host_port()));
    config.host_ports.iter().map(|port| (None, port.clone())).chain(bound)
}

/// The engine chooses the port if the published port is zero.
fn port_bindings(config: &ContainerConfig) -> Option<PortMap> {
    let mut bindings = PortMap::new();
    for (host_ip, port) in engine_ports(config) {
        let host_port = match port.published_port {
            0 => None,
            published => Some(published.to_string()),
        };
        let binding = PortBinding { host_ip, host_port };
        bindings.entry(port_name(&port)).or_default().get_or_insert_default().push(binding);
    }
    (!bindings.is_empty()).then_some(bindings)
}

fn mount(mount: &swarm_types::Mount, api: ApiVersion) -> Result<Mount, ExecutorError> {
    let target = &mount.target;
    let needs = |is_used: bool, minor: u16, what: &str| {
        let required = ApiVersion::new(1, minor);
        if !is_used || api >= required {
            return Ok(());
        }
        Err(ExecutorError::Rejected(format!(
            "mount {target}: {what} needs Docker API {required}, the engine of this node has {api}"
        )))
    };

    if let Some(bind) = &mount.bind_options {
        let recursive = bind.read_only_non_recursive || bind.read_only_force_recursive;
        needs(recursive, 44, "a choice of recursive read-only")?;
    }
    if let Some(volume) = &mount.volume_options {
        needs(!volume.subpath.is_empty(), 45, "a path inside the volume")?;
    }
    if let Some(tmpfs) = &mount.tmpfs_options {
        needs(!tmpfs.options.is_empty(), 46, "tmpfs options")?;
    }

    Ok(Mount {
        target: text(target),
        source: text(&mount.source),
        typ: Some(mount_type(mount.kind)),
        read_only: flag(mount.read_only),
        consistency: text(&mount.consistency),
        bind_options: mount.bind_options.as_ref().map(bind_options).transpose()?,
        volume_options: mount.volume_options.as_ref().map(volume_options),
        image_options: None,
        tmpfs_options: mount.tmpfs_options.as_ref().map(tmpfs_options),
    })
}

fn resolv_conf(file: &Path) -> Mount {
    Mount {
        target: Some(RESOLV_CONF.to_owned()),
        source: Some(file.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: Some(true),
        ..Mount::default()
    }
}

fn mount_type(kind: swarm_types::MountType) -> MountType {
    match kind {
        swarm_types::MountType::Bind => MountType::BIND,
        swarm_types::MountType::Volume => MountType::VOLUME,
        swarm_types::MountType::Tmpfs => MountType::TMPFS,
        swarm_types::MountType::Npipe => MountType::NPIPE,
        swarm_types::MountType::Cluster => MountType::CLUSTER,
        swarm_types::MountType::Image => MountType::IMAGE,
    }
}

fn bind_options(options: &swarm_types::BindOptions) -> Result<MountBindOptions, ExecutorError> {
    let propagation: MountBindOptionsPropagationEnum =
        options.propagation.parse().map_err(|_| {
            ExecutorError::Rejected(format!("invalid propagation mode: {}", options.propagation))
        })?;

    Ok(MountBindOptions {
        propagation: (!options.propagation.is_empty()).then_some(propagation),
        non_recursive: flag(options.non_recursive),
        create_mountpoint: flag(options.create_mountpoint),
        read_only_non_recursive: flag(options.read_only_non_recursive),
        read_only_force_recursive: flag(options.read_only_force_recursive),
    })
}

fn volume_options(options: &swarm_types::VolumeOptions) -> MountVolumeOptions {
    MountVolumeOptions {
        no_copy: flag(options.no_copy),
        labels: map(&options.labels),
        driver_config: options.driver_config.as_ref().map(|driver| {
            let options = map(&driver.options);
            MountVolumeOptionsDriverConfig { name: text(&driver.name), options }
        }),
        subpath: text(&options.subpath),
    }
}

fn tmpfs_options(options: &swarm_types::TmpfsOptions) -> MountTmpfsOptions {
    MountTmpfsOptions {
        size_bytes: number(options.size_bytes),
        mode: number(i64::from(options.mode)),
        options: list(options.options.clone()),
    }
}

fn health_config(check: &swarm_types::HealthConfig) -> HealthConfig {
    HealthConfig {
        test: list(check.test.clone()),
        interval: number(check.interval),
        timeout: number(check.timeout),
        retries: number(check.retries),
        start_period: number(check.start_period),
        start_interval: number(check.start_interval), // Engines before API 1.44 ignore this field.
    }
}

fn ulimit(limit: &swarm_types::Ulimit) -> ResourcesUlimits {
    ResourcesUlimits {
        name: Some(limit.name.clone()),
        soft: Some(limit.soft),
        hard: Some(limit.hard),
    }
}

/// Converts `IP name…` to `name:IP`. Like Docker, it uses only the first name.
fn extra_host(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let ip = words.next()?;
    let name = words.next()?;
    Some(format!("{name}:{ip}"))
}

fn isolation(word: &str) -> Option<HostConfigIsolationEnum> {
    match word.to_ascii_lowercase().as_str() {
        "default" => Some(HostConfigIsolationEnum::DEFAULT),
        "process" => Some(HostConfigIsolationEnum::PROCESS),
        "hyperv" => Some(HostConfigIsolationEnum::HYPERV),
        _ => None,
    }
}

fn security_options(privileges: Option<&Privileges>) -> Result<Vec<String>, ExecutorError> {
    let mut options = Vec::new();
    let Some(privileges) = privileges else {
        return Ok(options);
    };

    if let Some(credentials) = &privileges.credential_spec {
        let sources = [
            ("file", &credentials.file),
            ("registry", &credentials.registry),
            ("config", &credentials.config),
        ];
        let named = sources.iter().find(|(_, name)| !name.is_empty());
        options.extend(named.map(|(scheme, name)| format!("credentialspec={scheme}://{name}")));
    }

    if let Some(labels) = &privileges.selinux_context {
        if labels.disable {
            options.push("label=disable".to_owned());
        }
        let parts = [
            ("user", &labels.user),
            ("role", &labels.role),
            ("level", &labels.level),
            ("type", &labels.kind),
        ];
        let named = parts.iter().filter(|(_, value)| !value.is_empty());
        options.extend(named.map(|(part, value)| format!("label={part}:{value}")));
    }

    if let Some(seccomp) = &privileges.seccomp {
        match seccomp.mode.as_str() {
            "unconfined" => options.push("seccomp=unconfined".into()),
            "custom" => options.push(format!("seccomp={}", seccomp_profile(&seccomp.profile)?)),
            _ => {} // The engine's own profile.
        }
    }

    if privileges.app_armor.as_ref().is_some_and(|armor| armor.mode == "disabled") {
        options.push("apparmor=unconfined".into());
    }
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".into());
    }
    Ok(options)
}

fn seccomp_profile(base64: &str) -> Result<String, ExecutorError> {
    let bytes = BASE64.decode(base64).ok();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| ExecutorError::Rejected("the seccomp profile is not text in base64".into()))
}

fn text(text: &str) -> Option<String> {
    if text.is_empty() { None } else { Some(text.to_owned()) }
}

fn list<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

fn map(entries: &std::collections::BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    let pairs = entries.iter().map(|(key, value)| (key.clone(), value.clone()));
    if entries.is_empty() { None } else { Some(pairs.collect()) }
}

fn flag(set: bool) -> Option<bool> {
    set.then_some(true)
}

fn number(value: i64) -> Option<i64> {
    (value != 0).then_some(value)
}

#[cfg(test)]
mod tests;

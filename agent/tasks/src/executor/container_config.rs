//! Derives a container's configuration from its task: resolves networks, expands templates and
//! validates mounts. Performs no I/O.

use super::TaskFile;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::{
    cell::Cell,
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
    time::Duration,
};
use swarm_network::{OPTION_TASK, assign_host_ports};
use swarm_protocol::{
    AssignedTask, NetworkView, SharedSpec, TaskAttachment,
    restriction::{EXPANDED_BYTES_MAX, Restriction},
};
use swarm_template::{Functions, Limits, Struct, Value};
use swarm_types::{
    ContainerSpec, Driver, ENGINE_NETWORKS, GenericResource, HealthConfig, Mount, MountType,
    NetworkId, NodeDevice, NodeId, Platform, PortConfig, PublishMode, RegistryAuth,
    ResourceRequirements, ServiceId, TaskDefaults, TaskId,
    access::{ServiceAccount, stack_of},
    anonymous_volumes::{FIRST_START_TIMEOUT, ImageVolumeRules, SlotVolumes},
    bound_ports::BoundPort,
    host_access::{HostSettings, held_devices, split_cdi_name},
    sidecar::{SidecarSharing, VolumeAccess},
};

/// Docker's default.
pub(super) const DEFAULT_STOP_GRACE: Duration = Duration::from_secs(10);

/// The agent expands templates outside the limits of the container. All templates of a spec, or all
/// files, share the bytes.
const RESTRICTED_TEMPLATE_LIMITS: Limits =
    Limits { steps_max: 50_000, bytes_max: EXPANDED_BYTES_MAX, depth_max: 100 };

/// The node and cluster settings that a container's configuration depends on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeContext {
    pub hostname: String,
    pub platform: Platform,
    pub task_defaults: TaskDefaults,
}

/// These errors are final for the task. The texts are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContainerConfigError {
    #[error("unsupported runtime")]
    NoContainer,
    #[error("dockerexec: image required")]
    NoImage,
    #[error("expanding {section} failed: {field}: {reason}")]
    Template {
        /// `env`, `mounts` or `hostname`.
        section: &'static str,
        field: String,
        reason: String,
    },
    #[error("{0}")]
    Mount(String),
    #[error("network {0} not found")]
    Network(String),
    #[error("the task has no IPv4 address on network {0}")]
    NoAddress(String),
}

/// The input of [`Executor::create`](super::Executor::create).
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerConfig {
    pub task_id: TaskId,
    pub node_id: NodeId,
    /// `None` for a network attachment.
    pub service_id: Option<ServiceId>,
    pub service_name: String,
    pub stack: Option<String>,
    pub restriction: Option<Arc<Restriction>>,
    pub start_priority: swarm_protocol::StartPriority,
    /// See [`container_name`].
    pub name: String,
    /// All templates are expanded.
    pub spec: ContainerSpec,
    /// The executor adds these to the mounts, once it knows the image.
    pub slot_volumes: Option<Box<SlotVolumes>>,
    /// Without these and `slot_volumes`, the `VOLUME` of the image ends with the container.
    pub image_volumes: Option<Box<ImageVolumeRules>>,
    /// The time in which no health check ends a first start on new data.
    pub first_start_timeout: Duration,
    pub resources: Option<ResourceRequirements>,
    /// The CDI devices are those that the scheduler has chosen, including the GPUs.
    pub host_settings: HostSettings,
    /// `None` selects the engine's default.
    pub log_driver: Option<Driver>,
    /// A predefined engine network such as `host`. Without it and without attachments, the engine
    /// uses its default network.
    pub network: Option<String>,
    pub primary: Option<PrimaryContainer>,
    /// The ingress network comes first.
    pub attachments: Vec<Attachment>,
    /// The endpoints on node-local networks. Their aliases are the names that the engine resolves.
    pub node_local: Vec<TaskAttachment>,
    /// The host-mode ports that the engine publishes. The engine chooses the number for port zero.
    pub host_ports: Vec<PortConfig>,
    /// The host-mode ports that the agent publishes, because the task is on the ingress network.
    pub mesh_ports: Vec<PortConfig>,
    /// The ports that the engine publishes on one address.
    pub bound_ports: Vec<BoundPort>,
    pub has_service_account: bool,
    /// Secrets and configs. The worker adds them just before it creates the container.
    pub files: Vec<TaskFile>,
    /// Skips the pull of an image that is already on the host.
    pub prefer_offline_image: bool,
    pub registry_auth: Option<Arc<RegistryAuth>>,
}

/// The container whose namespaces a sidecar joins.
#[derive(Debug, Clone, PartialEq)]
pub struct PrimaryContainer {
    pub task_id: TaskId,
    pub name: String,
    pub sharing: SidecarSharing,
    /// Its mounts, if the sidecar shares its processes and so reaches them in `/proc/PID/root`. All
    /// templates are expanded.
    pub mounts_in_proc: Vec<Mount>,
}

/// A container's endpoint on an overlay network.
#[derive(Debug, Clone, PartialEq)]
pub struct Attachment {
    pub network: NetworkId,
    pub name: String,
    pub internal: bool,
    pub encrypted: bool,
    /// Also serves DNS.
    pub gateway: Ipv4Addr,
    pub address: Ipv4Net,
    pub ipv6: Option<Ipv6Net>,
    pub driver_opts: BTreeMap<String, String>,
}

impl ContainerConfig {
    pub fn new(
        task: &AssignedTask,
        shared: &SharedSpec,
        node_id: NodeId,
        node: &NodeContext,
        networks: &NetworkView,
        prefer_offline_image: bool,
    ) -> Result<Self, ContainerConfigError> {
        let mut spec =
            shared.template.container_spec.clone().ok_or(ContainerConfigError::NoContainer)?;
        if spec.image.is_empty() {
            return Err(ContainerConfigError::NoImage);
        }

        let attachments = attachments(task, networks)?;
        // The engine publishes ports through its gateway bridge, which a task on the ingress
        // network does not use.
        let ingress = attachments.iter().find_map(|attachment| {
            let table = networks.tables.get(&attachment.network)?;
            table.network.ingress.then_some((attachment.address.addr(), table))
        });
        let (host_ports, mesh_ports) = match ingress {
            Some((address, mesh)) => {
                (Vec::new(), assign_host_ports(task.id, address, node_id, mesh, host_ports(shared)))
            }
            None => (host_ports(shared), Vec::new()),
        };

        TemplateContext::new(task, shared, node_id, node).expand(&mut spec)?;
        spec.mounts.iter().try_for_each(check_mount)?;
        spec.env.extend(resource_variables(&task.generic_resources));

        // The check of an image probes its server, which a job does not start.
        if task.is_job && spec.healthcheck.iter().all(swarm_types::is_default) {
            spec.healthcheck =
                Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
        }

        Ok(Self {
            task_id: task.id,
            node_id,
            service_id: shared.service_id,
            service_name: shared.service_name.clone(),
            stack: stack_of(&shared.service_labels).map(str::to_owned),
            start_priority: task.start_priority,
            restriction: task.restriction.clone(),
            name: container_name(task, shared, node_id),
            spec,
            slot_volumes: task.slot_volumes.clone(),
            image_volumes: task.image_volumes.clone(),
            first_start_timeout: task.first_start_timeout.unwrap_or(FIRST_START_TIMEOUT),
            resources: shared.template.resources.clone(),
            host_settings: host_settings(task, shared),
            log_driver: shared
                .template
                .log_driver
                .clone()
                .or_else(|| node.task_defaults.log_driver.clone()),
            network: engine_network(shared, task.attachments.is_empty())?,
            primary: None,
            node_local: node_local_attachments(task, shared, networks),
            attachments,
            host_ports,
            mesh_ports,
            bound_ports: Vec::from_iter(BoundPort::of(&shared.service_labels)),
            has_service_account: ServiceAccount::rights(&shared.service_labels).is_some(),
            files: Vec::new(),
            prefer_offline_image,
            registry_auth: None,
        })
    }

    /// Makes the container a sidecar with the template `own`. Its own mounts hide those of the
    /// primary.
    ///
    /// The engine's `VolumesFrom` would also share the primary's secrets and the socket of its
    /// service account.
    pub fn join_primary(
        &mut self,
        own: &SharedSpec,
        primary: &AssignedTask,
        template: &SharedSpec,
        node: &NodeContext,
    ) -> Result<(), ContainerConfigError> {
        let sharing = SidecarSharing::of(&own.service_labels);
        let context = TemplateContext::new(primary, template, self.node_id, node);
        let mut mounts = Vec::<Mount>::new();
        if sharing.pid || sharing.volumes.is_some() {
            mounts.extend(
                template.template.container_spec.iter().flat_map(|spec| &spec.mounts).cloned(),
            );
            mounts.iter_mut().try_for_each(|mount| context.mount(mount))?;
        }

        let name = container_name(primary, template, self.node_id);
        let mounts_in_proc = if sharing.pid { mounts.clone() } else { Vec::new() };
        self.primary =
            Some(PrimaryContainer { task_id: primary.id, name, sharing, mounts_in_proc });

        let Some(access) = sharing.volumes else { return Ok(()) };
        for mut mount in mounts {
            mount.read_only |= access == VolumeAccess::ReadOnly;
            if mount.kind == MountType::Volume {
                mount.volume_options.get_or_insert_default().no_copy = true;
            }
            if !mount.source.is_empty() && !self.mounts_at(&mount.target) {
                self.spec.mounts.push(mount);
            }
        }
        Ok(())
    }

    pub(super) fn mounts_at(&self, target: &str) -> bool {
        self.spec.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new(target))
    }

    /// Returns the engine network that the container joins in addition to its cluster networks.
    #[must_use]
    pub fn extra_engine_network(&self) -> Option<&str> {
        let has_cluster_network = !self.attachments.is_empty() || !self.node_local.is_empty();
        if has_cluster_network { self.network.as_deref() } else { None }
    }

    /// Does not count the engine's default network.
    #[must_use]
    pub fn network_count(&self) -> usize {
        self.attachments.len()
            + self.node_local.len()
            + usize::from(self.extra_engine_network().is_some())
    }
}

/// Returns `<service>.<slot>.<task id>`. A global task uses the node id as its slot.
#[must_use]
pub fn container_name(task: &AssignedTask, shared: &SharedSpec, node_id: NodeId) -> String {
    format!("{}.{}.{}", shared.service_name, slot_text(task, node_id), task.id)
}

/// Returns the time between the stop signal and SIGKILL, truncated to whole seconds as in Docker.
#[must_use]
pub fn stop_grace(spec: &ContainerSpec) -> Duration {
    let Some(nanos) = spec.stop_grace_period else { return DEFAULT_STOP_GRACE };

    let seconds = u64::try_from(nanos / 1_000_000_000).unwrap_or(0);
    Duration::from_secs(seconds)
}

fn host_ports(shared: &SharedSpec) -> Vec<PortConfig> {
    let ports = shared.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| port.publish_mode == PublishMode::Host).cloned().collect()
}

fn host_settings(task: &AssignedTask, shared: &SharedSpec) -> HostSettings {
    if !task.has_host_access {
        return HostSettings::default();
    }

    let cdi_devices = held_devices(&task.generic_resources)
        .filter(|name| split_cdi_name(name).is_some())
        .cloned()
        .collect();
    HostSettings { cdi_devices, gpus: None, ..HostSettings::of(&shared.service_labels) }
}

/// Returns `DOCKER_RESOURCE_<KIND>=<count or names>` for each kind of generic resource.
fn resource_variables(resources: &[GenericResource]) -> Vec<String> {
    let mut by_kind: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for resource in resources {
        let (kind, value) = match resource {
            GenericResource::Discrete { kind, value } => (kind, value.to_string()),
            GenericResource::Named { kind, .. } if kind == NodeDevice::KIND => continue,
            GenericResource::Named { kind, value } => (kind, value.clone()),
        };
        by_kind.entry(kind.to_uppercase()).or_default().push(value);
    }

    by_kind
        .into_iter()
        .map(|(kind, values)| format!("DOCKER_RESOURCE_{kind}={}", values.join(",")))
        .collect()
}

fn attachments(
    task: &AssignedTask,
    networks: &NetworkView,
) -> Result<Vec<Attachment>, ContainerConfigError> {
    let mut attachments = Vec::new();
    for assigned in task.attachments.iter().filter(|assigned| assigned.node_local.is_none()) {
        let table = networks
            .tables
            .get(&assigned.network)
            .ok_or_else(|| ContainerConfigError::Network(assigned.network.to_string()))?;
        let network = &table.network;

        let no_address = || ContainerConfigError::NoAddress(network.name.clone());
        let address = assigned.addresses.iter().find_map(|address| match address {
            IpNet::V4(address) => Some(*address),
            IpNet::V6(_) => None,
        });
        let address = address.ok_or_else(no_address)?;
        let ipv6 = assigned.addresses.iter().find_map(|address| match address {
            IpNet::V4(_) => None,
            IpNet::V6(address) => Some(*address),
        });

        let own = network
            .subnets
            .iter()
            .filter(|subnet| subnet.subnet.contains(&IpAddr::V4(address.addr())));
        let gateway = own.map(|subnet| subnet.gateway).find_map(|gateway| match gateway {
            IpAddr::V4(gateway) => Some(gateway),
            IpAddr::V6(_) => None,
        });

        let attachment = Attachment {
            gateway: gateway.ok_or_else(no_address)?,
            network: network.id,
            name: network.name.clone(),
            internal: network.internal,
            encrypted: network.encrypted,
            address,
            ipv6,
            driver_opts: assigned
                .driver_opts
                .clone()
                .into_iter()
                .chain([(OPTION_TASK.to_owned(), task.id.to_string())])
                .collect(),
        };

        // The engine takes the default route from the first network that offers one.
        let position = if network.ingress { 0 } else { attachments.len() };
        attachments.insert(position, attachment);
    }
    Ok(attachments)
}

/// The engine's DNS server responds first and knows only this host's tasks. It therefore gets no
/// name that an overlay network serves.
fn node_local_attachments(
    task: &AssignedTask,
    shared: &SharedSpec,
    networks: &NetworkView,
) -> Vec<TaskAttachment> {
    let names = |attachment: &TaskAttachment| {
        [std::slice::from_ref(&shared.service_name), &attachment.aliases].concat()
    };
    let overlays = task
        .attachments
        .iter()
        .filter(|a| networks.tables.get(&a.network).is_some_and(|table| !table.network.ingress));
    let overlay_names: Vec<String> = overlays.flat_map(names).collect();

    let with_names = |attachment: &TaskAttachment| TaskAttachment {
        aliases: names(attachment)
            .into_iter()
            .filter(|name| !overlay_names.contains(name))
            .collect(),
        ..attachment.clone()
    };
    task.attachments
        .iter()
        .filter(|attachment| attachment.node_local.is_some())
        .map(with_names)
        .collect()
}

fn slot_text(task: &AssignedTask, node_id: NodeId) -> String {
    if task.slot == 0 { node_id.to_string() } else { task.slot.to_string() }
}

/// Returns the predefined engine network in the template. The managers allow at most one.
fn engine_network(
    shared: &SharedSpec,
    has_no_attachments: bool,
) -> Result<Option<String>, ContainerConfigError> {
    let is_engines = |name: &str| ENGINE_NETWORKS.contains(&name);
    let mut names = shared.template.networks.iter().map(|network| &network.target);
    match names.clone().find(|name| !is_engines(name)) {
        Some(unknown) if has_no_attachments => Err(ContainerConfigError::Network(unknown.clone())),
        _ => Ok(names.find(|name| is_engines(name)).cloned()),
    }
}

fn check_mount(mount: &Mount) -> Result<(), ContainerConfigError> {
    let Mount { source, target, .. } = mount;
    let refuse = |text: String| Err(ContainerConfigError::Mount(text));
    if !target.starts_with('/') && mount.kind != MountType::Npipe {
        return refuse(format!("invalid mount target, must be an absolute path: {target}"));
    }

    match mount.kind {
        MountType::Bind if !source.starts_with('/') => {
            refuse(format!("invalid bind mount source, must be an absolute path: {source}"))
        }
        MountType::Volume if source.starts_with('/') => {
            refuse(format!("invalid volume mount source, must not be an absolute path: {source}"))
        }
        MountType::Tmpfs if !source.is_empty() => {
            refuse("invalid tmpfs source, source must be empty".into())
        }
        MountType::Npipe if source.is_empty() => {
            refuse("invalid npipe source, source must not be empty".into())
        }
        MountType::Cluster | MountType::Image => {
            refuse(format!("invalid mount type: {}", mount.kind))
        }
        MountType::Bind | MountType::Volume | MountType::Tmpfs | MountType::Npipe => Ok(()),
    }
}

/// Expands the Go templates of one task's spec.
pub(super) struct TemplateContext {
    data: Value,
    /// The limits that remain for a task of a restricted stack.
    limits: Cell<Option<Limits>>,
}

impl TemplateContext {
    pub(super) fn new(
        task: &AssignedTask,
        shared: &SharedSpec,
        node_id: NodeId,
        node: &NodeContext,
    ) -> Self {
        let service = Struct::new("struct { ID string; Name string; Labels map[string]string }")
            .field("ID", shared.service_id.map(|id| id.to_string()).unwrap_or_default().as_str())
            .field("Name", shared.service_name.as_str())
            .field("Labels", Value::string_map(pairs(&shared.service_labels)));
        let platform = Struct::new("template.Platform")
            .field("Architecture", node.platform.architecture.as_str())
            .field("OS", node.platform.os.as_str());
        let host = Struct::new("struct { ID string; Hostname string; Platform template.Platform }")
            .field("ID", node_id.as_str())
            .field("Hostname", node.hostname.as_str())
            .field("Platform", platform);
        let own = Struct::new("struct { ID string; Name string; Slot string }")
            .field("ID", task.id.as_str())
            .field("Name", container_name(task, shared, node_id).as_str())
            .field("Slot", slot_text(task, node_id).as_str());

        let data = Struct::new("template.Context")
            .field("Service", service)
            .field("Node", host)
            .field("Task", own);
        Self {
            data: data.into(),
            limits: Cell::new(task.restriction.is_some().then_some(RESTRICTED_TEMPLATE_LIMITS)),
        }
    }

    fn expand(&self, spec: &mut ContainerSpec) -> Result<(), ContainerConfigError> {
        for entry in &mut spec.env {
            let Some((key, value)) = entry.split_once('=') else {
                continue;
            };
            let field = || format!("expanding env {key:?}");
            let value = self.text(value).map_err(at("env", field))?;
            *entry = format!("{key}={value}");
        }

        spec.mounts.iter_mut().try_for_each(|mount| self.mount(mount))?;
        let field = || format!("expanding hostname {:?}", spec.hostname);
        spec.hostname = self.text(&spec.hostname).map_err(at("hostname", field))?;
        Ok(())
    }

    fn mount(&self, mount: &mut Mount) -> Result<(), ContainerConfigError> {
        for (what, text) in [("source", &mut mount.source), ("target", &mut mount.target)] {
            let field = || format!("expanding mount {what} {text:?}");
            *text = self.text(text).map_err(at("mounts", field))?;
        }

        let Some(options) = &mut mount.volume_options else {
            return Ok(());
        };
        for (name, text) in &mut options.labels {
            let field = || format!("expanding volume label {name:?}");
            *text = self.text(text).map_err(at("mounts", field))?;
        }
        for (name, text) in options.driver_config.iter_mut().flat_map(|driver| &mut driver.options)
        {
            let field = || format!("expanding volume driver option {name:?}");
            *text = self.text(text).map_err(at("mounts", field))?;
        }
        Ok(())
    }

    fn text(&self, text: &str) -> Result<String, String> {
        if !text.contains("{{") {
            return Ok(text.to_owned()); // Most texts contain no template.
        }
        self.with(text, &Functions::new())
    }

    /// Expands `text` with additional template functions.
    pub(super) fn with(&self, text: &str, functions: &Functions) -> Result<String, String> {
        let template =
            swarm_template::service_template(text, functions).map_err(|error| error.to_string())?;

        let limits = self.limits.get();
        let output = template
            .limits(limits.unwrap_or_default())
            .render(&self.data)
            .map_err(|error| error.to_string())?;

        self.limits.set(limits.map(|limits| Limits {
            bytes_max: limits.bytes_max.saturating_sub(output.len()),
            ..limits
        }));
        Ok(output)
    }
}

fn at(
    section: &'static str,
    field: impl Fn() -> String,
) -> impl Fn(String) -> ContainerConfigError {
    move |reason| ContainerConfigError::Template { section, field: field(), reason }
}

fn pairs(labels: &swarm_types::Labels) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(key, value)| (key.as_str(), value.as_str()))
}

#[cfg(test)]
mod tests;

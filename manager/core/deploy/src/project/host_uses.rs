//! Lists the settings of a service that mean "this host".
//!
//! Example: `web` opens `127.0.0.1:3000`, `streaming` opens `127.0.0.1:4000`, and the nginx of the
//! host forwards to both. Each has a [`HostUse`], so `homes` ties both to one node.
//!
//! A bind of data means the host too. It is a `DataClaim`, and `homes` finds its node.

use super::{
    inventory::owner_name,
    mounts::{mounts_of, source_of},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    path::Path,
};
use swarm_access::View;
use swarm_state::State;
use swarm_types::{
    DRIVER_OVERLAY, Driver, Mount, MountType, NetworkId, PortProtocol, PublishMode, ServiceSpec,
    autoscale::AUTOSCALE_LABEL,
    bound_ports::BoundPort,
    canary::CanaryPolicy,
    claims::{Storage, is_shared_target},
    deploy::StackSpec,
    host_access::{HostOption, HostSettings},
    members::{PRIMARY_LABEL, QUORUM_LABEL},
    placement::{NEVER_WITH_LABEL, WITH_LABEL},
};

/// These paths give a task the same on each node. The cluster socket answers for all nodes.
const UNIFORM_PATHS: [&str; 8] = [
    "/etc/localtime",
    "/etc/timezone",
    "/dev/null",
    "/dev/zero",
    "/dev/random",
    "/dev/urandom",
    "/run/swarm/cluster.sock",
    "/var/run/swarm/cluster.sock",
];
/// The file names of the sockets that answer for the engine of one node.
const ENGINE_SOCKETS: [&str; 2] = ["docker.sock", "swarm.sock"];
/// An entry of `extra_hosts` reaches the host by this keyword, or by the address of `docker0`.
const GATEWAYS: [&str; 2] = ["host-gateway", "172.17.0.1"];
/// The engine connects to a log collector, so an address with such a start means its own host.
/// The last is the path of a socket.
const LOCAL_ADDRESSES: [&str; 4] = ["localhost", "127.", "[::1]", "/"];

/// A setting that reaches something else on each node.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostUse {
    /// A port on the loopback, or on one address.
    BoundPort(SocketAddr),
    /// Has the port of the container, because the engine may choose the other.
    HostModePort(u32),
    /// The network of the host, a bridge, a macvlan or an ipvlan.
    Network(String),
    /// Has the name that `extra_hosts` gives to the host.
    Gateway(String),
    LogCollector,
    /// A namespace of the host, or devices without a path.
    Option(HostOption),
    /// A device, a socket, or a path of the system such as `/run/postgresql` or `/proc`.
    Path(String),
}

/// Why the tasks of a service choose their nodes themselves, although they use the host.
#[derive(Debug, Clone, Copy)]
pub(super) enum Spread {
    Global,
    /// `swarm.placement.with` or `swarm.placement.never-with`.
    Affinity,
    /// The replicas, or a canary and its replica, would compete for a port or a device.
    ExclusiveReplicas,
    /// The file asks for replicas on several nodes, with settings that only a swarm has.
    DistributedReplicas,
}

/// The uses of a primary and of its sidecars, by the name of the primary. No set is empty.
pub(super) type UsesByOwner = BTreeMap<String, BTreeSet<HostUse>>;

pub(super) struct HostUses {
    /// The services of the file that need one node.
    pub(super) tied: UsesByOwner,
    /// The other services of the file.
    pub(super) spread: BTreeMap<String, (Spread, BTreeSet<HostUse>)>,
    /// The names of the services, also of the sidecars, whose own uses differ from the deployed.
    pub(super) changed: BTreeSet<String>,
}

impl HostUses {
    pub(super) fn new(
        view: &View,
        file: &StackSpec,
        deployed: &BTreeMap<&str, &ServiceSpec>,
    ) -> Self {
        let networks = find_local_networks(view, file);
        let specs = || file.services.iter().map(|service| &service.spec);

        let mut tied = UsesByOwner::new();
        let mut spread = BTreeMap::new();
        for (owner, uses) in collect_uses(&view.state, &networks, specs()) {
            let members = Vec::from_iter(specs().filter(|spec| owner_name(spec) == owner));
            if let Some(reason) = Spread::of(&owner, &members) {
                spread.insert(owner, (reason, uses));
            } else {
                tied.insert(owner, uses);
            }
        }

        let mut changed = BTreeSet::new();
        for spec in specs() {
            let old_uses = match deployed.get(spec.name.as_str()) {
                Some(old) => find_uses(&view.state, &networks, old),
                None => BTreeSet::new(),
            };
            if old_uses != find_uses(&view.state, &networks, spec) {
                changed.insert(spec.name.clone());
            }
        }

        Self { tied, spread, changed }
    }

    /// Returns the uses that tie the service, or its primary.
    pub(super) fn tying(&self, spec: &ServiceSpec) -> impl Iterator<Item = &HostUse> + use<'_> {
        self.tied.get(&owner_name(spec)).into_iter().flatten()
    }

    pub(super) fn ties(&self, spec: &ServiceSpec) -> bool {
        self.tied.contains_key(&owner_name(spec))
    }
}

impl HostUse {
    /// Returns the path that the node must have.
    pub(super) fn path(&self) -> Option<&str> {
        if let Self::Path(path) = self { Some(path) } else { None }
    }

    /// Returns the address that the node must have. Each node has the loopback, and those addresses
    /// that none reports, such as the one of `docker0`.
    pub(super) fn address(&self, state: &State) -> Option<IpAddr> {
        let Self::BoundPort(port) = self else { return None };

        let address = port.ip();
        let is_reported = state.nodes().any(|node| node.host_addresses.contains(&address));
        (is_reported && !address.is_loopback()).then_some(address)
    }
}

impl fmt::Display for HostUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BoundPort(port) if port.port() == 0 => write!(f, "a port on {}", port.ip()),
            Self::BoundPort(port) => write!(f, "port {port}"),
            Self::HostModePort(target) => write!(f, "the host port for {target}"),
            Self::Network(name) => write!(f, "the network {name}"),
            Self::Gateway(name) => write!(f, "the name {name}"),
            Self::LogCollector => f.write_str("the address of the log collector"),
            Self::Option(option) => write!(f, "the option {option}"),
            Self::Path(path) => f.write_str(path),
        }
    }
}

impl Spread {
    /// `members` are the service `owner` and its sidecars.
    fn of(owner: &str, members: &[&ServiceSpec]) -> Option<Self> {
        let primary = members.iter().find(|spec| spec.name == owner)?;
        let has_label = |label: &str| primary.labels.contains_key(label);
        if primary.mode.is_global() {
            return Some(Self::Global);
        }
        if has_label(WITH_LABEL) || has_label(NEVER_WITH_LABEL) {
            return Some(Self::Affinity);
        }

        let replicas = primary.mode.replicated.as_ref().and_then(|mode| mode.replicas);
        let adds_tasks = has_label(AUTOSCALE_LABEL) || CanaryPolicy::of(primary).count > 0;
        if replicas <= Some(1) && !adds_tasks {
            return None;
        }

        let limits_placement = primary.task_template.placement.as_ref().is_some_and(|placement| {
            placement.max_replicas > 0 || !placement.preferences.is_empty()
        });
        let has_members = has_label(QUORUM_LABEL) || has_label(PRIMARY_LABEL);
        let has_data_per_slot = mounts_of(primary).any(|mount| mount.source.contains("{{"));

        if members.iter().any(|spec| !fixed_host_ports(spec).is_empty() || counts_devices(spec)) {
            Some(Self::ExclusiveReplicas)
        } else if limits_placement || has_members || has_data_per_slot {
            Some(Self::DistributedReplicas)
        } else {
            None
        }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Global => "the service is global",
            Self::Affinity => "its label for the placement decides",
            Self::ExclusiveReplicas => "its tasks cannot share a port or a device",
            Self::DistributedReplicas => "the file distributes its replicas",
        })
    }
}

/// Returns the numbers that one task of a node can have, whatever their addresses.
pub(super) fn fixed_host_ports(spec: &ServiceSpec) -> Vec<(PortProtocol, u32)> {
    let ports = spec.claimed_ports();
    let fixed =
        ports.filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
    fixed.map(|port| (port.protocol, port.published_port)).collect()
}

/// Whether each task needs a device for itself.
pub(super) fn counts_devices(spec: &ServiceSpec) -> bool {
    let settings = HostSettings::of(&spec.labels);
    settings.gpus.is_some() || settings.counted_devices().next().is_some()
}

/// Returns the names of the networks that connect only the containers of one host, or that depend
/// on one of its interfaces.
fn find_local_networks<'a>(view: &'a View, file: &'a StackSpec) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::from(["host", "bridge"]);
    for network in &file.networks {
        if !matches!(network.driver.as_str(), "" | DRIVER_OVERLAY) {
            names.insert(&network.name);
        }
    }
    for network in view.state.networks() {
        if network.spec.is_node_local() && !network.is_removed() && view.shows_network(network) {
            names.insert(&network.spec.name);
        }
    }

    names.remove("none");
    names
}

fn collect_uses<'a>(
    state: &State,
    local_networks: &BTreeSet<&str>,
    specs: impl Iterator<Item = &'a ServiceSpec>,
) -> UsesByOwner {
    let mut by_owner = UsesByOwner::new();
    for spec in specs {
        let uses = find_uses(state, local_networks, spec);
        if !uses.is_empty() {
            by_owner.entry(owner_name(spec)).or_default().extend(uses);
        }
    }
    by_owner
}

fn find_uses(
    state: &State,
    local_networks: &BTreeSet<&str>,
    spec: &ServiceSpec,
) -> BTreeSet<HostUse> {
    let template = &spec.task_template;
    let mut uses = Vec::new();

    // The routing mesh opens all other ports on each node.
    uses.extend(BoundPort::of(&spec.labels).iter().map(|port| HostUse::BoundPort(port.published)));
    for port in spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports) {
        if port.publish_mode == PublishMode::Host {
            uses.push(HostUse::HostModePort(port.target_port));
        }
    }

    // A stored spec has the id of a network, and the file has its name.
    for attachment in &template.networks {
        let stored = NetworkId::parse(&attachment.target).ok().and_then(|id| state.network(id));
        let name = stored.map_or(&attachment.target, |network| &network.spec.name);
        if local_networks.contains(name.as_str()) {
            uses.push(HostUse::Network(name.clone()));
        }
    }

    for entry in template.container_spec.iter().flat_map(|container| &container.hosts) {
        if let Some((address, name)) = entry.split_once(' ')
            && GATEWAYS.contains(&address)
        {
            uses.push(HostUse::Gateway(name.to_owned()));
        }
    }
    if template.log_driver.as_ref().is_some_and(has_local_collector) {
        uses.push(HostUse::LogCollector);
    }

    let settings = HostSettings::of(&spec.labels);
    let options = HostOption::ALL.iter().filter(|option| means_host(**option, &settings));
    uses.extend(options.copied().map(HostUse::Option));
    uses.extend(settings.paths.into_iter().map(|device| HostUse::Path(device.source)));

    uses.extend(mounts_of(spec).filter_map(|mount| classify_mount(spec, mount)));
    BTreeSet::from_iter(uses)
}

fn means_host(option: HostOption, settings: &HostSettings) -> bool {
    match option {
        // A device with a path is a use of its own.
        HostOption::Device => !settings.cdi_devices.is_empty(),
        HostOption::DeviceCgroupRule => !settings.cgroup_rules.is_empty(),
        HostOption::Gpus => settings.gpus.is_some(),
        HostOption::Ipc => settings.ipc == Some("host"),
        HostOption::Pid => settings.pid == Some("host"),
        // The container gets all devices.
        HostOption::Privileged => settings.privileged,
        // These shape the container, and reach nothing of the host.
        HostOption::Runtime
        | HostOption::SecurityOpt
        | HostOption::ShmSize
        | HostOption::Userns => false,
    }
}

fn has_local_collector(driver: &Driver) -> bool {
    let mut options = driver.options.iter();
    match options.find(|(key, _)| key.ends_with("-address") || key.ends_with("-url")) {
        Some((_, address)) => {
            let host = address.split_once("://").map_or(address.as_str(), |(_, host)| host);
            LOCAL_ADDRESSES.iter().any(|local| host.starts_with(local))
        }
        // Its default is `localhost:24224`.
        None => driver.name == "fluentd",
    }
}

fn classify_mount(spec: &ServiceSpec, mount: &Mount) -> Option<HostUse> {
    let source = source_of(mount);
    let is_data = Storage::of(mount) == Some(Storage::Bind);
    if mount.kind != MountType::Bind || is_data || source.contains("{{") {
        return None;
    }

    let is_shared = is_shared_target(&spec.labels, &mount.target);
    if is_shared || UNIFORM_PATHS.contains(&source) {
        None
    } else {
        Some(HostUse::Path(source.to_owned()))
    }
}

pub(super) fn is_engine_socket(mount: &Mount) -> bool {
    let path = Path::new(&mount.source);
    mount.kind == MountType::Bind && ENGINE_SOCKETS.iter().any(|name| path.ends_with(name))
}

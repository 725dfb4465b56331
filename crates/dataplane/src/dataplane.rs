//! Making the kernel what is desired, and keeping it so.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use crate::desired::{DesiredState, Family, Mesh, Network};
use crate::error::{Error, chain};
use crate::kernel::{Kernel, ensure_setting, ensure_settings, has_ipv6};
use crate::mesh;
use crate::names::{Prefix, TUNNEL, VXLAN, task_mac};
use crate::netns::Netns;
use crate::port_reservation::{OpenPorts, PortReservations};
use crate::report::Report;
use crate::routes::{Devices, ensure_entries};
use crate::rules::{mesh_table, network_table};
use crate::table_loader::{LoadedTable, load};
use crate::tunnel::{Tunnel, UserspaceTunnel};
use crate::veth::TaskAddresses;
use crate::vxlan::Device;
use crate::watch::KernelWatch;
use crate::{conntrack, desired_entries, nft, veth};

/// What a pass looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PassScope {
    Full,
    /// What is desired otherwise than before, and what could not be done then.
    Incremental,
}

/// Stands for the host's own table among those of the networks; no network has this id.
pub(crate) const MESH: &str = "";

/// The host's entry to the ingress network, by which it reaches tasks on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MeshDeviceState {
    Up,
    /// It carries nothing yet.
    Down,
    Missing,
}

/// The published ports that could be had, for each kind of the host's addresses.
type OpenPortsByFamily = BTreeMap<Family, OpenPorts>;

/// The networks of one agent. All methods block; none may be called from an async task.
#[derive(Debug)]
pub struct Dataplane {
    pub(crate) prefix: Prefix,
    pub(crate) host: Netns,
    last: Option<DesiredState>,
    /// Networks of which the last pass could not do everything: what is done later was nobody's fault.
    unfinished: BTreeSet<String>,
    pub(crate) tables: BTreeMap<(String, Family), LoadedTable>,
    ports: PortReservations,
    /// The kinds of addresses for which the ingress network is linked with the host.
    pub(crate) uplinks: BTreeSet<Family>,
    /// Nothing of the mesh is left on the host.
    mesh_is_clear: bool,
    tunnel: Option<Tunnel>,
    userspace_tunnel: UserspaceTunnel,
}

impl Dataplane {
    /// The networks whose names begin with `prefix`, on the host whose namespace is `host`; `sealer` seals where the kernel
    /// cannot. Nothing is touched yet: what an earlier agent left is taken over by the first [`Self::ensure`].
    #[must_use]
    pub fn new(prefix: Prefix, host: Netns, userspace_tunnel: UserspaceTunnel) -> Self {
        Self {
            prefix,
            host,
            last: None,
            unfinished: BTreeSet::new(),
            tables: BTreeMap::new(),
            ports: PortReservations::default(),
            uplinks: BTreeSet::new(),
            mesh_is_clear: false,
            tunnel: None,
            userspace_tunnel,
        }
    }

    /// Hears when others change what this holds.
    #[must_use]
    pub fn watch(&self) -> KernelWatch {
        KernelWatch::new(self.prefix, self.host.clone())
    }

    /// The namespace of a network of this node.
    ///
    /// # Errors
    /// When the node does not carry it.
    pub fn namespace(&self, network: &str) -> Result<Netns, Error> {
        Netns::find(&self.prefix.namespace(network))?.ok_or_else(|| Error::NoNetwork(network.into()))
    }

    /// Bytes of the largest packet that the device with this address of the host takes, or `None` when no device has it.
    ///
    /// # Errors
    /// When the kernel does not tell.
    pub fn underlay_mtu(&self, address: IpAddr) -> Result<Option<u32>, Error> {
        self.host.enter(|| Kernel::with_connection(async |kernel| kernel.mtu_of(address).await))
    }

    /// Makes the kernel what is desired: adds what is missing, replaces what is wrong, removes what is
    /// too much, and says so. What fails is a fault in the report, and the next pass tries it again.
    pub fn ensure(&mut self, desired: &DesiredState) -> Report {
        self.pass(desired, PassScope::Full)
    }

    /// As [`Self::ensure`], but leaves alone what is desired as it was and was in place then: what others did to it is found by
    /// the next [`Self::ensure`].
    pub fn update(&mut self, desired: &DesiredState) -> Report {
        self.pass(desired, PassScope::Incremental)
    }

    fn pass(&mut self, desired: &DesiredState, scope: PassScope) -> Report {
        let mut report = Report::default();
        let mut repaired = 0;
        let mut unfinished = BTreeSet::new();
        let is_mesh_unchanged = self.is_mesh_unchanged(desired);
        self.ensure_tunnel(desired, &mut report);
        for (id, network) in &desired.networks {
            let is_unchanged = self.is_unchanged(desired, id);
            // A tunnel that had to be made anew took the devices of encrypted networks with it.
            if scope == PassScope::Incremental && is_unchanged && !network.encrypted {
                continue;
            }
            let before = (report.changes(), report.problems());
            match self.ensure_network(desired, id, network, scope, &mut report) {
                Ok(()) => {}
                // No task comes to be on it.
                Err(error @ Error::NoIpv6) => report.warnings.push(chain(&format!("network {id}"), &error)),
                Err(error) => report.errors.push(chain(&format!("network {id}"), &error)),
            }
            if is_unchanged {
                repaired += report.changes() - before.0;
            }
            if report.problems() > before.1 || network.encrypted && self.tunnel.is_none() {
                unfinished.insert(id.clone());
            }
        }
        let before = (report.changes(), report.problems());
        if scope == PassScope::Full || !is_mesh_unchanged {
            self.ensure_mesh(desired, &mut report);
        }
        if is_mesh_unchanged {
            repaired += report.changes() - before.0;
        }
        if report.problems() > before.1 {
            unfinished.insert(MESH.to_owned());
        }
        self.remove_leftovers(desired, &mut report);
        report.repaired = repaired;
        self.last = Some(desired.clone());
        self.unfinished = unfinished;
        report
    }

    /// Makes the link of a task and returns the name of the end that is the container's, which waits in
    /// the host's namespace. `endpoint` tells this link from an earlier one of the same address.
    ///
    /// # Errors
    /// When the node does not carry the network, or the kernel refuses.
    pub fn create_link(
        &self,
        network: &str,
        task: impl Into<TaskAddresses>,
        endpoint: &str,
        mac: Option<[u8; 6]>,
        mtu: u32,
    ) -> Result<String, Error> {
        let (name, task) = (self.prefix.container_link(endpoint), task.into());
        if task.ipv6.is_some() && !has_ipv6() {
            return Err(Error::NoIpv6);
        }
        let mac = mac.unwrap_or_else(|| task_mac(task.ipv4));
        self.namespace(network)?.enter(|| veth::create_link(&self.host, task, mac, &name, mtu))?;
        Ok(name)
    }

    /// Takes the link of a task away. A network that is gone took it along.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn remove_link(&self, network: &str, address: Ipv4Addr) -> Result<(), Error> {
        match Netns::find(&self.prefix.namespace(network))? {
            Some(namespace) => namespace.enter(|| veth::remove_link(address)),
            None => Ok(()),
        }
    }

    /// Removes everything that carries this agent's prefix.
    ///
    /// # Errors
    /// What could not be removed, each as text; everything else is.
    pub fn clear(&mut self) -> Result<(), Vec<String>> {
        self.last = None;
        let mut errors = self.remove_mesh();
        errors.extend(self.stop_tunnel().err().map(|error| chain("encrypted networks", &error)));
        self.tables.clear();
        match Netns::names(&format!("{}-", self.prefix)) {
            Ok(names) => {
                errors.extend(names.iter().filter_map(|name| remove_namespace(name).err()).map(|error| chain("leftovers", &error)))
            }
            Err(error) => errors.push(chain("leftovers", &error)),
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Takes everything of the mesh off the host. Returns what could not be done.
    fn remove_mesh(&mut self) -> Vec<String> {
        self.ports.clear();
        self.tables.retain(|(id, _), _| id != MESH);
        self.uplinks.clear();
        let prefix = self.prefix;
        let mut errors = Vec::new();
        let entered = self.host.enter(|| {
            errors = mesh::remove_uplink(prefix).err().unwrap_or_default();
            Ok(())
        });
        errors.extend(entered.err());
        self.mesh_is_clear = errors.is_empty();
        errors.iter().map(|error| chain("routing mesh", error)).collect()
    }

    /// Whether the last pass was asked for the same, as far as this network is concerned, and did it.
    fn is_unchanged(&self, desired: &DesiredState, id: &str) -> bool {
        let shared_settings = |of: &DesiredState| (of.node, of.vtep, of.data_port, of.mesh.as_ref().map(|mesh| mesh.network.clone()));
        self.last.as_ref().is_some_and(|last| {
            let is_same = last.networks.get(id) == desired.networks.get(id)
                && last.nodes == desired.nodes
                && shared_settings(last) == shared_settings(desired);
            is_same && last.tunnel == desired.tunnel && !self.unfinished.contains(id)
        })
    }

    /// The same for the host's side of the mesh.
    fn is_mesh_unchanged(&self, desired: &DesiredState) -> bool {
        let is_same = self.last.as_ref().is_some_and(|last| last.mesh == desired.mesh);
        let is_same_network = desired.mesh.as_ref().is_none_or(|mesh| self.is_unchanged(desired, &mesh.network));
        // A tunnel that had to be made anew took the host's entry with it.
        let is_encrypted =
            desired.mesh.as_ref().and_then(|mesh| desired.networks.get(&mesh.network)).is_some_and(|ingress| ingress.encrypted);
        is_same && is_same_network && !is_encrypted && !self.unfinished.contains(MESH)
    }

    /// Whether the last pass linked the ingress network with the host, and nothing about it that matters for this is new.
    fn is_uplink_current(&self, desired: &DesiredState, id: &str) -> bool {
        let network = |of: &DesiredState| of.networks.get(id).map(|network| (network.subnets.clone(), network.mtu));
        let is_unchanged =
            self.last.as_ref().is_some_and(|last| last.mesh.as_ref().is_some_and(|m| m.network == id) && network(last) == network(desired));
        is_unchanged && !self.uplinks.is_empty() && !self.unfinished.contains(id) && !self.unfinished.contains(MESH)
    }

    /// Whether connections may lead to a task that is gone. To look at all connections takes long on a busy host, so that is
    /// left out when something else changed.
    fn needs_conntrack_purge(&self, desired: &DesiredState, id: &str) -> bool {
        let networks = |id| Some((self.last.as_ref()?.networks.get(id)?, desired.networks.get(id)?));
        let Some((before, now)) = networks(id) else { return true };
        let is_periodic_pass = self.last.as_ref() == Some(desired);
        let mut previous = before.local.iter().chain(before.remote.keys());
        is_periodic_pass
            || self.unfinished.contains(id)
            || self.unfinished.contains(MESH)
            || previous.any(|address| now.is_unassigned(*address))
    }

    /// Makes the way of encrypted networks, or says why there is none: what they send to other nodes is lost until there is.
    fn ensure_tunnel(&mut self, desired: &DesiredState, report: &mut Report) {
        let Some(plan) = &desired.tunnel else {
            if let Err(error) = self.stop_tunnel() {
                report.errors.push(chain("encrypted networks", &error));
            }
            return;
        };
        match Tunnel::ensure((self.prefix, &self.userspace_tunnel), &self.host, self.tunnel.take(), (desired, plan), report) {
            Ok(tunnel) => self.tunnel = Some(tunnel),
            Err(error) => {
                let reason = chain("encrypted networks cannot be carried", &error);
                report.warnings.push(reason.clone());
                report.tunnel_error = Some(reason);
            }
        }
    }

    /// Ends the process that seals, if there is one. A device of the kernel's goes with its namespace.
    fn stop_tunnel(&mut self) -> Result<(), Error> {
        self.tunnel = None;
        if self.userspace_tunnel.may_run() { self.userspace_tunnel.stop() } else { Ok(()) }
    }

    /// Makes a VXLAN device for a network, with its socket where that one's packets may leave.
    fn add_vxlan(&self, device: &Device, network: &Network, namespace: &Netns) -> Result<usize, Error> {
        let from = match (network.encrypted, &self.tunnel) {
            (false, _) => &self.host,
            (true, Some(tunnel)) => tunnel.namespace(),
            // Why there is none is known.
            (true, None) => return Ok(0),
        };
        from.enter(|| device.add(namespace))?;
        Ok(1)
    }

    fn ensure_network(
        &mut self,
        desired: &DesiredState,
        id: &str,
        network: &Network,
        scope: PassScope,
        report: &mut Report,
    ) -> Result<(), Error> {
        let (namespace, created) = Netns::ensure(&self.prefix.namespace(id))?;
        report.added += usize::from(created);
        if created {
            // What was loaded went with the namespace that somebody removed.
            self.tables.retain(|(of, _), _| of != id);
        }
        let device = Device::of_network(desired, network);
        let needs_device = namespace.enter(|| {
            report.added += if network.has_ipv6() { ensure_dual_stack_settings()? } else { ensure_settings(SETTINGS)? };
            Kernel::with_connection(async |kernel| prepare(kernel, &device, report).await)
        })?;
        if needs_device {
            match self.add_vxlan(&device, network, &namespace) {
                Ok(created) => report.added += created,
                // What needs no other node works all the same.
                Err(error) if error.is_conflict() => report.warnings.push(chain(&format!("network {id}"), &error)),
                Err(error) => report.errors.push(chain(&format!("network {id}"), &error)),
            }
        }
        let is_ingress = desired.mesh.as_ref().is_some_and(|mesh| mesh.network == id);
        // A namespace or device that was made anew is linked anew.
        if is_ingress && (scope == PassScope::Full || created || needs_device || !self.is_uplink_current(desired, id)) {
            self.ensure_uplink(network, &namespace, report);
        }
        let uplinks = if is_ingress { self.uplinks() } else { Vec::new() };
        let needs_conntrack_purge = self.needs_conntrack_purge(desired, id);
        let families: Vec<_> = network.families().collect();
        let tables: Vec<_> = families.iter().map(|family| network_table(network, desired, is_ingress, *family)).collect();
        let before: Vec<_> = families.iter().map(|family| self.tables.remove(&(id.to_owned(), *family))).collect();
        let loaded = namespace.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                for index in links.get(VXLAN).iter().filter(|link| !link.up).map(|link| link.index) {
                    kernel.set_up(index).await?;
                }
                let entries = desired_entries::in_network(desired, network, &links, &uplinks);
                ensure_entries(kernel, Devices::of_network(&links), &families, &entries, report).await
            })?;
            // Nobody else has rules here.
            let loaded = load(tables.into_iter().zip(before).collect(), false, report)?;
            for family in families.iter().filter(|_| needs_conntrack_purge) {
                report.purged += conntrack::purge(*family, |backend| network.is_unassigned(backend))?;
            }
            Ok(loaded)
        })?;
        self.tables.extend(loaded.into_iter().map(|loaded| ((id.to_owned(), loaded.table.family), loaded)));
        Ok(())
    }

    /// Links the ingress network with the host, for each kind of its addresses.
    fn ensure_uplink(&mut self, ingress: &Network, namespace: &Netns, report: &mut Report) {
        let prefix = self.prefix;
        self.mesh_is_clear = false;
        self.uplinks.clear();
        match self.host.enter(|| mesh::ensure_uplink(prefix, ingress, namespace, report)) {
            Ok(()) => drop(self.uplinks.insert(Family::V4)),
            Err(error) if error.is_conflict() => return report.warnings.push(chain("routing mesh", &error)),
            Err(error) => return report.errors.push(chain("routing mesh", &error)),
        }
        if ingress.has_ipv6() {
            match self.host.enter(|| mesh::ensure_uplink_ipv6(prefix, ingress, namespace, report)) {
                Ok(()) => drop(self.uplinks.insert(Family::V6)),
                // A host may well be without: it is reached by IPv4 then, and sends nothing to tasks that were to get nothing.
                Err(error) => report.warnings.push(chain("routing mesh over IPv6", &error)),
            }
        }
    }

    /// Makes the host's entry if need be, and does not open it.
    fn prepare_mesh_device(&self, desired: &DesiredState, ingress: &Network, report: &mut Report) -> Result<MeshDeviceState, Error> {
        let device = Device::mesh_device(self.prefix, desired, ingress);
        let (needs_device, up) = self.host.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                let link = links.get(&device.name);
                Ok((device.prepare(kernel, link, report).await?, link.is_some_and(|link| link.up)))
            })
        })?;
        if needs_device {
            let created = self.add_vxlan(&device, ingress, &self.host)?;
            report.added += created;
            return Ok(if created > 0 { MeshDeviceState::Down } else { MeshDeviceState::Missing });
        }
        if ingress.encrypted && self.tunnel.is_none() {
            // What is left of it leads nowhere.
            return Ok(MeshDeviceState::Missing);
        }
        Ok(if up { MeshDeviceState::Up } else { MeshDeviceState::Down })
    }

    /// The host's ends of the links with the ingress network.
    pub(crate) fn uplinks(&self) -> Vec<IpAddr> {
        self.uplinks.iter().map(|family| self.prefix.uplink_addresses(*family).0).collect()
    }

    fn ensure_mesh(&mut self, desired: &DesiredState, report: &mut Report) {
        let mesh = desired.mesh.as_ref();
        let mesh = mesh.and_then(|mesh| Some((mesh, desired.networks.get(&mesh.network)?)));
        let Some((mesh, ingress)) = mesh.filter(|_| !self.uplinks.is_empty()) else {
            if !self.mesh_is_clear {
                report.errors.extend(self.remove_mesh());
            }
            return;
        };
        let mesh_device = self.prepare_mesh_device(desired, ingress, report).unwrap_or_else(|error| {
            let to = if error.is_conflict() { &mut report.warnings } else { &mut report.errors };
            to.push(chain("routing mesh to other nodes", &error));
            MeshDeviceState::Missing
        });
        let ports = self.ensure_ports(mesh, report);
        let mut guarded = self.uplinks.clone();
        if mesh_device != MeshDeviceState::Up {
            // The tasks of this node get all for so long. The rules that guard the entry are there before it opens.
            guarded = self.load_mesh(desired, (&mesh.with_backends_in(&ingress.local), &ports), ingress, report);
        }
        if mesh_device == MeshDeviceState::Missing || !guarded.contains(&Family::V4) {
            return;
        }
        // A task that is new is led to before anybody is sent there.
        let brought_up = self.host.enter(|| mesh::ensure_mesh_device(self.prefix, desired, ingress, &guarded, report));
        let is_up = mesh_device == MeshDeviceState::Up || brought_up.is_ok();
        report.errors.extend(brought_up.err().map(|error| chain("routing mesh to other nodes", &error)));
        if is_up {
            self.load_mesh(desired, (mesh, &ports), ingress, report);
        }
    }

    /// Opens the published ports, and closes those on addresses that the ingress network has no more.
    fn ensure_ports(&mut self, mesh: &Mesh, report: &mut Report) -> OpenPortsByFamily {
        let mut open = OpenPortsByFamily::new();
        for family in [Family::V4, Family::V6] {
            let (name, uplink, ports) = (self.prefix.to_string(), self.prefix.uplink_addresses(family).0, &mut self.ports);
            let done = self.host.enter(|| {
                if self.uplinks.contains(&family) {
                    open.insert(family, ports.ensure(family, uplink, mesh, report));
                    return Ok(());
                }
                ports.close(family);
                if self.tables.remove(&(MESH.to_owned(), family)).is_some() { nft::delete(family, &name) } else { Ok(()) }
            });
            report.errors.extend(done.err().map(|error| chain("routing mesh", &error)));
        }
        open
    }

    /// Loads the host's rules for published ports. Returns for which kinds of addresses they are there.
    fn load_mesh(
        &mut self,
        desired: &DesiredState,
        (mesh, ports): (&Mesh, &OpenPortsByFamily),
        ingress: &Network,
        report: &mut Report,
    ) -> BTreeSet<Family> {
        let mut guarded = BTreeSet::new();
        let needs_conntrack_purge = self.needs_conntrack_purge(desired, &mesh.network);
        for (&family, open) in ports {
            let table = mesh_table(self.prefix, desired.data_port, mesh, ingress, open, family);
            let before = self.tables.remove(&(MESH.to_owned(), family));
            let loaded = self.host.enter(|| {
                let loaded = load(vec![(table, before)], true, report)?;
                if needs_conntrack_purge {
                    report.purged += conntrack::purge(family, |backend| ingress.is_unassigned(backend))?;
                }
                Ok(loaded)
            });
            match loaded {
                Ok(loaded) => {
                    self.tables.extend(loaded.into_iter().map(|loaded| ((MESH.to_owned(), family), loaded)));
                    guarded.insert(family);
                }
                Err(error) => report.errors.push(chain("routing mesh", &error)),
            }
        }
        guarded
    }

    /// Removes the namespaces of networks this node no longer carries.
    fn remove_leftovers(&mut self, desired: &DesiredState, report: &mut Report) {
        self.tables.retain(|(id, _), _| id == MESH || desired.networks.contains_key(id));
        let mut kept: BTreeSet<_> = desired.networks.keys().map(|id| self.prefix.namespace(id)).collect();
        kept.extend(desired.tunnel.is_some().then(|| self.prefix.tunnel()));
        let names = match Netns::names(&format!("{}-", self.prefix)) {
            Ok(names) => names,
            Err(error) => return report.errors.push(chain("leftovers", &error)),
        };
        for name in names.iter().filter(|name| !kept.contains(*name)) {
            match remove_namespace(name) {
                Ok(()) => report.removed += 1,
                Err(error) => report.errors.push(chain("leftovers", &error)),
            }
        }
    }
}

/// Removes a namespace and its VXLAN device or tunnel, which would else live, and keep its number or port taken, for as long as
/// anybody has a socket open in there.
fn remove_namespace(name: &str) -> Result<(), Error> {
    if let Some(namespace) = Netns::find(name)? {
        namespace.enter(|| {
            Kernel::with_connection(async |kernel| {
                kernel.delete_link_named(VXLAN).await?;
                kernel.delete_link_named(TUNNEL).await
            })
        })?;
    }
    Netns::remove(name)
}

/// The settings of a namespace that routes. A packet from an address of its own is taken: to look for one, the kernel would find
/// the way back of every packet as well, once there are rules for marked ones.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv4/ip_forward", "1"),
    ("ipv4/conf/all/accept_local", "1"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
];

/// The settings of a namespace that routes IPv6, too. Every device has its addresses at once: nobody else is asked for them.
const SETTINGS_IPV6: &[(&str, &str)] = &[
    ("ipv6/conf/all/disable_ipv6", "0"),
    ("ipv6/conf/default/disable_ipv6", "0"),
    ("ipv6/conf/default/accept_dad", "0"),
    ("ipv6/conf/all/forwarding", "1"),
];

/// Writes the settings of a namespace that routes both kinds of packets. Returns how many were different.
fn ensure_dual_stack_settings() -> Result<usize, Error> {
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }
    let mut changed = 0;
    for (name, value) in SETTINGS.iter().chain(SETTINGS_IPV6) {
        changed += usize::from(ensure_setting(name, value)?);
    }
    Ok(changed)
}

/// Brings the devices of a network's namespace up to what is desired. Whether its VXLAN device has to be made, which is done from
/// another namespace, is returned.
async fn prepare(kernel: &Kernel, vxlan: &Device, report: &mut Report) -> Result<bool, Error> {
    let links = kernel.links().await?;
    for link in links.get("lo").iter().filter(|link| !link.up) {
        kernel.set_up(link.index).await?;
        report.added += 1;
    }
    for name in links.keys().filter(|name| crate::names::task_of(name).is_some()) {
        veth::ensure_link_settings(name)?;
    }
    vxlan.prepare(kernel, links.get(VXLAN), report).await
}

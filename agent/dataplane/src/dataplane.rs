//! Reconciles the kernel with the desired state: first the isolation and the tunnel, then each
//! network, the forwarding, the routing mesh and the leftovers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use crate::connections::ConnectionResetter;
use crate::desired::{DesiredState, Family, Mesh, Network, TransitRole};
use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::devices::network_namespace::{ensure_network_settings, prepare, remove_namespace};
use crate::devices::routes::{Devices, ensure_entries};
use crate::devices::vxlan::Device;
use crate::error::{Error, chain};
use crate::forwarding::{Demand, HostForwarding, protocol_name};
use crate::names::{Prefix, VXLAN};
use crate::netfilter::isolation::Isolation;
use crate::netfilter::load_balancer::{mesh_table, network_table};
use crate::netfilter::table_loader::{LoadedTable, load};
use crate::netfilter::tracking::ensure_liberal_tracking;
use crate::port_reservation::{OpenPorts, PortReservations};
use crate::reachability::PeerMonitor;
use crate::report::Report;
use crate::tunnel::{Tunnel, UserspaceTunnel};
use crate::watch::KernelWatch;
use crate::{
    devices::desired_entries,
    netfilter::{conntrack, firewall, nft},
};
use crate::{mesh, transit};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PassScope {
    Full,
    /// Covers only what changed since the last pass or failed in it.
    Incremental,
}

/// The pseudo network id of the host's side of the routing mesh.
pub(crate) const MESH: &str = "";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MeshDeviceState {
    Up,
    Down,
    Missing,
}

type OpenPortsByFamily = BTreeMap<Family, OpenPorts>;

/// The kernel state of one agent. All methods block and must not be called from async code.
#[derive(Debug)]
pub struct Dataplane {
    pub(crate) prefix: Prefix,
    pub(crate) host: Netns,
    last: Option<DesiredState>,
    /// The networks that the last pass did not complete, with their problems.
    unfinished: BTreeMap<String, Vec<String>>,
    pub(crate) tables: BTreeMap<(String, Family), LoadedTable>,
    /// Keeps the namespaces of the networks alive, so that deleting their names interrupts no
    /// traffic.
    namespaces: BTreeMap<String, Netns>,
    /// The address families for which iptables marks the packets to published ports; see
    /// `firewall`.
    marked: BTreeSet<Family>,
    ports: PortReservations,
    isolation: Isolation,
    /// The address families for which the uplink is configured.
    pub(crate) uplinks: BTreeSet<Family>,
    forwarding: HostForwarding,
    /// The address families whose forwarding the last pass has ensured for the routing mesh.
    forwarded: BTreeSet<Family>,
    /// The host has no objects of the routing mesh.
    mesh_is_clear: bool,
    tunnel: Option<Tunnel>,
    userspace_tunnel: UserspaceTunnel,
}

impl Dataplane {
    /// Changes nothing yet. The first [`Self::ensure`] adopts the objects that a previous agent
    /// with the same `prefix` left.
    #[must_use]
    pub fn new(prefix: Prefix, host: Netns, userspace_tunnel: UserspaceTunnel) -> Self {
        Self {
            prefix,
            host,
            last: None,
            unfinished: BTreeMap::new(),
            tables: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            marked: BTreeSet::new(),
            ports: PortReservations::default(),
            isolation: Isolation::default(),
            uplinks: BTreeSet::new(),
            forwarding: HostForwarding::default(),
            forwarded: BTreeSet::new(),
            mesh_is_clear: false,
            tunnel: None,
            userspace_tunnel,
        }
    }

    /// Records this node's published ports in the file `path`, so that they stay its own across
    /// restarts.
    #[must_use]
    pub fn with_port_record(self, path: PathBuf) -> Self {
        Self { ports: PortReservations::with_record(path), ..self }
    }

    /// Uses a forwarding that has a record, and that others may share.
    #[must_use]
    pub fn with_forwarding(self, forwarding: HostForwarding) -> Self {
        Self { forwarding, ..self }
    }

    /// Creates a watcher for external changes to this dataplane's objects.
    #[must_use]
    pub fn watch(&self) -> KernelWatch {
        KernelWatch::new(self.prefix, self.host.clone())
    }

    /// Creates a monitor without targets.
    #[must_use]
    pub fn peer_monitor(&self) -> PeerMonitor {
        PeerMonitor::new(self.prefix, self.host.clone())
    }

    #[must_use]
    pub fn connection_resetter(&self) -> ConnectionResetter {
        ConnectionResetter::new(self.prefix, self.host.clone())
    }

    /// Returns the desired state of the last pass.
    #[must_use]
    pub fn applied(&self) -> Option<&DesiredState> {
        self.last.as_ref()
    }

    /// Returns the published ports that stay with another program, as of the last pass.
    #[must_use]
    pub fn taken_ports(&self) -> Vec<swarm_types::causes::TakenPort> {
        self.ports.taken_ports()
    }

    /// Opens the namespace of a network. Fails if the network does not exist on this node.
    pub fn namespace(&self, network: &str) -> Result<Netns, Error> {
        Netns::find(&self.prefix.namespace(network))?
            .ok_or_else(|| Error::NoNetwork(network.into()))
    }

    /// Runs a full pass: adds missing entries, replaces wrong ones and removes the rest. The next
    /// pass retries what failed.
    pub fn ensure(&mut self, desired: &DesiredState) -> Report {
        self.pass(desired, PassScope::Full)
    }

    /// Like [`Self::ensure`], but skips the networks whose desired state is unchanged, and so
    /// misses external changes to them.
    pub fn update(&mut self, desired: &DesiredState) -> Report {
        self.pass(desired, PassScope::Incremental)
    }

    /// Checks what no notification reports reliably: restores the host's forwarding, and reserves
    /// the published ports that have become free. Also returns whether a port needs a pass. Cheap
    /// enough for several calls per second.
    pub fn poll(&mut self) -> Result<(Report, bool), Error> {
        let mut report = Report::default();
        let mut has_stopped_forwarding = false;
        let has_free_port = self.host.enter(|| {
            for &family in &self.forwarded {
                has_stopped_forwarding |= !HostForwarding::is_on(family)?;
            }
            Ok(self.ports.retry_blocked(self.prefix))
        })?;

        if has_free_port {
            self.unfinished.entry(MESH.to_owned()).or_default();
        }
        if has_stopped_forwarding {
            self.ensure_forwarding(self.last.as_ref().map(|last| last.vtep), &mut report);
        }

        // The pass puts a failure into the node's status.
        let needs_pass = has_free_port || !report.warnings.is_empty();
        Ok((report, needs_pass))
    }

    /// Takes the place of a pass on a host without networks, and repairs the rules that keep it
    /// from routing. Returns `None` if the agent has no part in the host's forwarding.
    pub fn maintain_forwarding(&mut self) -> Option<Report> {
        if ![Family::V4, Family::V6].into_iter().any(|family| self.forwarding.is_watched(family)) {
            return None;
        }

        let mut report = Report::default();
        self.ensure_forwarding(None, &mut report);
        Some(report)
    }

    /// Ensures the forwarding of the address families that have an uplink, and the drop of those
    /// that had one.
    fn ensure_forwarding(&mut self, vtep: Option<IpAddr>, report: &mut Report) {
        for family in [Family::V4, Family::V6] {
            let was_forwarded = self.forwarded.remove(&family);
            let demand =
                if self.uplinks.contains(&family) { Demand::Forwarding } else { Demand::Nothing };
            if demand == Demand::Nothing && !self.forwarding.is_watched(family) {
                continue;
            }

            let step = format!("forwarding of {}", protocol_name(family));
            match self.host.enter(|| self.forwarding.ensure(family, demand, vtep, report)) {
                Ok(()) if demand == Demand::Forwarding => drop(self.forwarded.insert(family)),
                Ok(()) => {}
                // Only a warning: the published ports may stay closed, but no traffic reaches a
                // wrong task.
                Err(error) => report.warnings.push(chain(&step, &error)),
            }

            let is_first_setup = demand == Demand::Forwarding && !was_forwarded;
            report.end_step(&step, !is_first_setup);
        }
    }

    fn pass(&mut self, desired: &DesiredState, scope: PassScope) -> Report {
        let mut report = Report::default();
        let mut unfinished = BTreeMap::new();
        let is_mesh_unchanged = self.is_mesh_unchanged(desired);
        let marked_before = self.marked.clone();

        let tunnel_namespace = self.tunnel.as_ref().map(Tunnel::namespace);
        for namespace in self.namespaces.values().chain(tunnel_namespace) {
            if let Err(error) = namespace.ensure_name(&mut report) {
                report.errors.push(chain("cluster networks", &error));
            }
        }
        report.end_step("cluster networks", true);

        if scope == PassScope::Full || !self.isolation.is_current(desired) {
            let isolated =
                self.host.enter(|| self.isolation.ensure(self.prefix, desired, &mut report));
            if let Err(error) = isolated {
                report
                    .warnings
                    .push(chain("containers are not isolated from cluster networks", &error));
            }
        }

        let is_tunnel_unchanged = self.tunnel.is_some()
            && desired.networks.keys().all(|id| self.has_same_settings(desired, id));
        // A new tunnel removes the VXLAN devices of the encrypted networks.
        let scope = if self.ensure_tunnel(desired, &mut report) { PassScope::Full } else { scope };
        report.end_step("encrypted networks", is_tunnel_unchanged);

        // The routes of a transit network need the links that the other networks create.
        let mut networks = Vec::from_iter(&desired.networks);
        networks.sort_by_key(|(_, network)| matches!(network.transit, TransitRole::Transit(_)));
        for (id, network) in networks {
            if scope == PassScope::Incremental && self.is_unchanged(desired, id) {
                continue;
            }

            let step = format!("network {id}");
            let before = report.problem_counts();
            match self.ensure_network(desired, id, network, scope, &mut report) {
                Ok(()) => {}
                // Only a warning, because no task can be connected to this network.
                Err(error @ Error::NoIpv6) => report.warnings.push(chain(&step, &error)),
                Err(error) => report.errors.push(chain(&step, &error)),
            }

            let mut problems = report.problems_since(before);
            if network.encrypted && self.tunnel.is_none() {
                problems.push("no tunnel".to_owned());
            }

            let is_same = self.has_same_settings(desired, id) && self.had_problems(id, &problems);
            report.end_step(&step, is_same);
            if !problems.is_empty() {
                unfinished.insert(id.clone(), problems);
            }
        }

        if scope == PassScope::Full || self.forwarded != self.uplinks {
            self.ensure_forwarding(Some(desired.vtep), &mut report);
        }

        let before = report.problem_counts();
        if scope == PassScope::Full || !is_mesh_unchanged {
            self.ensure_mesh(desired, &mut report);
        }

        let problems = report.problems_since(before);
        let is_ingress_same = desired
            .mesh
            .as_ref()
            .is_none_or(|mesh| unfinished.get(&mesh.network) == self.unfinished.get(&mesh.network));
        let is_same =
            self.has_same_mesh(desired) && is_ingress_same && marked_before == self.marked;
        report.end_step("routing mesh", is_same && self.had_problems(MESH, &problems));
        if !problems.is_empty() {
            unfinished.insert(MESH.to_owned(), problems);
        }

        if scope == PassScope::Full || self.last.is_none() {
            self.ensure_host_tracking(&mut report);
        }

        self.remove_leftovers(desired, &mut report);
        self.last = Some(desired.clone());
        self.unfinished = unfinished;
        report
    }

    /// The host translates published ports, and the connections of tasks to the outside.
    fn ensure_host_tracking(&self, report: &mut Report) {
        const STEP: &str = "connection tracking";

        if let Err(error) = self.host.enter(|| ensure_liberal_tracking(report)) {
            report.warnings.push(chain(STEP, &error));
        }
        report.end_step(STEP, self.last.is_some());
    }

    /// Removes all objects with this agent's prefix. Continues after failures and returns all of
    /// them.
    ///
    /// The host's forwarding and its drop chain stay; see [`Self::maintain_forwarding`].
    pub fn clear(&mut self) -> Result<(), Vec<String>> {
        self.last = None;
        let mut errors = self.remove_mesh();
        errors.extend(self.ports.clear().err());
        if let Err(error) = self.stop_tunnel() {
            errors.push(chain("encrypted networks", &error));
        }

        self.tables.clear();
        self.namespaces.clear();
        match Netns::names(&format!("{}-", self.prefix)) {
            Ok(names) => {
                for name in &names {
                    if let Err(error) = remove_namespace(name) {
                        errors.push(chain("leftovers", &error));
                    }
                }
            }
            Err(error) => errors.push(chain("leftovers", &error)),
        }

        if let Err(error) = self.host.enter(|| self.isolation.remove(self.prefix)) {
            errors.push(chain("isolation of containers", &error));
        }

        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Removes the routing mesh from the host and returns the errors.
    fn remove_mesh(&mut self) -> Vec<String> {
        self.ports.close(Family::V4);
        self.ports.close(Family::V6);
        self.tables.retain(|(id, _), _| id != MESH);
        self.uplinks.clear();
        self.forwarded.clear();
        self.marked.clear();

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

    /// Returns whether the last pass completed this network with the same desired state.
    fn is_unchanged(&self, desired: &DesiredState, id: &str) -> bool {
        self.has_same_settings(desired, id) && !self.unfinished.contains_key(id)
    }

    /// Returns whether the last pass had exactly these problems. The changes that follow the end of
    /// a problem are no repairs.
    fn had_problems(&self, id: &str, problems: &[String]) -> bool {
        self.unfinished.get(id).map_or(&[][..], Vec::as_slice) == problems
    }

    fn has_same_settings(&self, desired: &DesiredState, id: &str) -> bool {
        let Some(last) = &self.last else { return false };

        let shared_settings = |of: &DesiredState| {
            (of.node, of.vtep, of.data_port, of.mesh.as_ref().map(|mesh| mesh.network.clone()))
        };
        last.networks.get(id) == desired.networks.get(id)
            && last.nodes == desired.nodes
            && shared_settings(last) == shared_settings(desired)
            && last.tunnel == desired.tunnel
            && last.checks_ingress_sources == desired.checks_ingress_sources
    }

    fn has_same_mesh(&self, desired: &DesiredState) -> bool {
        self.last.as_ref().is_some_and(|last| last.mesh == desired.mesh)
            && desired
                .mesh
                .as_ref()
                .is_none_or(|mesh| self.has_same_settings(desired, &mesh.network))
    }

    fn is_mesh_unchanged(&self, desired: &DesiredState) -> bool {
        let is_same_network =
            desired.mesh.as_ref().is_none_or(|mesh| self.is_unchanged(desired, &mesh.network));
        self.has_same_mesh(desired) && is_same_network && !self.unfinished.contains_key(MESH)
    }

    /// Returns whether the last pass configured the uplink with the same subnets and MTU.
    fn is_uplink_current(&self, desired: &DesiredState, id: &str) -> bool {
        let network = |of: &DesiredState| {
            of.networks.get(id).map(|network| (network.subnets.clone(), network.mtu))
        };
        let is_unchanged = self.last.as_ref().is_some_and(|last| {
            let was_ingress = last.mesh.as_ref().is_some_and(|mesh| mesh.network == id);
            was_ingress && network(last) == network(desired)
        });

        is_unchanged
            && !self.uplinks.is_empty()
            && !self.unfinished.contains_key(id)
            && !self.unfinished.contains_key(MESH)
    }

    /// Returns whether tracked flows may be stale. Dumping conntrack is slow on a busy host, so
    /// other changes skip it.
    fn needs_conntrack_purge(&self, desired: &DesiredState, id: &str) -> bool {
        let Some(last) = &self.last else { return true };
        let (Some(before), Some(now)) = (last.networks.get(id), desired.networks.get(id)) else {
            return true;
        };

        let is_periodic_pass = last == desired;
        let is_retry = self.unfinished.contains_key(id) || self.unfinished.contains_key(MESH);
        if is_periodic_pass || is_retry {
            return true;
        }

        let mut previous_tasks = before.local.iter().chain(before.remote.keys());
        if previous_tasks.any(|address| now.is_unassigned(*address)) {
            return true;
        }

        // An avoided task keeps its address, but loses its flows.
        !now.avoided.is_subset(&before.avoided)
    }

    /// Reconciles the tunnel. Without it, encrypted networks drop their traffic to other nodes.
    /// Returns whether it has failed or has a new namespace.
    fn ensure_tunnel(&mut self, desired: &DesiredState, report: &mut Report) -> bool {
        let Some(plan) = &desired.tunnel else {
            if let Err(error) = self.stop_tunnel() {
                report.errors.push(chain("encrypted networks", &error));
            }
            return false;
        };

        let namespace_id = |tunnel: &Option<Tunnel>| tunnel.as_ref()?.namespace().id().ok();
        let before = namespace_id(&self.tunnel);
        match Tunnel::ensure(
            self.prefix,
            &self.userspace_tunnel,
            &self.host,
            self.tunnel.take(),
            desired,
            plan,
            report,
        ) {
            Ok(tunnel) => self.tunnel = Some(tunnel),
            Err(error) => {
                let reason = chain("encrypted networks are unavailable", &error);
                report.warnings.push(reason.clone());
                report.tunnel_error = Some(reason);
            }
        }

        namespace_id(&self.tunnel) != before
    }

    /// Stops the userspace tunnel, if any. A kernel WireGuard device is removed with its namespace.
    fn stop_tunnel(&mut self) -> Result<(), Error> {
        self.tunnel = None;
        if self.userspace_tunnel.may_run() { self.userspace_tunnel.stop() } else { Ok(()) }
    }

    /// Creates a VXLAN device and returns whether it did. Its UDP socket is in the host namespace
    /// or, for an encrypted network, in the tunnel namespace.
    fn add_vxlan(
        &self,
        device: &Device,
        network: &Network,
        namespace: &Netns,
        report: &mut Report,
    ) -> Result<bool, Error> {
        let from = match (network.encrypted, &self.tunnel) {
            (false, _) => &self.host,
            (true, Some(tunnel)) => tunnel.namespace(),
            // `ensure_tunnel` has already reported the reason.
            (true, None) => return Ok(false),
        };

        from.enter(|| device.add(namespace))?;
        report.record_addition(format_args!("device {}", device.name));
        Ok(true)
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
        self.namespaces.insert(id.to_owned(), namespace.clone());
        if created {
            report.record_addition(format_args!("namespace {}", self.prefix.namespace(id)));
            // A new namespace has no tables.
            self.tables.retain(|(of, _), _| of != id);
        }

        let device = Device::of_network(desired, network);
        let needs_device = namespace.enter(|| {
            ensure_network_settings(network, report)?;
            Kernel::with_connection(async |kernel| prepare(kernel, network, &device, report).await)
        })?;
        if needs_device {
            match self.add_vxlan(&device, network, &namespace, report) {
                Ok(_) => {}
                // Traffic within this node still works.
                Err(error) if error.is_conflict() => {
                    report.warnings.push(chain(&format!("network {id}"), &error))
                }
                Err(error) => report.errors.push(chain(&format!("network {id}"), &error)),
            }
        }

        if let TransitRole::Target(transit) = network.transit {
            transit::ensure_link(self.prefix, transit, network, &namespace, report)?;
        }

        let is_ingress = desired.mesh.as_ref().is_some_and(|mesh| mesh.network == id);
        if is_ingress && created {
            self.host.enter(|| {
                network.families().try_for_each(|family| conntrack::mark_foreign(family, network))
            })?;
        }

        // A new namespace or device needs its uplink configured again.
        let is_new = created || needs_device;
        if is_ingress
            && (scope == PassScope::Full || is_new || !self.is_uplink_current(desired, id))
        {
            self.ensure_uplink(network, &namespace, report);
        }

        let uplinks = if is_ingress { self.uplinks() } else { Vec::new() };
        let needs_conntrack_purge = self.needs_conntrack_purge(desired, id);
        let families: Vec<_> = network.families().collect();
        let tables: Vec<_> = families
            .iter()
            .map(|family| network_table(network, desired, is_ingress, *family))
            .collect();
        let before: Vec<_> =
            families.iter().map(|family| self.tables.remove(&(id.to_owned(), *family))).collect();

        let loaded = namespace.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                match links.get(VXLAN) {
                    Some(link) if needs_device => kernel.set_up(link.index).await?,
                    Some(link) => kernel.ensure_up(VXLAN, link, report).await?,
                    None => {}
                }

                let entries = desired_entries::in_network(desired, network, &links, &uplinks);
                let devices = Devices::of_network(&links);
                ensure_entries(kernel, devices, (&links, VXLAN), &families, &entries, report).await
            })?;

            // No other software has rules in this namespace.
            let loaded = load(tables.into_iter().zip(before).collect(), false, report)?;
            // A transit network tracks no connections.
            if !matches!(network.transit, TransitRole::Transit(_)) {
                ensure_liberal_tracking(report)?;
            }

            if needs_conntrack_purge {
                for family in &families {
                    report.purged += conntrack::purge(*family, network)?;
                }
            }
            Ok(loaded)
        })?;

        self.tables.extend(
            loaded.into_iter().map(|loaded| ((id.to_owned(), loaded.table.family), loaded)),
        );
        Ok(())
    }

    fn ensure_uplink(&mut self, ingress: &Network, namespace: &Netns, report: &mut Report) {
        let prefix = self.prefix;
        self.mesh_is_clear = false;
        self.uplinks.clear();

        match self.host.enter(|| mesh::ensure_uplink(prefix, ingress, namespace, report)) {
            Ok(()) => drop(self.uplinks.insert(Family::V4)),
            Err(error) if error.is_conflict() => {
                return report.warnings.push(chain("routing mesh", &error));
            }
            Err(error) => return report.errors.push(chain("routing mesh", &error)),
        }

        if ingress.has_ipv6() {
            match self.host.enter(|| mesh::ensure_uplink_ipv6(prefix, ingress, namespace, report)) {
                Ok(()) => drop(self.uplinks.insert(Family::V6)),
                // Only a warning: many hosts have no IPv6 and remain reachable over IPv4.
                Err(error) => report.warnings.push(chain("routing mesh over IPv6", &error)),
            }
        }

        for &family in &self.uplinks {
            let was_marked = self.marked.contains(&family);
            match self.host.enter(|| firewall::ensure_rules(prefix, family, was_marked, report)) {
                Ok(true) => drop(self.marked.insert(family)),
                Ok(false) => drop(self.marked.remove(&family)),
                Err(error) => {
                    report.warnings.push(chain("routing mesh through the firewall", &error))
                }
            }
        }
    }

    /// Creates the mesh device if necessary, but does not bring it up.
    fn prepare_mesh_device(
        &self,
        desired: &DesiredState,
        ingress: &Network,
        report: &mut Report,
    ) -> Result<MeshDeviceState, Error> {
        let device = Device::mesh_device(self.prefix, desired, ingress);
        let (needs_device, up) = self.host.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                let link = links.get(&device.name);
                Ok((device.prepare(kernel, link, report).await?, link.is_some_and(|link| link.up)))
            })
        })?;

        if needs_device {
            let created = self.add_vxlan(&device, ingress, &self.host, report)?;
            return Ok(if created { MeshDeviceState::Down } else { MeshDeviceState::Missing });
        }
        if ingress.encrypted && self.tunnel.is_none() {
            // The device is useless without the tunnel.
            return Ok(MeshDeviceState::Missing);
        }
        Ok(if up { MeshDeviceState::Up } else { MeshDeviceState::Down })
    }

    /// The addresses of the host's end of the uplink.
    pub(crate) fn uplinks(&self) -> Vec<IpAddr> {
        self.uplinks.iter().map(|family| self.prefix.uplink_addresses(*family).0).collect()
    }

    fn ensure_mesh(&mut self, desired: &DesiredState, report: &mut Report) {
        let mesh = desired.mesh.as_ref();
        let mesh = mesh.and_then(|mesh| Some((mesh, desired.networks.get(&mesh.network)?)));
        if mesh.is_none() {
            report.warnings.extend(self.ports.clear().err());
        }
        let (mesh, ingress) = match mesh {
            Some(mesh) if !self.uplinks.is_empty() => mesh,
            // The node has no ingress network, or no uplink to it.
            _ => {
                if !self.mesh_is_clear {
                    report.errors.extend(self.remove_mesh());
                }
                return;
            }
        };

        let mesh_device =
            self.prepare_mesh_device(desired, ingress, report).unwrap_or_else(|error| {
                let problems =
                    if error.is_conflict() { &mut report.warnings } else { &mut report.errors };
                problems.push(chain("routing mesh to other nodes", &error));
                MeshDeviceState::Missing
            });
        let ports = self.ensure_ports(mesh, report);

        let mut guarded = self.uplinks.clone();
        if mesh_device != MeshDeviceState::Up {
            // Load the rules that guard the device before it comes up. Until then, only local tasks
            // are backends.
            let local_mesh = mesh.filter_backends(|task| ingress.local.contains(task));
            guarded = self.load_mesh(desired, &local_mesh, &ports, ingress, report);
        }

        if mesh_device != MeshDeviceState::Missing && guarded.contains(&Family::V4) {
            // Add the routes to new tasks before the load balancers use those tasks.
            let brought_up = self.host.enter(|| {
                mesh::ensure_mesh_device(self.prefix, desired, ingress, &guarded, report)
            });
            let is_up = mesh_device == MeshDeviceState::Up || brought_up.is_ok();
            if let Err(error) = brought_up {
                report.errors.push(chain("routing mesh to other nodes", &error));
            }

            if is_up {
                self.load_mesh(desired, mesh, &ports, ingress, report);
            }
        }
    }

    /// Reserves the published ports, and releases them for the address families that have no
    /// uplink.
    fn ensure_ports(&mut self, mesh: &Mesh, report: &mut Report) -> OpenPortsByFamily {
        let mut open = OpenPortsByFamily::new();
        for family in [Family::V4, Family::V6] {
            let name = self.prefix.to_string();
            let ports = &mut self.ports;
            let done = self.host.enter(|| {
                if self.uplinks.contains(&family) {
                    open.insert(family, ports.ensure(self.prefix, family, mesh, report));
                    return Ok(());
                }

                ports.close(family);
                if self.tables.remove(&(MESH.to_owned(), family)).is_some() {
                    nft::delete(family, &name)
                } else {
                    Ok(())
                }
            });
            if let Err(error) = done {
                report.errors.push(chain("routing mesh", &error));
            }
        }
        open
    }

    /// Loads the host's rules for published ports and returns the address families for which that
    /// succeeded.
    fn load_mesh(
        &mut self,
        desired: &DesiredState,
        mesh: &Mesh,
        ports: &OpenPortsByFamily,
        ingress: &Network,
        report: &mut Report,
    ) -> BTreeSet<Family> {
        let mut guarded = BTreeSet::new();
        let needs_conntrack_purge = self.needs_conntrack_purge(desired, &mesh.network);
        for (&family, open) in ports {
            let before = self.tables.remove(&(MESH.to_owned(), family));
            let loaded = self.host.enter(|| {
                let balanced = mesh::without_host_addresses(mesh)?;
                let mut table =
                    mesh_table(self.prefix, desired.data_port, &balanced, ingress, open, family);
                if self.marked.contains(&family) {
                    table.require_filtered_mark();
                }

                let loaded = load(vec![(table, before)], true, report)?;
                report.purged += conntrack::purge_overridden(family, mesh, ingress)?;
                if needs_conntrack_purge {
                    report.purged += conntrack::purge(family, ingress)?;
                }
                Ok(loaded)
            });

            match loaded {
                Ok(loaded) => {
                    self.tables.extend(
                        loaded.into_iter().map(|loaded| ((MESH.to_owned(), family), loaded)),
                    );
                    guarded.insert(family);
                }
                Err(error) => report.errors.push(chain("routing mesh", &error)),
            }
        }
        guarded
    }

    /// Removes the namespaces that are no longer desired.
    fn remove_leftovers(&mut self, desired: &DesiredState, report: &mut Report) {
        self.tables.retain(|(id, _), _| id == MESH || desired.networks.contains_key(id));
        self.namespaces.retain(|id, _| desired.networks.contains_key(id));

        let mut kept: BTreeSet<_> =
            desired.networks.keys().map(|id| self.prefix.namespace(id)).collect();
        if desired.tunnel.is_some() {
            kept.insert(self.prefix.tunnel());
        }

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

//! Checks whether a node can run a task, and explains why no node can.

use super::{affinity, sidecars::SidecarTemplates, wait_reason::WaitReason};
use crate::accounting::{
    devices::{DeviceShortage, claim_devices},
    loads::{Loads, NodeLoad},
};
use std::{collections::BTreeSet, net::IpAddr};
use swarm_specs::{predicates::is_ready, template::Template};
use swarm_state::{Node, State};
use swarm_types::{
    GenericResource, NetworkId, NodeId, Platform, ServiceId,
    causes::{FILTERS, Filter, NO_NODE},
    host_access::HostSettings,
    sidecar::is_sidecar,
};

/// The requirements of a group of identical tasks.
#[derive(Debug, Clone)]
pub(crate) struct PlacementRequest<'a> {
    pub(crate) service: ServiceId,
    pub(crate) sidecars: SidecarTemplates<'a>,
    pub(crate) template: &'a Template,
    devices: Option<&'a HostSettings>,
    pub(crate) default_log_driver: Option<&'a str>,
    /// The drivers of the node-local networks.
    network_drivers: Vec<&'a str>,
    /// The addresses of bound ports that some node reports. No node reports those that all have,
    /// such as the one of `docker0`.
    host_addresses: Vec<IpAddr>,
    /// The nodes that the volumes or the image of the task rule out.
    pub(super) excluded_nodes: BTreeSet<NodeId>,
    /// `full_disk.rs` decides this.
    pub(super) accepts_full_disk: bool,
}

impl<'a> PlacementRequest<'a> {
    pub(crate) fn of(state: &'a State, service: ServiceId, template: &'a Template) -> Self {
        let devices = match template.devices.as_deref() {
            Some(devices) if state.has_host_access() => Some(devices),
            _ => None,
        };
        let driver = state
            .cluster()
            .and_then(|c| c.api.spec.task_defaults.log_driver.as_ref())
            .map(|d| d.name.as_str());

        let networks = template
            .spec
            .template
            .networks
            .iter()
            .filter_map(|config| state.network(NetworkId::parse(&config.target).ok()?));
        let network_drivers = networks
            .filter(|n| n.spec.is_node_local())
            .map(|n| n.spec.driver_configuration.name.as_str())
            .collect();

        let is_reported = |address: &IpAddr| {
            !address.is_loopback()
                && state.nodes().any(|node| node.host_addresses.contains(address))
        };
        Self {
            service,
            sidecars: SidecarTemplates::of(state, service),
            template,
            devices,
            network_drivers,
            host_addresses: template.bound_addresses.iter().copied().filter(is_reported).collect(),
            excluded_nodes: BTreeSet::new(),
            accepts_full_disk: false,
            default_log_driver: driver.filter(|name| !name.is_empty()),
        }
    }

    /// Checks that the node fits one more task. Returns the task's generic resources, or the filter
    /// that fails.
    pub(crate) fn check(&self, id: NodeId, loads: &Loads) -> Result<Vec<GenericResource>, Filter> {
        let load = loads.node(id).ok_or(Filter::Ready)?;
        let node = load.node.as_deref().ok_or(Filter::Ready)?;
        // A sidecar follows its primary, also on a node that takes no other task.
        if !is_ready(node) && !is_sidecar(&self.template.spec.service_labels) {
            return Err(Filter::Ready);
        }

        let mut generic = self.claim(load, node).ok_or(Filter::Resource)?;
        if !self.has_plugins(node) {
            return Err(Filter::Plugin);
        }
        if !self.template.fits(node) || self.excluded_nodes.contains(&id) {
            return Err(Filter::Constraint);
        }
        if !runs_on(&self.template.platforms, &node.api.description.platform) {
            return Err(Filter::Platform);
        }
        if node.api.description.engine.disk_full && !self.accepts_full_disk {
            return Err(Filter::DiskFull);
        }

        if let Some(settings) = self.devices {
            let devices =
                claim_devices(settings, node, &load.generic).map_err(
                    |shortage| match shortage {
                        DeviceShortage::OldEngine => Filter::CdiEngine,
                        DeviceShortage::Missing => Filter::MissingDevice,
                        DeviceShortage::InUse => Filter::DeviceInUse,
                    },
                )?;
            generic.extend(devices);
        }
        self.sidecars.check(node, loads, || load.with_reservation(self.template, &generic))?;

        self.check_bound_ports(node)?;
        if self.template.host_ports.iter().any(|port| load.ports.contains_key(port)) {
            return Err(Filter::HostPort);
        }

        let limit = self.template.max_replicas;
        if limit > 0 && u64::from(loads.of_service_on(self.service, id).all) >= limit {
            return Err(Filter::MaxReplicas);
        }
        if !affinity::has_partners(self.service, node, loads) {
            return Err(Filter::With);
        }
        if affinity::has_rival(self.service, id, loads) {
            return Err(Filter::NeverWith);
        }

        Ok(generic)
    }

    /// Whether the node could take the task if it had no other tasks and enough resources.
    pub(super) fn suits(&self, node: &Node) -> bool {
        (is_ready(node) || is_sidecar(&self.template.spec.service_labels)) && self.matches(node)
    }

    /// Whether the node could take the task if it were ready and had no other tasks.
    pub(super) fn fits_when_idle(&self, node: &Node) -> bool {
        let idle = NodeLoad::default();
        let has_devices = self
            .devices
            .is_none_or(|settings| claim_devices(settings, node, &idle.generic).is_ok());

        self.matches(node) && has_devices && self.claim(&idle, node).is_some()
    }

    fn matches(&self, node: &Node) -> bool {
        let mut templates = self.sidecars.templates().chain([self.template]);
        self.has_plugins(node)
            && self.check_bound_ports(node).is_ok()
            && templates.all(|template| {
                template.fits(node) && runs_on(&template.platforms, &node.api.description.platform)
            })
    }

    pub(super) fn claim(&self, load: &NodeLoad, node: &Node) -> Option<Vec<GenericResource>> {
        let required = self.template;
        let total = &node.api.description.resources;
        let cpus =
            required.nano_cpus <= 0 || total.nano_cpus - load.nano_cpus >= required.nano_cpus;
        let memory = required.memory_bytes <= 0
            || total.memory_bytes - load.memory_bytes >= required.memory_bytes;
        if !(cpus && memory) {
            return None;
        }

        load.generic.claim(&total.generic_resources, &required.generic)
    }

    fn check_bound_ports(&self, node: &Node) -> Result<(), Filter> {
        if self.host_addresses.iter().all(|address| node.host_addresses.contains(address)) {
            Ok(())
        } else {
            Err(Filter::HostAddress)
        }
    }

    fn has_plugins(&self, node: &Node) -> bool {
        let engine = &node.api.description.engine;
        let has = |kind: &str, name: &str| engine.has_plugin(kind, name);
        if !self.template.volume_drivers.iter().all(|driver| has("Volume", driver))
            || !self.network_drivers.iter().all(|driver| has("Network", driver))
        {
            return false;
        }

        match self.template.log_driver.as_deref().or(self.default_log_driver) {
            // An engine that lists no log drivers may still have this one.
            Some(driver) if driver != "none" => {
                has("Log", driver) || !engine.plugins.iter().any(|p| p.kind == "Log")
            }
            _ => true,
        }
    }
}

/// An empty list, and an empty field of a required platform, match every node.
#[must_use]
pub fn runs_on(required: &[Platform], node: &Platform) -> bool {
    let same = |required: &str, has: &str| {
        required.is_empty() || architecture(required).eq_ignore_ascii_case(architecture(has))
    };
    required.is_empty()
        || required
            .iter()
            .any(|w| same(&w.os, &node.os) && same(&w.architecture, &node.architecture))
}

/// Maps the kernel's name of an architecture to the name that images use.
fn architecture(word: &str) -> &str {
    if word.eq_ignore_ascii_case("x86_64") {
        "amd64"
    } else if word.eq_ignore_ascii_case("aarch64") {
        "arm64"
    } else {
        word
    }
}

/// The number of nodes that each filter rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FilterFailures([u32; FILTERS.len()]);

impl FilterFailures {
    pub(crate) fn record(&mut self, filter: Filter) {
        self.0[filter as usize] += 1;
    }

    /// Returns the error for a task's status, with the most frequent reason first.
    pub(crate) fn explain(&self) -> String {
        self.explain_with("", "").text
    }

    /// Like [`Self::explain`], and names the other services that are in the way of this one.
    pub(crate) fn explain_for(&self, service: ServiceId, loads: &Loads) -> String {
        self.wait_reason(service, loads).text
    }

    /// Like [`Self::explain_for`], with the filters for the cause of a task.
    pub(crate) fn wait_reason(&self, service: ServiceId, loads: &Loads) -> WaitReason {
        self.explain_with(
            &affinity::partner_names(service, loads),
            &affinity::rival_names(service, loads),
        )
    }

    fn explain_with(&self, partners: &str, rivals: &str) -> WaitReason {
        let mut reasons: Vec<(u32, Filter)> = FILTERS
            .into_iter()
            .map(|f| (self.0[f as usize], f))
            .filter(|(nodes, _)| *nodes > 0)
            .collect();
        reasons.sort_by_key(|(nodes, filter)| (std::cmp::Reverse(*nodes), *filter));
        if reasons.is_empty() {
            return WaitReason::no_node(Vec::new(), NO_NODE.to_owned());
        }

        let filters = reasons.iter().map(|(_, filter)| *filter).collect();
        let texts: Vec<String> = reasons
            .into_iter()
            .map(|(nodes, filter)| filter.explain(nodes, partners, rivals))
            .collect();
        WaitReason::no_node(filters, format!("{NO_NODE} ({})", texts.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_use_dockers_texts_and_are_sorted_by_frequency() {
        let mut filter_failures = FilterFailures::default();
        assert_eq!(filter_failures.explain(), "no suitable node");
        filter_failures.record(Filter::HostPort);
        filter_failures.record(Filter::Ready);
        assert_eq!(
            filter_failures.explain(),
            "no suitable node (1 node not available for new tasks; host-mode port already in use on 1 node)"
        );
        filter_failures.record(Filter::HostPort);
        filter_failures.record(Filter::MaxReplicas);
        assert_eq!(
            filter_failures.explain(),
            "no suitable node (host-mode port already in use on 2 nodes; 1 node not available for new tasks; max replicas per node limit exceed)"
        );
    }

    #[test]
    fn the_cause_has_the_most_frequent_filter_first() {
        let mut failures = FilterFailures::default();
        for filter in [Filter::Ready, Filter::HostPort, Filter::HostPort] {
            failures.record(filter);
        }

        let kind = failures.explain_with("", "").kind;

        let filters = vec![Filter::HostPort, Filter::Ready];
        assert_eq!(kind, swarm_types::CauseKind::NoNode { filters });
    }

    #[test]
    fn platforms_match_under_either_name_of_an_architecture() {
        let platform = |os: &str, architecture: &str| Platform {
            os: os.into(),
            architecture: architecture.into(),
        };
        let node = platform("linux", "x86_64");
        assert!(runs_on(&[], &node));
        assert!(runs_on(&[platform("linux", "arm64"), platform("linux", "amd64")], &node));
        assert!(runs_on(&[platform("linux", "")], &node));
        assert!(!runs_on(&[platform("linux", "aarch64")], &node));
        assert!(!runs_on(&[platform("windows", "amd64")], &node));
    }
}

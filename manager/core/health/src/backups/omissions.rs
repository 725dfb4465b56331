//! Names the services that a restore would not bring back as they are.

use super::{faults::takes_backups, visibility::shows_backup_source};
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_data::backups::{Coverage, CoverageGap, list_uncovered_images};
use swarm_planner::volume_moves::{FixedHost, find_fixed_host};
use swarm_state::{BackupRun, Service, State};
use swarm_types::{NetworkId, ServiceSpec, access::stack_of, bound_ports::BoundPort};

pub(crate) struct IncompleteService<'a> {
    pub(crate) service: &'a Service,
    /// Each names a mount, an image or a node, with the reason and the remedy.
    pub(crate) omissions: BTreeSet<String>,
}

/// Returns those that the client sees, in the order of their names.
pub(crate) fn find_incomplete_services(view: &View) -> Vec<IncompleteService<'_>> {
    let state = &view.state;
    if !takes_backups(state) {
        return Vec::new();
    }

    let coverage = Coverage::of(state);
    let mut gaps = Vec::<(&Service, _, _)>::new();
    for data in &coverage.uncovered {
        for service in data.services.iter().filter_map(|id| state.service(*id)) {
            gaps.push((service, data.location.name.clone(), data.gap.clone()));
        }
    }
    for uncovered in list_uncovered_images(state) {
        gaps.push((uncovered.service, format!("the image {}", uncovered.image), uncovered.gap));
    }
    for service in state.services() {
        if find_fixed_host(state, &coverage, &service.current.spec) == Some(FixedHost::Id) {
            gaps.push((service, "its node".to_owned(), CoverageGap::NodeId));
        }
    }

    let mut by_name = BTreeMap::new();
    for (service, subject, gap) in gaps {
        let spec = &service.current.spec;
        if gap.is_omission() && view.principal.rights.covers(stack_of(&spec.labels)) {
            let empty = IncompleteService { service, omissions: BTreeSet::new() };
            by_name
                .entry(&spec.name)
                .or_insert(empty)
                .omissions
                .insert(format!("{subject} ({gap})"));
        }
    }

    by_name.into_values().collect()
}

/// Names what the operator must give to the new hosts. A new host can have each of these, so the
/// backup stays complete. A run of some sources speaks only of the services that use them.
pub(super) fn warn_of_host_needs(view: &View, coverage: &Coverage, run: &BackupRun) -> Vec<String> {
    let sources = || view.state.backups().sources();
    let is_whole = sources()
        .filter(|source| !source.is_retired && shows_backup_source(view, source))
        .all(|source| run.results.contains_key(&source.id));
    let saved = sources().filter(|source| run.results.contains_key(&source.id));
    let users = BTreeSet::from_iter(
        saved.filter_map(|source| source.location()).flat_map(|location| location.slots.keys()),
    );

    let mut services_by_need = BTreeMap::<String, BTreeSet<&str>>::new();
    for service in view.state.services() {
        let spec = &service.current.spec;
        let is_in_run = is_whole || users.contains(&spec.name);
        if !is_in_run || !view.principal.rights.covers(stack_of(&spec.labels)) {
            continue;
        }

        for need in list_host_needs(&view.state, coverage, spec) {
            services_by_need.entry(need).or_default().insert(spec.name.as_str());
        }
    }

    let mut warnings = Vec::new();
    for (need, services) in services_by_need {
        let names = Vec::from_iter(services).join(", ");
        warnings.push(format!("A restore of {names} needs {need}."));
    }
    warnings
}

/// Each text continues `A restore of SERVICE needs`.
fn list_host_needs(state: &State, coverage: &Coverage, spec: &ServiceSpec) -> Vec<String> {
    let mut needs = Vec::new();
    if find_fixed_host(state, coverage, spec) == Some(FixedHost::Hostname) {
        needs.push(
            "hosts with the present names, or a change of the constraints on node.hostname"
                .to_owned(),
        );
    }

    // Each host has the loopback, and the addresses that no node reports, such as that of `docker0`.
    for port in BoundPort::of(&spec.labels) {
        let address = port.published.ip();
        let is_reported = state.nodes().any(|node| node.host_addresses.contains(&address));
        if is_reported && !address.is_loopback() {
            needs
                .push(format!("a host with the address {address}, or a change of the ports on it"));
        }
    }

    // Only the engine of each host stores a config-only network.
    for attachment in &spec.task_template.networks {
        let Ok(id) = NetworkId::parse(&attachment.target) else { continue };
        let Some(network) = state.network(id) else { continue };

        let config = &network.spec.config_from.network;
        if !config.is_empty() {
            needs.push(format!("the config-only network {config} on the new hosts"));
        }
    }

    needs
}

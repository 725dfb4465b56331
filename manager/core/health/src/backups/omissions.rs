//! Names the services that a restore would not bring back as they are.

use super::faults::takes_backups;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_planner::{
    backups::{Coverage, CoverageGap, list_uncovered_images},
    volume_moves::{FixedHost, find_fixed_host},
};
use swarm_state::Service;
use swarm_types::access::stack_of;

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

/// A new host can take the name of a lost one, so these services leave the backup complete.
pub(super) fn warn_of_hostnames(view: &View, coverage: &Coverage) -> Option<String> {
    let specs = view.state.services().map(|service| &service.current.spec);
    let names = BTreeSet::from_iter(
        specs
            .filter(|spec| view.principal.rights.covers(stack_of(&spec.labels)))
            .filter(|spec| {
                find_fixed_host(&view.state, coverage, spec) == Some(FixedHost::Hostname)
            })
            .map(|spec| spec.name.as_str()),
    );
    if names.is_empty() {
        return None;
    }

    Some(format!(
        "A restore of {} needs hosts with the present names, or a change of the constraints on \
         node.hostname.",
        Vec::from_iter(names).join(", ")
    ))
}

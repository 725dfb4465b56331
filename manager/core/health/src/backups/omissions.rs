//! Names the services that a restore would not bring back as they are.

use super::faults::takes_backups;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_planner::backups::{Coverage, list_uncovered_images};
use swarm_state::Service;
use swarm_types::access::stack_of;

pub(crate) struct IncompleteService<'a> {
    pub(crate) service: &'a Service,
    /// Each names a mount or an image, with the reason and the remedy.
    pub(crate) omissions: BTreeSet<String>,
}

/// Returns those that the client sees, in the order of their names.
pub(crate) fn find_incomplete_services(view: &View) -> Vec<IncompleteService<'_>> {
    let state = &view.state;
    if !takes_backups(state) {
        return Vec::new();
    }

    let mut gaps = Vec::<(&Service, _, _)>::new();
    for data in Coverage::of(state).uncovered {
        for service in data.services.iter().filter_map(|id| state.service(*id)) {
            gaps.push((service, data.location.name.clone(), data.gap.clone()));
        }
    }
    for uncovered in list_uncovered_images(state) {
        gaps.push((uncovered.service, format!("the image {}", uncovered.image), uncovered.gap));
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

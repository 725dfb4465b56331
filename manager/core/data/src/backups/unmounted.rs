//! Lists the network storage and the volumes of plugins that only a spec names.
//!
//! For example, `web` has no replicas, and mounts the NFS volume `uploads`. The server has its files
//! already, but no node has a volume from which a backup could read them.

use super::{needs::CoverageGap, uncovered::UncoveredData};
use std::collections::{BTreeMap, BTreeSet};
use swarm_state::{DataLocation, State};
use swarm_types::{
    Labels, NodeId, ServiceId,
    access::stack_of,
    claims::{BackupChoice, DataClaim, Storage},
};

/// `located` has the service and the target of each mount whose node is known. `saved` has the
/// names of the data that gets a backup. The results have an empty host name, and the id of no node.
pub(super) fn list_unmounted(
    state: &State,
    located: &BTreeSet<(ServiceId, &str)>,
    saved: &BTreeSet<&str>,
) -> Vec<UncoveredData> {
    let mut unmounted = BTreeMap::new();

    for service in state.services() {
        let spec = &service.current.spec;
        for claim in DataClaim::of_spec(spec) {
            let target = claim.mount.target.as_str();
            if located.contains(&(service.id, target)) || saved.contains(claim.source()) {
                continue;
            }
            let Some(gap) = judge_unmounted(claim, &spec.labels) else { continue };

            let name = match claim.source() {
                "" => format!("{}:{target}", spec.name),
                source => source.to_owned(),
            };
            let location = DataLocation {
                name: name.clone(),
                stack: stack_of(&spec.labels).unwrap_or_default().to_owned(),
                node: NodeId::from_random([0; 16]),
                hostname: String::new(),
                slots: BTreeMap::new(),
                is_external: true,
            };

            let key = (name, location.stack.clone(), gap.clone());
            let empty = UncoveredData { location, gap, services: BTreeSet::new() };
            unmounted.entry(key).or_insert(empty).services.insert(service.id);
        }
    }

    unmounted.into_values().collect()
}

/// Returns `None` if the backups are complete without the mount.
fn judge_unmounted(claim: DataClaim<'_>, labels: &Labels) -> Option<CoverageGap> {
    if !matches!(claim.storage, Storage::Network | Storage::Plugin) {
        return None;
    }

    match BackupChoice::of(labels, &claim.mount.target) {
        Some(BackupChoice::Included) => Some(CoverageGap::Unmounted),
        None if !claim.mount.read_only => Some(CoverageGap::External),
        _ => None,
    }
}

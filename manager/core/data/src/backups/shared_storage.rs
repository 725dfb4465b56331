//! Chooses the node that reads the storage that all nodes share.
//!
//! For example, the six replicas of `web` mount the NFS volume `uploads` on three nodes. One of
//! them saves it, and keeps doing so while it runs a replica.

use super::{coverage::CoveredData, needs::DataSite};
use swarm_specs::predicates::is_node_gone;
use swarm_state::State;
use swarm_types::claims::is_bind_path;

/// Leaves one copy of each shared storage. Keeps the order.
pub(super) fn choose_readers(state: &State, mut all: Vec<CoveredData>) -> Vec<CoveredData> {
    all.sort_by_cached_key(|data| (data.location.name.clone(), rank_reader(state, data)));

    let mut chosen = Vec::<CoveredData>::new();
    for data in all {
        let mut namesakes =
            chosen.iter().rev().take_while(|other| other.location.name == data.location.name);
        if !namesakes.any(|other| has_same_backup(other, &data)) {
            chosen.push(data);
        }
    }

    chosen.sort_by(|a, b| {
        (&a.location.name, a.location.node).cmp(&(&b.location.name, b.location.node))
    });
    chosen
}

/// The least rank wins. A plugin mounts its volume only while a container uses it.
fn rank_reader(state: &State, data: &CoveredData) -> Option<[bool; 4]> {
    if !matches!(data.site, DataSite::Shared(_)) {
        return None;
    }

    let node = data.location.node;
    let mut sources = state.backups().sources_of(&data.location.name);
    let has_source = sources.any(|(source, at)| !source.is_retired && at.node == node);

    Some([is_node_gone(state, node), !data.is_mounted, data.dump.is_none(), !has_source])
}

/// Another stack, schedule or retention needs snapshots of its own.
fn has_same_backup(a: &CoveredData, b: &CoveredData) -> bool {
    matches!(a.site, DataSite::Shared(_))
        && a.site == b.site
        && !may_be_other_share(a, b)
        && a.location.stack == b.location.stack
        && a.schedules == b.schedules
        && a.retentions == b.retentions
}

/// A path names no server: `minio1` and `minio2` may each bind `/mnt/data` on a host with an export
/// of its own. Only a service that uses the path on both nodes says that the files are the same.
fn may_be_other_share(a: &CoveredData, b: &CoveredData) -> bool {
    let has_common_service =
        a.location.slots.keys().any(|service| b.location.slots.contains_key(service));
    is_bind_path(&a.location.name) && !has_common_service
}

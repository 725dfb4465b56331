//! Chooses the member that a backup reads, and keeps its freeze from starting an election.
//!
//! For example, `db.1` is the primary, `db.2` fails its health check, and `db.3` passes it. The one
//! backup of `db` reads the volume of `db.3`. The members of `etcd` have no probe, so each gets a
//! backup, and each may be the leader.

use super::{coverage::CoveredData, pauses::SpecAuthor};
use crate::volumes::{
    members::MemberVolume,
    mounts::{own_claims, written},
};
use std::{collections::BTreeMap, time::Duration};
use swarm_specs::predicates::{is_live, is_on_node};
use swarm_state::{DataLocation, Service, State, find_primary};
use swarm_types::{
    NodeId, ServiceId, TaskId, Timestamp,
    backups::policy::{LEADER_FREEZE_LIMIT, freeze_label},
    members::{MemberRole, MemberSettings},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberBackup {
    pub(super) service: ServiceId,
    pub(super) standing: CopyStanding,
    /// The names and the nodes of the other copies for which this one stands.
    pub(super) other_replicas: Vec<(String, NodeId)>,
}

/// Of the copies of a replicated volume, the backup reads the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CopyStanding {
    /// It passes its health check beside a primary. The earliest has had the most time to catch up.
    Replica {
        available_since: Timestamp,
        task: TaskId,
    },
    Primary,
    /// The service has no tasks.
    Stopped,
    /// Nothing shows that its data is current, so the backup waits.
    Unconfirmed,
    /// The volume is not replicated.
    Peer,
}

/// Leaves one copy of each replicated volume, and limits the freezes. Keeps the order.
pub(super) fn choose_members(state: &State, all: Vec<CoveredData>) -> Vec<CoveredData> {
    let writers = find_writing_members(state);

    let mut covered = Vec::new();
    let mut replicated = BTreeMap::<_, Vec<_>>::new();
    for mut data in all {
        let Some(volume) = MemberVolume::of_location(state, &data.location) else {
            // The member is a sidecar, or runs an earlier spec. The freeze pauses it all the same.
            if let Some(service) = writers.get(&(data.location.name.clone(), data.location.node)) {
                assign_member(state, &mut data, service, CopyStanding::Peer);
            }
            covered.push(data);
            continue;
        };

        let standing = judge_standing(volume, &data.location);
        assign_member(state, &mut data, volume.service, standing);

        if standing == CopyStanding::Peer {
            covered.push(data);
        } else {
            replicated.entry(volume.key()).or_default().push((standing, data));
        }
    }

    covered.extend(replicated.into_values().map(|copies| choose_replica(state, copies)));
    covered.sort_by(|a, b| {
        (&a.location.name, a.location.node).cmp(&(&b.location.name, b.location.node))
    });
    share_freeze_limits(&mut covered);
    covered
}

/// Maps the name and the node of each copy that a member writes to the service of that member.
fn find_writing_members(state: &State) -> BTreeMap<(String, NodeId), &Service> {
    let mut writers = BTreeMap::new();
    for service in state.services() {
        let spec = &service.current.spec;
        if spec.mode.is_job() || !MemberSettings::from_labels(&spec.labels).has_members() {
            continue;
        }

        for task in state.tasks_of_service(service.id).filter(|task| is_on_node(task)) {
            let Some(node) = task.node_id else { continue };
            for name in written(own_claims(state, task.spec, task.slot)) {
                writers.insert((name, node), &**service);
            }
        }
    }
    writers
}

fn assign_member(state: &State, data: &mut CoveredData, service: &Service, standing: CopyStanding) {
    data.member = Some(MemberBackup { service: service.id, standing, other_replicas: Vec::new() });

    if needs_brief_freeze(state, service, standing, data) {
        data.freeze_limit = data.freeze_limit.min(LEADER_FREEZE_LIMIT);
    }
}

fn judge_standing(volume: MemberVolume<'_>, location: &DataLocation) -> CopyStanding {
    if !volume.is_replicated() {
        return CopyStanding::Peer;
    }
    if volume.live_tasks().next().is_none() {
        return CopyStanding::Stopped;
    }
    let Some(primary) = find_primary(volume.state, volume.service) else {
        return CopyStanding::Unconfirmed;
    };

    let slots = &location.slots[&volume.service.current.spec.name];
    let writers = Vec::from_iter(volume.live_tasks().filter(|task| {
        task.node_id == Some(location.node) && (task.slot == 0 || slots.contains(&task.slot))
    }));
    if writers.iter().any(|task| task.id == primary.id) {
        return CopyStanding::Primary;
    }

    // A task whose claim has lost, or that does not respond to the probe, may follow no primary.
    let followers =
        writers.iter().filter(|task| task.status.claimed_role == Some(MemberRole::Replica));
    let replicas = followers.filter_map(|task| {
        Some(CopyStanding::Replica { available_since: task.available_since()?, task: task.id })
    });
    replicas.min().unwrap_or(CopyStanding::Unconfirmed)
}

fn needs_brief_freeze(
    state: &State,
    service: &Service,
    standing: CopyStanding,
    data: &CoveredData,
) -> bool {
    let stored = &service.current;
    let tasks = state.tasks_of_service(service.id);

    // A single member has no rival, and a deployer must not fail the backup of another stack.
    let has_siblings = tasks.filter(|task| is_live(task) && !task.is_canary()).count() > 1;
    let may_shorten =
        data.pause.stacks.len() == 1 || SpecAuthor::of(state, stored) == SpecAuthor::Admin;
    if !has_siblings || !may_shorten || data.dump.is_some() {
        return false;
    }

    match standing {
        // The label of such a service is meant for its replicas.
        CopyStanding::Primary => true,
        CopyStanding::Peer => freeze_label(&stored.spec.labels).is_none(),
        CopyStanding::Replica { .. } | CopyStanding::Stopped | CopyStanding::Unconfirmed => false,
    }
}

/// `copies` is not empty. Without a primary the source stays at the last copy that was current.
fn choose_replica(state: &State, mut copies: Vec<(CopyStanding, CoveredData)>) -> CoveredData {
    copies.sort_by_cached_key(|(standing, CoveredData { location, .. })| {
        let mut sources = state.backups().sources_of(&location.name);
        let has_source = sources.any(|(source, at)| !source.is_retired && at.node == location.node);
        (*standing, !has_source, location.node)
    });

    let (_, mut chosen) = copies.remove(0);
    if let Some(member) = &mut chosen.member {
        let others = copies.into_iter().map(|(_, data)| (data.location.name, data.location.node));
        member.other_replicas = others.collect();
    }
    chosen
}

/// The volume of a sidecar is in the same freeze as that of its member.
fn share_freeze_limits(covered: &mut [CoveredData]) {
    let mut limits = BTreeMap::<usize, Duration>::new();
    for data in covered.iter() {
        let limit = limits.entry(data.group).or_insert(data.freeze_limit);
        *limit = data.freeze_limit.min(*limit);
    }

    for data in covered {
        data.freeze_limit = limits[&data.group];
    }
}

//! Tells each node which copies the cluster needs, stores what the node finds, and lists the copies
//! that need the operator.
//!
//! For example, n1 reports that `data` is gone. While `db` needs it, the record keeps the loss, and
//! the next task waits. After `stack rm`, the same report deletes the copy unless it is sticky.

use super::{
    departures::explain_departure,
    mount_plan::{DataPlacement, MountPlan},
    mounts::{accepts_loss, own_data, owner_of, slot_data},
    records::VolumeRecords,
    replaced_copies::record_unknown_move,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_specs::predicates::awaits_container_start;
use swarm_state::{Change, CopyState, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    NodeId, Timestamp,
    claims::{ClaimedCopy, CopyCondition, CopyReport, CopyRole, is_bind_path},
    volumes::VolumeWriters,
};

/// Bounds a time that a node reports, because the numbers of later moves exceed it.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Returns the copies of all nodes. The result depends on the volumes, their moves, the services,
/// the host names of the nodes and the settings of the cluster.
#[must_use]
pub fn claimed_copies(state: &State) -> BTreeMap<NodeId, Vec<ClaimedCopy>> {
    let records = VolumeRecords::new(state);
    let latest_nodes = latest_node_by_hostname(state);
    let mut by_node = BTreeMap::<_, Vec<_>>::new();

    for volume in state.volumes().iter() {
        let has_user = find_user(&records, volume).is_some();
        let awaits_first_user =
            volume.is_pinned && volume.copies.values().all(|copy| copy.slots.is_empty());
        let is_protected = has_user || awaits_first_user || volume.move_id.is_some();

        let mut add = |node, role, recorded_at, condition| {
            let copy = volume.copies.get(&node);
            let is_newer = copy.is_some_and(VolumeCopy::is_newer);
            let is_protected = (is_protected || is_newer) && condition != CopyCondition::Exempt;
            let is_exclusive = role == CopyRole::Current
                && condition != CopyCondition::Exempt
                && copy.is_some_and(|copy| has_exclusive_claim(&records, &volume.name, copy));
            let is_blank = match copy {
                Some(copy) if role != CopyRole::Expected && may_be_blank(volume, copy) => {
                    Some(copy.is_blank)
                }
                _ => None,
            };

            by_node.entry(node).or_default().push(ClaimedCopy {
                name: volume.name.clone(),
                recorded_at,
                role,
                condition,
                is_protected,
                is_exclusive,
                is_blank,
                is_special_file: copy.is_some_and(|copy| copy.is_special_file),
            });
        };

        let targets =
            BTreeSet::from_iter(records.move_parts(volume).into_iter().map(|part| part.target));
        for &node in &targets {
            add(node, CopyRole::Expected, Timestamp::default(), CopyCondition::Unchecked);
        }

        for (node, copy) in volume.copies.iter().filter(|(node, _)| !targets.contains(*node)) {
            let role = match copy.state {
                CopyState::Planned => CopyRole::Expected,
                CopyState::Kept => CopyRole::Outdated,
                CopyState::InUse if has_user || is_sticky_record(state, volume) => {
                    CopyRole::Current
                }
                CopyState::InUse => CopyRole::Released,
            };
            add(*node, role, copy.recorded_at, copy.condition);
        }

        // A host that joins again, or restores the swarm, is a new node with the former files. They
        // may be the only current ones, and have no record until the operator adopts them.
        let rejoined_nodes: BTreeSet<NodeId> = volume
            .copies
            .values()
            .filter(|copy| copy.state == CopyState::InUse)
            .filter_map(|copy| latest_nodes.get(copy.hostname.as_str()).copied())
            .filter(|node| !volume.copies.contains_key(node) && !targets.contains(node))
            .collect();
        for node in rejoined_nodes {
            add(node, CopyRole::Expected, Timestamp::default(), CopyCondition::Unchecked);
        }
    }

    by_node
}

/// A move or a restore may replace the files, and the node does not watch a kept copy.
fn may_be_blank(volume: &Volume, copy: &VolumeCopy) -> bool {
    copy.state == CopyState::InUse && volume.move_id.is_none()
}

/// A service that accepts any copy also accepts any writer.
fn has_exclusive_claim(records: &VolumeRecords<'_>, name: &str, copy: &VolumeCopy) -> bool {
    for (service, slots) in &copy.slots {
        let Some(service) = records.state.service_named(service) else { continue };
        let is_exclusive = |plan: MountPlan<'_>| {
            plan.name == name
                && plan.placement != DataPlacement::AnyCopy
                && plan.writers == VolumeWriters::One
                && plan.claim.is_exclusive(&service.current.spec)
        };

        let mut plans = slots
            .iter()
            .flat_map(|&slot| records.plan_mounts(service, service.current.template, slot));
        if plans.any(is_exclusive) {
            return true;
        }
    }

    false
}

/// Returns the node that has joined last under each host name.
fn latest_node_by_hostname(state: &State) -> BTreeMap<&str, NodeId> {
    let mut nodes = Vec::from_iter(state.nodes());
    nodes.sort_by_key(|node| node.api.created_at);

    let mut latest = BTreeMap::new();
    for node in nodes {
        latest.insert(node.api.description.hostname.as_str(), node.id());
    }
    latest
}

/// Returns a service that needs the data, even if it has no task.
fn find_user<'a>(records: &VolumeRecords<'a>, volume: &Volume) -> Option<&'a Service> {
    let state = records.state;
    let needs = |(service, slot): (&String, u64)| {
        let service = state.service_named(service)?;
        let spec = &service.current.spec;
        let claims = service
            .active_specs()
            .any(|stored| slot_data(state, stored.template, slot).contains(&volume.name));
        let is_needed =
            claims && (!accepts_loss(spec) || records.is_sticky_data(&volume.name, spec));
        is_needed.then_some(&**service)
    };

    let listed = volume.copies.values().flat_map(|copy| &copy.slots);
    let user = listed
        .map(|(service, slots)| (service, slots.first().copied().unwrap_or(1)))
        .find_map(needs);
    user.or_else(|| {
        records.users.of(&volume.name).iter().find_map(|user| needs((&user.spec.name, user.slot)))
    })
}

/// Such a record also keeps a loss after its services are removed.
fn is_sticky_record(state: &State, volume: &Volume) -> bool {
    let is_default =
        state.cluster().is_some_and(|cluster| cluster.api.spec.sticky_volumes == Some(true));
    volume.is_pinned || volume.move_id.is_some() || volume.sticky_service.is_some() || is_default
}

/// Whether a node has seen data in the copy.
fn has_had_data(copy: &VolumeCopy) -> bool {
    matches!(
        copy.condition,
        CopyCondition::Present | CopyCondition::Lost | CopyCondition::Superseded(_)
    )
}

/// Stores the reports of a node about its own copies. A lost copy that no service misses loses its
/// record.
#[must_use]
pub fn record_conditions(
    state: &State,
    node: NodeId,
    reports: &[CopyReport],
    now: Timestamp,
) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);

    for CopyReport { name, recorded_at, condition, is_blank, is_special_file } in reports {
        let Some(volume) = state.volumes().named(name) else { continue };
        let Some(copy) = volume.copies.get(&node) else { continue };

        // The record may have changed since the node was told about it.
        if copy.state != CopyState::InUse || copy.recorded_at != *recorded_at {
            continue;
        }
        if let CopyCondition::Superseded(at) = condition
            && at.since(now) > CLOCK_ERROR_MAX
        {
            continue;
        }

        if matches!(condition, CopyCondition::Superseded(_)) {
            record_unknown_move(records.edit(name), node);
        }

        let is_forgotten = *condition == CopyCondition::Lost
            && judge_loss(&records, volume, copy) == LossVerdict::Forget;
        let is_usable = matches!(condition, CopyCondition::Present | CopyCondition::Empty);
        let is_blank = *is_blank && is_usable && may_be_blank(volume, copy);

        let copies = &mut records.edit(name).copies;
        if is_forgotten {
            copies.remove(&node);
        } else {
            copies.entry(node).and_modify(|copy| {
                copy.condition = *condition;
                copy.is_blank = is_blank;
                copy.is_special_file = *is_special_file;
            });
        }
    }

    records.changes()
}

/// Counts the blank copies of these nodes as copies with files, until the nodes report them again.
///
/// For example, n1 opens a new session. Its task may have written during the gap, and its agent or
/// its manager may now be one that cannot report the first file.
#[must_use]
pub fn withdraw_blank_reports(state: &State, nodes: &BTreeSet<NodeId>) -> Vec<Change> {
    if nodes.is_empty() {
        return Vec::new();
    }

    let mut records = VolumeRecords::new(state);
    for volume in state.volumes().iter() {
        for (node, copy) in &volume.copies {
            if copy.is_blank && nodes.contains(node) {
                let copies = &mut records.edit(&volume.name).copies;
                copies.entry(*node).and_modify(|copy| copy.is_blank = false);
            }
        }
    }

    records.changes()
}

/// What becomes of the record of a copy that its node no longer has.
#[derive(PartialEq)]
enum LossVerdict {
    /// The copy stays as a lost one, and holds its tasks.
    Remember,
    /// The next task starts on a new volume.
    Forget,
}

fn judge_loss(records: &VolumeRecords<'_>, volume: &Volume, copy: &VolumeCopy) -> LossVerdict {
    // A move or a restore holds the record until it ends.
    if volume.move_id.is_some() {
        return LossVerdict::Remember;
    }

    // The slots use other copies, or the files were never on this node.
    let is_spare = copy.slots.is_empty()
        && copy.left_by.is_none()
        && volume.homes().any(|(_, other)| !other.slots.is_empty());
    let is_set_aside = copy.replacement.is_some() && copy.slots.is_empty();
    if is_spare || is_set_aside || copy.condition == CopyCondition::Exempt {
        return LossVerdict::Forget;
    }

    // Sticky data is missed even after `stack rm`.
    if is_sticky_record(records.state, volume) {
        return LossVerdict::Remember;
    }

    // Other data is missed while a service needs it, also one that is scaled to 0.
    let is_missed = has_had_data(copy) && find_user(records, volume).is_some();
    if is_missed { LossVerdict::Remember } else { LossVerdict::Forget }
}

/// Lets a later service start on a new volume after `stack rm` and `volume rm`, as in Docker,
/// unless the data is sticky.
#[must_use]
pub fn release_unused_copies(state: &State) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);

    for volume in state.volumes().iter() {
        let had_data = volume.copies.values().any(has_had_data);
        let has_blank_copy = volume.copies.values().any(|copy| copy.is_blank);
        let is_released = (had_data || has_blank_copy)
            && !is_sticky_record(state, volume)
            && find_user(&records, volume).is_none();
        if !is_released {
            continue;
        }

        let copies = &mut records.edit(&volume.name).copies;
        copies.retain(|_, copy| copy.condition != CopyCondition::Lost);
        for copy in copies.values_mut() {
            copy.is_blank = false;
            if had_data {
                copy.condition = CopyCondition::default();
            }
        }
    }

    records.changes()
}

/// Returns the volumes that must already exist on the task's node, each with the time of its
/// record.
#[must_use]
pub fn existing_volumes(state: &State, task: &Task) -> BTreeMap<String, Timestamp> {
    if !awaits_container_start(task) || state.volumes().iter().len() == 0 {
        return BTreeMap::new();
    }

    let records = VolumeRecords::new(state);
    let mut existing = BTreeMap::new();
    for name in own_data(state, task.spec, task.slot).filter(|name| !is_bind_path(name)) {
        if let Some(copy) = find_required_copy(&records, task, &name) {
            existing.insert(name, copy.recorded_at);
        }
    }

    existing
}

/// Returns the copy on the task's node, if an empty volume must not take its place.
fn find_required_copy<'a>(
    records: &VolumeRecords<'a>,
    task: &Task,
    name: &str,
) -> Option<&'a VolumeCopy> {
    let state = records.state;
    let mut homes = state.volumes().named(name)?.homes();
    let (_, copy) =
        homes.find(|(node, copy)| Some(*node) == task.node_id && copy.state == CopyState::InUse)?;
    let owner = &owner_of(state, task.service_id?)?.current.spec;

    let would_miss_data = has_had_data(copy) && !accepts_loss(owner);
    let must_exist = would_miss_data || records.is_sticky_data(name, owner);
    must_exist.then_some(copy)
}

/// A copy that is lost, superseded or left behind.
pub struct UnsettledCopy<'a> {
    pub name: &'a str,
    pub node: NodeId,
    pub copy: &'a VolumeCopy,
    /// A service that needs the data.
    pub service: &'a Service,
    pub cause: String,
    pub advice: String,
}

#[must_use]
pub fn unsettled_copies(state: &State) -> Vec<UnsettledCopy<'_>> {
    let records = VolumeRecords::new(state);
    let copies = state
        .volumes()
        .iter()
        .flat_map(|volume| volume.homes().map(move |(node, copy)| (volume, node, copy)));

    let unsettled = copies.filter_map(|(volume, node, copy)| {
        // A slot that leaves an empty copy loses nothing.
        let left = if copy.has_no_files() { None } else { copy.left_by.as_ref() };
        let (cause, advice) = match copy.condition.explain(&volume.name, &copy.hostname) {
            Some(damage) => damage,
            None => explain_departure(&records, volume, node, left?),
        };

        let user = find_user(&records, volume)?;
        let service = left
            .and_then(|left| state.service_named(&left.service))
            .map_or(user, |service| service);
        Some(UnsettledCopy { name: &volume.name, node, copy, service, cause, advice })
    });
    unsettled.collect()
}

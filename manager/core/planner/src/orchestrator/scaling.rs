//! Scales a replicated service: a fixed number of slots with one task each.

use super::{
    replacement::{predecessor::stopping_predecessor, settings::UpdateSettings},
    service_pass::ServicePass,
    update::canary,
};
use crate::{
    plan::Progress,
    slots::{Occupancy, Slot, SlotKey},
};
use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::mounts::{accepts_loss, group_claims};
use swarm_specs::{
    predicates::{is_created_by_update, is_desired, is_live, is_unplaced},
    service_status::replicas,
};
use swarm_state::{Service, Task};
use swarm_types::{NodeId, Timestamp, UpdateState, claims::DataClaim, deploy::COMPOSE_LABEL};

/// Adds or removes slots to reach the desired replica count.
pub(crate) fn scale(pass: &mut ServicePass<'_, '_>, reconciled: &BTreeSet<SlotKey>) -> Progress {
    let desired = replicas(&pass.service());
    let taken = taken_count(pass);
    let missing_canaries = canary::missing_count(pass);
    let before: Vec<SlotKey> =
        reconciled.iter().copied().filter(|key| !pass.is_taken(*key)).collect();

    let progress = match taken.cmp(&desired) {
        Ordering::Less => add_slots(pass, desired - taken, false),
        Ordering::Equal => Progress::Complete,
        Ordering::Greater => remove_slots(pass, desired),
    };
    // The replicas take the lower numbers.
    let progress = if progress == Progress::Complete && missing_canaries > 0 {
        add_slots(pass, missing_canaries, true)
    } else {
        progress
    };

    for key in before {
        if Occupancy::of(&pass.tasks(key)) != Occupancy::Free || canary::keeps_history(pass, key) {
            continue;
        }
        if progress == Progress::Complete {
            // A slot that the service no longer needs keeps no history.
            pass.remove_all(key);
        } else {
            // The next pass may reuse this slot.
            pass.planning.dirty_set.mark_slot(pass.id, key);
        }
    }
    progress
}

fn taken_count(pass: &ServicePass<'_, '_>) -> u64 {
    let view = pass.view;
    let mut taken = view.map_or(0, |v| v.taken_count());
    for key in pass.planning.edited_slots(pass.id) {
        taken = taken + usize::from(pass.is_taken(key))
            - usize::from(view.is_some_and(|v| v.is_taken(key)));
    }

    (taken - pass.canary_slots().len()) as u64
}

/// New slots take the lowest free numbers.
fn add_slots(pass: &mut ServicePass<'_, '_>, mut missing: u64, is_canary: bool) -> Progress {
    let view = pass.view;
    let edited_slots: BTreeSet<SlotKey> = pass.planning.edited_slots(pass.id).collect();

    // This pass may have freed a slot below the first free one in the state.
    let first = edited_slots
        .iter()
        .find_map(|key| if let SlotKey::Number(number) = key { Some(*number) } else { None });
    let first = view.map_or(1, |v| v.first_free()).min(first.unwrap_or(u64::MAX));

    let mut stored = view.into_iter().flat_map(|v| v.slots_from(first)).peekable();
    for number in first.. {
        if missing == 0 {
            break;
        }

        let key = SlotKey::Number(number);
        while stored.next_if(|(stored, _)| *stored < key).is_some() {}
        let slot = stored.peek().filter(|(stored, _)| *stored == key).map(|(_, slot)| *slot);
        let is_edited = edited_slots.contains(&key);
        let is_taken =
            if is_edited { pass.is_taken(key) } else { slot.is_some_and(Slot::is_taken) };
        if is_taken {
            continue;
        }
        if pass.is_full() {
            return Progress::SlotsOnly;
        }

        let predecessor =
            if is_edited || slot.is_some() { stopping_predecessor(pass, key) } else { None };
        pass.create(key, |task| {
            task.wait_for(predecessor);
            if is_canary {
                task.become_canary();
            } else {
                task.become_replica();
            }
        });
        missing -= 1;
    }

    Progress::Complete
}

fn remove_slots(pass: &mut ServicePass<'_, '_>, desired: u64) -> Progress {
    let unproven = find_unproven_slots(pass);
    // Without the slots that it observes, the update takes its next batch at once. That would be
    // all the remaining replicas, before any failure can pause it.
    let parallelism = UpdateSettings::of(&pass.service()).parallelism;
    let remains_one_batch = (1..=parallelism as u64).contains(&desired);

    for key in find_surplus_slots(pass, desired) {
        if pass.is_full() {
            return Progress::SlotsOnly;
        }

        match unproven.get(&key) {
            // The next report of the task starts another pass.
            Some(Unproven::Starting) if remains_one_batch => {}
            Some(Unproven::InUpdateDelay { until }) if remains_one_batch => {
                pass.planning.dirty_set.mark_at(*until, pass.id, None);
            }
            _ => pass.remove_surplus_slot(key),
        }
    }

    Progress::Complete
}

/// Returns first the slots that have several tasks or no node, then slots on the nodes with the
/// most replicas. Among equals, slots without a running task and slots with high numbers go first.
/// While an update has unproven slots, the other slots that serve go last.
pub(super) fn find_surplus_slots(pass: &ServicePass<'_, '_>, desired: u64) -> Vec<SlotKey> {
    let mut slots: Vec<(bool, SlotKey, Option<NodeId>)> = Vec::new();
    for key in
        pass.all_slots().into_iter().filter(|key| pass.is_taken(*key) && !pass.is_canary(*key))
    {
        let tasks = pass.tasks(key);
        let runs = tasks.iter().any(|t| is_desired(t) && t.is_running());
        slots.push((!runs, key, only_node(&tasks)));
    }
    slots.sort();

    let mut copies: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut ranked: Vec<(u64, SlotKey)> = Vec::new();
    for (_, key, node) in slots {
        let rank = node.map_or(u64::MAX, |node| {
            let copies = copies.entry(node).or_default();
            *copies += 1;
            *copies
        });
        ranked.push((rank, key));
    }
    ranked.sort_by_key(|(rank, _)| *rank); // The sort is stable, so the order above breaks ties.

    // Removes from the end, so that the next pass finds the same order if this one becomes full.
    let mut surplus = Vec::from_iter(ranked.into_iter().rev().map(|(_, key)| key));
    let unproven = find_unproven_slots(pass);
    if !unproven.is_empty() {
        surplus.sort_by_cached_key(|key| {
            !unproven.contains_key(key) && pass.tasks(*key).iter().any(|task| task.is_available())
        });
    }
    pass.sort_by_stop_order(&mut surplus, |key| *key);

    let service = pass.service();
    let has_home = !accepts_loss(&service.current.spec)
        && group_claims(pass.planning.state, &service).any(DataClaim::has_home);
    // Compose numbers its containers without a gap, and `PROJECT-db-1` must resolve.
    let is_of_compose = service.current.spec.labels.contains_key(COMPOSE_LABEL);
    let records = &pass.planning.volumes;
    let has_image_volumes = records.image_homes(&service).is_some();
    if has_home || is_of_compose || has_image_volumes || records.has_sticky_data(&service) {
        // A service that is created again has the slots from 1, and must find the data that was in
        // use last.
        surplus.sort_by_key(|key| Reverse(*key));
    }

    let kept = usize::try_from(desired).unwrap_or(usize::MAX);
    surplus.truncate(surplus.len().saturating_sub(kept));
    // The primary is the last to go, also if its number has chosen it.
    pass.sort_by_stop_order(&mut surplus, |key| *key);
    surplus
}

/// Why a slot with the spec of an unfinished update is worth less than a slot with the old spec.
enum Unproven {
    /// The new task has a node, and has not served yet.
    Starting,
    /// The new task runs, and the update waits before it replaces the next slot.
    InUpdateDelay { until: Timestamp },
    /// The update is paused. The new task may run between two crashes, or be the next to fail.
    Paused,
}

/// Returns no slot if no old task serves any more, or if the stop order of members decides.
fn find_unproven_slots(pass: &ServicePass<'_, '_>) -> BTreeMap<SlotKey, Unproven> {
    let service = pass.service();
    let is_paused = match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Updating) => false,
        Some(UpdateState::Paused) => true,
        _ => return BTreeMap::new(),
    };
    if service.canary.is_some() || pass.member_group().is_some() {
        return BTreeMap::new();
    }

    let mut unproven = BTreeMap::new();
    let mut has_serving_old_task = false;
    for key in pass.all_slots() {
        let tasks = pass.tasks(key);
        let serves_old_spec =
            tasks.iter().any(|task| is_live(task) && task.is_available() && pass.is_outdated(task));
        has_serving_old_task |= serves_old_spec;

        let reason = match (is_paused, serves_old_spec) {
            (true, true) => None,
            (true, false) => Some(Unproven::Paused),
            (false, _) => tasks.iter().find_map(|task| find_awaited_proof(pass, &service, task)),
        };
        unproven.extend(reason.map(|reason| (key, reason)));
    }

    if has_serving_old_task { unproven } else { BTreeMap::new() }
}

/// Returns what a running update awaits of the task.
fn find_awaited_proof(
    pass: &ServicePass<'_, '_>,
    service: &Service,
    task: &Task,
) -> Option<Unproven> {
    if !is_live(task) || pass.is_outdated(task) || !is_created_by_update(task, service) {
        return None;
    }

    let Some(since) = task.first_available_at() else {
        // Such a task may never serve, so a wait for it would have no end.
        let has_failed =
            !task.failures.is_empty() || task.has_crashed() || task.status.is_failing_check();
        return if has_failed || is_unplaced(task) { None } else { Some(Unproven::Starting) };
    };

    let until = since.after(UpdateSettings::of(service).delay);
    if pass.planning.now < until { Some(Unproven::InUpdateDelay { until }) } else { None }
}

/// Returns the node of the slot's only desired task, or of its newest task if none is desired.
fn only_node(tasks: &[Arc<Task>]) -> Option<NodeId> {
    let mut desired = tasks.iter().filter(|t| is_desired(t));
    match (desired.next(), desired.next()) {
        (Some(only), None) => only.node_id,
        (None, _) => tasks.last()?.node_id,
        (Some(_), Some(_)) => None,
    }
}

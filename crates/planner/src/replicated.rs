//! Reconciles and scales replicated services: a fixed number of slots with one task each.

use crate::{
    leaving,
    orchestrate::{Seen, Work},
    restart::{keep_without_heir, open_gates, restart, start_behind, waits_until},
    service_status::replicas,
    slots::{Occupancy, Slot, SlotKey, is_wanted},
};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{Node, Task};
use swarm_types::{Availability, NodeId, NodeState, TaskState};

/// Replaces the slot's tasks that ended or must leave their node, and starts the tasks that are ready.
pub(crate) fn tend(work: &mut Work<'_, '_>, key: SlotKey) {
    for task in work.tasks(key).iter() {
        if !is_wanted(task) {
            work.settle(key, task);
        } else if task.status.state.is_terminal() {
            match waits_until(work, key, task) {
                Some(at) => work.look_again(at, key),
                None => restart(work, key, task),
            }
        } else if task.node_id.is_some() {
            match work.pass.node(task.node_id) {
                Some(node) if leaving::is_drained(node) => leaving::leave(work, key, task),
                Some(node) if may_run_tasks(Some(node)) && leaving::is_leaving(task) => leaving::stay(work, key, task),
                Some(node) if may_run_tasks(Some(node)) => {}
                _ => restart(work, key, task),
            }
        }
    }
    keep_without_heir(work, key);
    open_gates(work, key);
}

/// Whether the node exists and is neither down nor drained.
pub(crate) fn may_run_tasks(node: Option<&Node>) -> bool {
    node.is_some_and(|n| n.api.status.state != NodeState::Down && n.api.spec.availability != Availability::Drain)
}

/// Adds or removes slots to reach the desired replica count.
pub(crate) fn scale(work: &mut Work<'_, '_>, seen_keys: &BTreeSet<SlotKey>) -> Seen {
    let wanted = replicas(&work.service());
    let taken = taken_count(work);
    let before: Vec<SlotKey> = seen_keys.iter().copied().filter(|key| !work.is_taken(*key)).collect();
    let seen = match taken.cmp(&wanted) {
        Ordering::Less => add_slots(work, wanted - taken),
        Ordering::Equal => Seen::All,
        Ordering::Greater => remove_slots(work, wanted),
    };
    for key in before {
        if Occupancy::of(&work.tasks(key)) != Occupancy::Free {
            continue;
        }
        if seen == Seen::All {
            // A slot that the service no longer needs keeps no history.
            work.remove_all(key);
        } else {
            // The next pass may reuse this slot.
            work.pass.marks.slot(work.id, key);
        }
    }
    seen
}

fn taken_count(work: &Work<'_, '_>) -> u64 {
    let view = work.view;
    let mut taken = view.map_or(0, |v| v.taken());
    for key in work.pass.touched(work.id) {
        taken = taken + usize::from(work.is_taken(key)) - usize::from(view.is_some_and(|v| v.is_taken(key)));
    }
    taken as u64
}

/// New slots take the lowest free numbers.
fn add_slots(work: &mut Work<'_, '_>, mut missing: u64) -> Seen {
    let view = work.view;
    let touched: BTreeSet<SlotKey> = work.pass.touched(work.id).collect();
    // This pass may have freed a slot below the first free one in the state.
    let first = touched.iter().find_map(|key| if let SlotKey::Number(number) = key { Some(*number) } else { None });
    let first = view.map_or(1, |v| v.first_free()).min(first.unwrap_or(u64::MAX));
    let mut stored = view.into_iter().flat_map(|v| v.slots_from(first)).peekable();
    for number in first.. {
        if missing == 0 {
            break;
        }
        let key = SlotKey::Number(number);
        while stored.next_if(|(stored, _)| *stored < key).is_some() {}
        let slot = stored.peek().filter(|(stored, _)| *stored == key).map(|(_, slot)| *slot);
        let is_touched = touched.contains(&key);
        if if is_touched { work.is_taken(key) } else { slot.is_some_and(Slot::is_taken) } {
            continue;
        }
        if work.is_full() {
            return Seen::Slots;
        }
        let behind = if is_touched || slot.is_some() { start_behind(work, key) } else { None };
        work.create(key, |task| task.start_behind = behind);
        missing -= 1;
    }
    Seen::All
}

/// Removes first the slots that have several tasks or no node, then slots on the nodes with the most replicas. Among equals, slots without
/// a running task and slots with high numbers go first.
fn remove_slots(work: &mut Work<'_, '_>, wanted: u64) -> Seen {
    let view = work.view;
    let keys: BTreeSet<SlotKey> = view.into_iter().flat_map(|v| v.slots()).map(|(key, _)| key).chain(work.pass.touched(work.id)).collect();
    let mut slots: Vec<(bool, SlotKey, Option<NodeId>)> = Vec::new();
    for key in keys.into_iter().filter(|key| work.is_taken(*key)) {
        let tasks = work.tasks(key);
        let runs = tasks.iter().any(|t| is_wanted(t) && t.status.state == TaskState::Running);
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
    let kept = usize::try_from(wanted).unwrap_or(usize::MAX).min(ranked.len());
    // Removes from the end, so that the next pass finds the same order if this one becomes full.
    for (_, key) in ranked.split_off(kept).into_iter().rev() {
        if work.is_full() {
            return Seen::Slots;
        }
        work.remove_all(key);
    }
    Seen::All
}

/// Returns the node of the slot's only desired task, or of its newest task if none is desired.
fn only_node(tasks: &[Arc<Task>]) -> Option<NodeId> {
    let mut wanted = tasks.iter().filter(|t| is_wanted(t));
    match (wanted.next(), wanted.next()) {
        (Some(only), None) => only.node_id,
        (None, _) => tasks.last()?.node_id,
        (Some(_), Some(_)) => None,
    }
}

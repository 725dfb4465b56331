//! Says which addresses of a node that is down may go to others, and keeps those of a slot for its
//! successor.
//!
//! For example, a network is full, and the host of `web.1` dies. The task keeps its address until a
//! successor has a node, and that successor needs an address. So the scheduler places it without
//! one. `orchestrator/replacement/address_handover.rs` completes it in the same batch.

use super::{addresses::allocate_task_addresses, slot_addresses::claim_before_placement};
use crate::{
    accounting::allocations::AddressHandover, planning_pass::PlanningPass, slots::SlotKey,
};
use std::{sync::Arc, time::Duration};
use swarm_specs::predicates::{is_desired, is_node_gone, is_on_node, is_stop_final};
use swarm_state::{Attachment, Key, State, Task};
use swarm_types::{ServiceId, SharedSpec, Timestamp};

/// Nothing replaces a standalone container, so it keeps its addresses through a reboot of its host.
const CONTAINER_RETURN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Whether the task holds addresses only because its agent cannot confirm its stop.
pub(crate) fn is_reclaimable(state: &State, task: &Task) -> bool {
    is_stop_final(task) && is_lost_holder(state, task)
}

/// Returns the holder of an address if it is such a task, or the container of a node that stays
/// down.
pub(crate) fn find_reclaimable(state: &State, holder: Key, now: Timestamp) -> Option<&Arc<Task>> {
    let Key::Task(id) = holder else { return None };
    let is_overdue = container_deadline(state, holder).is_some_and(|deadline| deadline <= now);
    state.task(id).filter(|task| is_overdue || is_reclaimable(state, task))
}

/// Returns when others may take the addresses of a standalone container whose node is down.
pub(crate) fn container_deadline(state: &State, holder: Key) -> Option<Timestamp> {
    let Key::Task(id) = holder else { return None };
    let task = state.task(id)?;
    if task.service_id.is_some() || !is_lost_holder(state, task) {
        return None;
    }

    Some(state.node(task.node_id?)?.state_since.after(CONTAINER_RETURN_TIMEOUT))
}

fn is_lost_holder(state: &State, task: &Task) -> bool {
    !task.attachments.is_empty()
        && is_on_node(task)
        && task.node_id.is_some_and(|node| is_node_gone(state, node))
}

/// Returns the addresses that a task needs before its placement. They omit the networks on which it
/// can fall back on its predecessor, so a slot that waits for its node holds no second address.
pub(crate) fn allocate_before_placement(
    pass: &mut PlanningPass<'_>,
    (service, key): (ServiceId, SlotKey),
    spec: &SharedSpec,
    task: &Task,
) -> Result<Vec<Attachment>, String> {
    // An earlier attachment to a network takes precedence.
    let mut held = claim_before_placement(pass, (service, key), task)?;
    held.extend_from_slice(&task.attachments);

    let Some(predecessor) = find_lost_predecessor(pass, (service, key), task) else {
        return allocate_task_addresses(pass, spec, &held);
    };

    held.extend_from_slice(&predecessor.attachments);
    let attachments = allocate_task_addresses(pass, spec, &held)?;

    let mut own = attachments.clone();
    own.retain(|attachment| {
        attachment.addresses.is_empty() || !predecessor.attachments.contains(attachment)
    });
    let handover = AddressHandover { predecessor: predecessor.id, successor: task.id, attachments };
    pass.allocations.handovers.insert((service, key), handover);
    Ok(own)
}

fn find_lost_predecessor(
    pass: &PlanningPass<'_>,
    (service, key): (ServiceId, SlotKey),
    task: &Task,
) -> Option<Arc<Task>> {
    // Another task of the slot relies on these addresses already.
    if pass.allocations.handovers.contains_key(&(service, key)) {
        return None;
    }

    // A batch has the older task first, so it releases the address before it assigns it.
    let tasks = pass.tasks(service, key);
    let mut older = tasks.iter().filter(|other| other.created_at < task.created_at);
    older.rfind(|other| !is_desired(other) && is_lost_holder(pass.state, other)).cloned()
}

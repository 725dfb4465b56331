//! Passes addresses from one task to another: those of a slot that keeps them, and those of
//! replaced tasks on nodes that are down, if a network has no others.
//!
//! For example, the successor of `web.1` has a node, and its network is full. One batch orphans the
//! old task and gives its address to the successor, so no other pending task can take it between.
//!
//! Invariants:
//! - A service's task that nothing has replaced keeps its addresses.
//! - A taken address is quarantined, so the nodes drop the packets of its former owner.
//! - The addresses of a task never change after the batch that lets it start.

use super::stop_cause::StopCause;
use crate::{
    accounting::{allocations::AddressHandover, quarantine::quarantine_addresses},
    allocator::{
        addresses::{FAMILIES, allocate_addresses},
        lost_holders::{container_deadline, find_reclaimable},
        slot_addresses::{AddressClaim, ClaimState, find_claims, promise_address},
    },
    orchestrator::service_pass::ServicePass,
    planning_pass::PlanningPass,
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::predicates::is_on_node;
use swarm_state::Task;
use swarm_types::{ServiceId, TaskId};

pub(crate) const ADDRESS_TAKEN: &str = "node is down, and the network needs the address";

/// Runs after the scheduler. `waiting` are the services with unplaced tasks. Returns the
/// standalone containers that must release their addresses.
pub(crate) fn hand_over_addresses(
    planning: &mut PlanningPass<'_>,
    waiting: &BTreeSet<ServiceId>,
) -> BTreeSet<TaskId> {
    // Read these first. A handover also finds full networks, but leaves no task waiting for them.
    let exhausted = Vec::from_iter(planning.allocations.exhausted.keys().copied());

    for ((service, key), handover) in std::mem::take(&mut planning.allocations.handovers) {
        complete_successor(&mut ServicePass::new(planning, service, false), key, handover);
    }
    for (service, key, id) in std::mem::take(&mut planning.allocations.claimants) {
        let mut pass = ServicePass::new(planning, service, false);
        // The scheduler places no task whose claims have an error.
        if let Some(placed) = find_on_node(&pass, key, id)
            && let Ok(claims) = find_claims(pass.planning, (service, key), &placed)
        {
            take_addresses(&mut pass, key, id, &claims);
        }
    }

    let state = planning.state;
    let blocking = std::mem::take(&mut planning.allocations.blocking_holders);
    let on_full_networks = exhausted.into_iter().flat_map(|network| state.addresses_of(network));
    let changes_before = planning.change_count();
    let mut containers = BTreeSet::new();
    let mut deadlines = BTreeSet::new();
    for holder in on_full_networks.map(|(_, holder)| holder).chain(blocking) {
        let Some(task) = find_reclaimable(state, holder, planning.now) else {
            deadlines.extend(container_deadline(state, holder));
            continue;
        };
        let Some(service) = task.service_id else {
            containers.insert(task.id);
            continue;
        };

        let mut pass = ServicePass::new(planning, service, false);
        if pass.is_full() {
            break;
        }
        release_addresses(&mut pass, SlotKey::of(task), task.id);
    }

    let has_released = planning.change_count() > changes_before || !containers.is_empty();
    for service in waiting {
        if has_released {
            // The next pass must find the shortage again if this batch fails.
            planning.dirty_set.mark_service(*service);
        } else if let Some(deadline) = deadlines.first() {
            planning.dirty_set.mark_at(*deadline, *service, None);
        }
    }
    containers
}

/// Starts a task whose other waits are over, once it has the addresses of its slot. This wait has
/// no timeout, because the predecessor may still run.
pub(super) fn start_with_slot_addresses(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let target_state = pass.target_state();
    if !is_on_node(task) {
        // The scheduler secures the addresses.
        return pass.edit(key, task.id, |task| task.start(target_state));
    }

    let Ok(claims) = find_claims(pass.planning, (pass.id, key), task) else {
        return replace_prepared_task(pass, key, task);
    };
    let has_claim = |state: ClaimState| claims.iter().any(|claim| claim.state == state);
    if has_claim(ClaimState::Awaited) {
        return;
    }

    if has_claim(ClaimState::Blocked) {
        return replace_prepared_task(pass, key, task);
    }

    take_addresses(pass, key, task.id, &claims);
    pass.edit(key, task.id, |task| task.start(target_state));
}

/// The new task gets the addresses together with its node, or stays pending and says why.
fn replace_prepared_task(pass: &mut ServicePass<'_, '_>, key: SlotKey, prepared: &Task) {
    let move_deadline = prepared.moving_until(pass.planning.now);
    pass.create(key, |task| {
        task.restarts = prepared.restarts.clone();
        task.failures = prepared.failures.clone();

        if prepared.is_part_of_update() {
            task.join_update();
        }
        if let Some(deadline) = move_deadline {
            task.join_move(deadline);
        }
    });

    pass.remove(key, prepared, StopCause::Superseded);
}

/// Exchanges the provisional addresses of a task for the claimed ones that it can have now.
fn take_addresses(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    id: TaskId,
    claims: &[AddressClaim],
) {
    for claim in claims {
        match claim.state {
            ClaimState::Awaited | ClaimState::Blocked => continue,
            ClaimState::Free => {}
            ClaimState::Reclaimable(predecessor) => {
                pass.stop(key, predecessor, StopCause::Superseded);
                release_addresses(pass, key, predecessor);
            }
        }

        promise_address(pass.planning, id, claim);
        pass.edit(key, id, |task| {
            let attached = task.attachments.iter_mut().filter(|own| own.network == claim.network);
            for address in attached.flat_map(|own| &mut own.addresses) {
                if address.addr().is_ipv4() == claim.address.addr().is_ipv4() {
                    *address = claim.address;
                }
            }
        });
    }
}

/// Prefers free addresses, because the predecessor may still serve until the successor runs.
fn complete_successor(pass: &mut ServicePass<'_, '_>, key: SlotKey, handover: AddressHandover) {
    let AddressHandover { predecessor, successor, mut attachments } = handover;
    let Some(placed) = find_on_node(pass, key, successor) else { return };

    for attachment in &mut attachments {
        if placed.attachments.contains(attachment) {
            continue;
        }

        match allocate_addresses(pass.planning, attachment.network, &FAMILIES) {
            Ok(addresses) => attachment.addresses = addresses,
            // The network is full, so the attachment keeps the addresses of the predecessor.
            Err(_) => {
                pass.stop(key, predecessor, StopCause::Superseded);
                release_addresses(pass, key, predecessor);
            }
        }
    }

    pass.edit(key, successor, |task| task.attachments = attachments.into());
}

fn release_addresses(pass: &mut ServicePass<'_, '_>, key: SlotKey, id: TaskId) {
    let Some(task) = find_on_node(pass, key, id) else { return };
    pass.orphan(key, &task, ADDRESS_TAKEN);

    let planning = &mut *pass.planning;
    quarantine_addresses(
        &mut planning.allocations.quarantined,
        planning.state,
        &task,
        planning.now,
    );
}

fn find_on_node(pass: &ServicePass<'_, '_>, key: SlotKey, id: TaskId) -> Option<Arc<Task>> {
    pass.tasks(key).iter().find(|task| task.id == id && is_on_node(task)).cloned()
}

//! Decides when a task gets the address of its slot: the *fixed* one from the label
//! `swarm.address`, or else the one that `reservations.rs` has recorded for a sticky slot.
//!
//! For example, an update replaces `db.1`, which has 10.0.1.7. The successor pulls its image under
//! a *provisional* address, which no process uses. The batch that starts it gives it 10.0.1.7.
//!
//! | The address is held by | A sticky slot | A fixed address |
//! |---|---|---|
//! | a task of the slot that stops | waits | waits |
//! | a task of the slot that stays, as with start-first | gets another | waits |
//! | a task of the slot on a node that is down | gets another | takes it |
//! | a task of the slot at the former site of a restored cluster | takes it | takes it |
//! | anything else | gets another | stays pending |
//!
//! `orchestrator/replacement/address_handover.rs` writes the addresses into a task that has a node.

use super::{
    addresses::{families_of, is_host_address, networks_of, with_prefix},
    endpoints::replace_vip,
    reservations::{
        addresses_of, cached_fixed_addresses, has_sticky_slots, is_at_former_site,
        may_choose_address, recorded_slots, service_slot,
    },
};
use crate::{planning_pass::PlanningPass, slots::SlotKey};
use ipnet::IpNet;
use std::{net::IpAddr, sync::Arc};
use swarm_specs::predicates::{is_desired, is_end_unconfirmed, is_node_gone, is_on_node};
use swarm_state::{Attachment, Key, Network, State, Task};
use swarm_types::{
    ADDRESS_LABEL, Labels, NetworkId, ServiceId, TaskId, TaskState, access::stack_of,
    fixed_addresses,
};

/// An address of its slot that a task lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AddressClaim {
    pub(crate) network: NetworkId,
    pub(crate) address: IpNet,
    pub(crate) state: ClaimState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimState {
    Free,
    /// This predecessor is on a lost node, and becomes an orphan.
    Reclaimable(TaskId),
    /// Another task of the slot must end first.
    Awaited,
    /// The address is fixed, and is in use outside the slot.
    Blocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressOrigin {
    Label,
    Record,
}

/// Returns the claims of a task that has not started. Omits the addresses that a sticky slot gives
/// up. Fails with the error for the task if its label does not fit its networks.
pub(crate) fn find_claims(
    pass: &mut PlanningPass<'_>,
    (service, key): (ServiceId, SlotKey),
    task: &Task,
) -> Result<Vec<AddressClaim>, String> {
    let state = pass.state;
    let (Some(stored), Some(spec), Some(slot)) =
        (state.service(service), state.spec(task.spec), service_slot(service, key))
    else {
        return Ok(Vec::new());
    };

    // A canary runs beside the replica that has the address.
    let is_sticky = has_sticky_slots(state, stored);
    let has_label = spec.service_labels.contains_key(ADDRESS_LABEL);
    if task.is_canary() || !(is_sticky || has_label) {
        return Ok(Vec::new());
    }

    let ids = networks_of(state, spec)?;
    let networks = Vec::from_iter(ids.into_iter().filter_map(|id| state.network(id)));
    let fixed = locate_fixed_addresses(state, &spec.service_labels, &networks)?;
    let mut wanted = Vec::from_iter(fixed.iter().map(|own| (*own, AddressOrigin::Label)));

    if is_sticky {
        for network in networks {
            let of_labels = cached_fixed_addresses(pass, network);
            let recorded = recorded_slots(pass, network).iter();
            for (&address, _) in recorded.filter(|(_, owner)| **owner == slot) {
                let must_yield = has_family(&fixed, network.id, address)
                    || of_labels.contains(&address)
                    || is_host_address(state, network, address);
                if !must_yield && let Some(address) = with_prefix(network, address) {
                    wanted.push(((network.id, address), AddressOrigin::Record));
                }
            }
        }
    }

    let tasks = pass.tasks(service, key);
    let mut claims = Vec::new();
    for ((network, address), origin) in wanted {
        let located = (network, address.addr());
        if addresses_of(task).all(|own| own != located)
            && let Some(state) = judge_claim(pass, &tasks, task, located, origin)
        {
            claims.push(AddressClaim { network, address, state });
        }
    }
    Ok(claims)
}

fn locate_fixed_addresses(
    state: &State,
    labels: &Labels,
    networks: &[&Arc<Network>],
) -> Result<Vec<(NetworkId, IpNet)>, String> {
    let mut located = Vec::new();
    for address in fixed_addresses(labels) {
        let found =
            networks.iter().find_map(|network| Some((*network, with_prefix(network, address)?)));
        let Some((network, prefixed)) = found else {
            // A Compose file may mean its macvlan network, where the engine chooses the address.
            if networks.iter().any(|network| network.spec.is_node_local()) {
                continue;
            }
            return Err(format!("no network of the service offers the address {address}"));
        };

        let name = &network.spec.name;
        if !may_choose_address(state, labels, network) {
            return Err(format!("network {name}: the service may not choose its address"));
        }
        if has_family(&located, network.id, address) {
            return Err(format!("network {name}: {ADDRESS_LABEL} has two addresses of one family"));
        }
        located.push((network.id, prefixed));
    }

    Ok(located)
}

fn has_family(located: &[(NetworkId, IpNet)], network: NetworkId, address: IpAddr) -> bool {
    located.iter().any(|(id, own)| *id == network && own.addr().is_ipv4() == address.is_ipv4())
}

/// Returns `None` if the task does without the address. `of_slot` has the decisions of the pass.
fn judge_claim(
    pass: &PlanningPass<'_>,
    of_slot: &[Arc<Task>],
    task: &Task,
    located: (NetworkId, IpAddr),
    origin: AddressOrigin,
) -> Option<ClaimState> {
    let state = pass.state;
    let if_fixed = |outcome: ClaimState| (origin == AddressOrigin::Label).then_some(outcome);

    // One pass may start a prepared task with the address, and then replace it as outdated.
    let recipient = pass.allocations.promised.get(&located);
    if of_slot.iter().any(|draft| Some(&draft.id) == recipient && !is_desired(draft)) {
        return Some(ClaimState::Awaited);
    }

    let is_given_away =
        pass.allocations.addresses.contains(&located) && recipient != Some(&task.id);
    if is_given_away {
        return if_fixed(ClaimState::Blocked);
    }

    let holder = match state.address_holder(located.0, located.1) {
        None => return Some(ClaimState::Free),
        Some(Key::Task(id)) => state.task(id),
        Some(_) => None,
    };
    let is_of_slot = |other: &Task| {
        other.service_id == task.service_id && SlotKey::of(other) == SlotKey::of(task)
    };
    let Some(holder) = holder.filter(|holder| is_of_slot(holder)) else {
        return if_fixed(ClaimState::Blocked);
    };

    let draft = of_slot.iter().find(|draft| draft.id == holder.id);
    if draft.is_some_and(|draft| is_desired(draft) && !is_end_unconfirmed(draft)) {
        return if_fixed(ClaimState::Awaited);
    }

    // A batch has the older task first, so only that one can release the address in time.
    if task.created_at < holder.created_at {
        return Some(ClaimState::Awaited);
    }
    // This pass has dropped a task that never had a container.
    if !is_on_node(holder) && draft.is_none_or(|draft| draft.status.state.is_terminal()) {
        return Some(ClaimState::Free);
    }

    if holder.node_id.is_none_or(|node| !is_node_gone(state, node)) {
        Some(ClaimState::Awaited)
    } else if is_at_former_site(state, holder) {
        Some(ClaimState::Reclaimable(holder.id))
    } else {
        if_fixed(ClaimState::Reclaimable(holder.id))
    }
}

/// Whether the task would lack its fixed address even after its predecessor has stopped.
pub(crate) fn is_blocked(
    pass: &mut PlanningPass<'_>,
    slot: (ServiceId, SlotKey),
    task: &Task,
) -> bool {
    match find_claims(pass, slot, task) {
        Ok(claims) => claims.iter().any(|claim| claim.state == ClaimState::Blocked),
        // The scheduler shows this error in the task's status.
        Err(_) => true,
    }
}

/// Returns the attachments that a task without a node gets from its slot, so that it needs no free
/// address. Fails with the reason if the task must get no node yet.
pub(super) fn claim_before_placement(
    pass: &mut PlanningPass<'_>,
    (service, key): (ServiceId, SlotKey),
    task: &Task,
) -> Result<Vec<Attachment>, String> {
    let claims = find_claims(pass, (service, key), task)?;
    if claims.is_empty() {
        return Ok(Vec::new());
    }

    // Only a task that waits for its start can exchange a provisional address.
    let is_prepared_first = task.desired_state == TaskState::Ready && task.job_iteration.is_none();
    for claim in &claims {
        let address = claim.address.addr();
        match claim.state {
            ClaimState::Blocked => {
                request_release(pass, service, claim)?;
                return Err(explain_conflict(pass.state, service, claim));
            }
            ClaimState::Awaited if !is_prepared_first => {
                return Err(format!("waiting for the previous task to release {address}"));
            }
            ClaimState::Awaited | ClaimState::Free | ClaimState::Reclaimable(_) => {}
        }
    }
    pass.allocations.claimants.push((service, key, task.id));

    let mut attachments: Vec<Attachment> = Vec::new();
    for claim in claims.iter().filter(|claim| claim.state == ClaimState::Free) {
        promise_address(pass, task.id, claim);
        match attachments.iter_mut().find(|own| own.network == claim.network) {
            Some(attachment) => {
                attachment.addresses.push(claim.address);
                attachment.addresses.sort_by_key(|address| address.addr().is_ipv6());
            }
            None => attachments
                .push(Attachment { network: claim.network, addresses: vec![claim.address] }),
        }
    }

    // With an address of only one family, the task gets both as usual, and exchanges that one.
    attachments.retain(|own| own.addresses.len() == families_of(pass.state, own.network).count());
    Ok(attachments)
}

/// Keeps the address from all other tasks of this pass.
pub(crate) fn promise_address(pass: &mut PlanningPass<'_>, task: TaskId, claim: &AddressClaim) {
    let located = (claim.network, claim.address.addr());
    pass.allocations.addresses.insert(located);
    pass.allocations.promised.insert(located, task);
}

/// A VIP of the same stack makes way, and so does a replaced task on a node that is down.
fn request_release(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    claim: &AddressClaim,
) -> Result<(), String> {
    match pass.state.address_holder(claim.network, claim.address.addr()) {
        Some(Key::Service(holder)) if is_same_stack(pass.state, service, holder) => {
            replace_vip(pass, holder, claim.network, claim.address)?;
            // The batch may fail.
            pass.dirty_set.mark_service(service);
        }
        holder => pass.allocations.blocking_holders.extend(holder),
    }
    Ok(())
}

/// Names no service of another stack, because a deployer reads the text.
fn explain_conflict(state: &State, service: ServiceId, claim: &AddressClaim) -> String {
    let address = claim.address.addr();
    let holder = match state.address_holder(claim.network, address) {
        Some(Key::Task(id)) => state.task(id).and_then(|task| state.service(task.service_id?)),
        _ => None,
    };

    match holder {
        Some(holder) if is_same_stack(state, service, holder.id) => {
            format!("the address {address} is in use by a task of {}", holder.current.spec.name)
        }
        _ => format!("the address {address} is in use"),
    }
}

fn is_same_stack(state: &State, one: ServiceId, other: ServiceId) -> bool {
    let stack = |id| state.service(id).map(|service| stack_of(&service.current.spec.labels));
    stack(one) == stack(other)
}

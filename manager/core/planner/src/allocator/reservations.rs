//! Remembers the address of each sticky slot, and keeps it and the fixed addresses from all others.
//!
//! For example, `db.2` crashes on a full network. Its ended task holds no address, and the history
//! may drop that task at once. The network still lists 10.0.1.7 for the slot, so a pending task of
//! `web` does not get it.
//!
//! Invariant: the record follows the task that runs. So a slot without a record adopts its present
//! address, as when its service has just become sticky.

use crate::{
    accounting::allocations::SlotAddresses, kept_tasks::is_of_former_site,
    planning_pass::PlanningPass, slots::SlotKey,
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use swarm_data::volumes::mounts::{group_claims, is_sticky};
use swarm_specs::{
    predicates::{is_end_unconfirmed, is_stop_final, needs_ingress},
    service_status::replicas,
};
use swarm_state::{Key, Network, Service, ServiceSlot, State, Task};
use swarm_types::{
    Labels, NetworkId, ServiceId, TaskState, access::stack_of, claims::DataClaim, fixed_addresses,
};

/// Every allocation stores the network again. A further slot gets a new address with each task.
const SLOT_ADDRESSES_MAX: usize = 2048;

/// Says whether a free address may go to a task, a VIP or a container that takes any address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reservation {
    None,
    /// Its slot may return, as after a scale down. The allocator uses the address last.
    Weak,
    /// A label or an existing slot needs it.
    Firm,
}

/// The reservations of one network.
pub(super) struct Reservations<'a> {
    pub(super) state: &'a State,
    pub(super) network: &'a Network,
    pub(super) fixed: &'a BTreeSet<IpAddr>,
    pub(super) slots: &'a SlotAddresses,
}

impl Reservations<'_> {
    pub(super) fn of_address(&self, address: IpAddr) -> Reservation {
        if self.fixed.contains(&address) {
            return Reservation::Firm;
        }
        let Some(slot) = self.slots.get(&address) else { return Reservation::None };
        let Some(service) = find_service(self.state, slot) else { return Reservation::None };

        let spec = &service.current.spec;
        let is_attached = if self.network.spec.ingress {
            needs_ingress(spec)
        } else {
            spec.task_template.networks.iter().any(|own| own.target == self.network.id.as_str())
        };
        if is_attached && slot.number <= replicas(service) && has_sticky_slots(self.state, service)
        {
            Reservation::Firm
        } else {
            Reservation::Weak
        }
    }
}

/// Returns `None` for a slot that cannot return, because its service or its node was removed.
fn find_service<'a>(state: &'a State, slot: &ServiceSlot) -> Option<&'a Arc<Service>> {
    if slot.node.is_some_and(|node| state.node(node).is_none()) {
        return None;
    }
    state.service(slot.service)
}

/// Whether the slots of the service keep their addresses. The data of a sidecar counts.
pub(crate) fn has_sticky_slots(state: &State, service: &Service) -> bool {
    // Each new task asks, and the claims cost less than the lookup of a name.
    service.job.is_none()
        && group_claims(state, service).any(DataClaim::has_home)
        && is_sticky(state, &service.current.spec)
}

/// Whether the successor of the task asks for the address of their slot.
pub(crate) fn passes_address_on(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    has_sticky_slots(state, service) || !fixed_addresses(&service.current.spec.labels).is_empty()
}

/// Returns the addresses that labels ask for. A deployment creates its services one after another,
/// so those that it has yet to create count too.
pub(super) fn find_fixed_addresses(state: &State, network: &Network) -> BTreeSet<IpAddr> {
    let stored =
        state.services().flat_map(|service| service.active_specs()).map(|stored| &stored.spec);
    let deploying = state.stacks().iter().filter(|stack| !stack.deployment.outcome.is_final());
    let planned = deploying
        .filter_map(|stack| state.stacks().revision(stack.deployment.target))
        .flat_map(|revision| &revision.services)
        .map(|service| &service.spec);

    let mut addresses = BTreeSet::new();
    for spec in stored.chain(planned) {
        let fixed = fixed_addresses(&spec.labels);
        if !fixed.is_empty() && may_choose_address(state, &spec.labels, network) {
            addresses.extend(fixed);
        }
    }
    addresses
}

/// Like [`find_fixed_addresses`], with one search for each pass.
pub(super) fn cached_fixed_addresses(
    pass: &mut PlanningPass<'_>,
    network: &Network,
) -> Arc<BTreeSet<IpAddr>> {
    let state = pass.state;
    let cached = pass.allocations.fixed.entry(network.id);
    Arc::clone(cached.or_insert_with(|| Arc::new(find_fixed_addresses(state, network))))
}

/// On a shared network, a restricted stack could otherwise take the address of another stack.
pub(super) fn may_choose_address(state: &State, labels: &Labels, network: &Network) -> bool {
    let is_own = stack_of(&network.spec.labels) == stack_of(labels);
    !network.spec.ingress && (is_own || state.access().restriction(labels).is_none())
}

/// Includes the decisions of the pass.
pub(super) fn recorded_slots<'p>(
    pass: &'p PlanningPass<'_>,
    network: &'p Network,
) -> &'p SlotAddresses {
    pass.allocations.slot_addresses.get(&network.id).unwrap_or(&network.slot_addresses)
}

/// Returns `None` for a sidecar, which has no address.
pub(super) fn service_slot(service: ServiceId, key: SlotKey) -> Option<ServiceSlot> {
    match key {
        SlotKey::Number(number) => Some(ServiceSlot { service, number, node: None }),
        SlotKey::Node(node) => Some(ServiceSlot { service, number: 0, node: Some(node) }),
        SlotKey::Primary(_) => None,
    }
}

/// Whether the task has stayed behind at the site from whose backup the cluster was restored. Its
/// container is on none of this cluster's networks.
pub(super) fn is_at_former_site(state: &State, task: &Task) -> bool {
    match task.node_id.and_then(|id| state.node(id)) {
        Some(node) => is_of_former_site(state, task, node),
        None => {
            let restored_at = state.cluster().and_then(|cluster| cluster.restored_at);
            restored_at.is_some_and(|at| task.created_at <= at)
        }
    }
}

/// Updates the record of a sticky slot. Must precede the trimming of its history.
pub(crate) fn record_slot_addresses(pass: &mut PlanningPass<'_>, service: ServiceId, key: SlotKey) {
    let Some(slot) = service_slot(service, key) else { return };
    let state = pass.state;
    let tasks = pass.tasks(service, key);
    let mut is_changed = false;

    // The slot gives up the addresses of a container that may still run.
    for (index, task) in tasks.iter().enumerate() {
        if !may_outlive_its_end(task) || is_at_former_site(state, task) {
            continue;
        }

        for address in addresses_of(task) {
            let mut of_successors = tasks[index + 1..].iter().flat_map(|newer| addresses_of(newer));
            if !of_successors.any(|other| other == address) {
                is_changed |= release_address(pass, slot, address);
            }
        }
    }

    // With start-first the older task counts until it is stopped, because the newer one may fail.
    if let Some(task) = tasks.iter().find(|task| defines_addresses(task)) {
        for address in addresses_of(task) {
            is_changed |= reserve_address(pass, slot, task, address);
        }
    }

    if is_changed {
        // The batch may fail, and a pending task may wait for the slot's former address.
        pass.dirty_set.mark_slot(service, key);
        pass.loads.set_changed();
    }
}

/// A task that is only prepared may have provisional addresses.
fn defines_addresses(task: &Task) -> bool {
    let has_started =
        task.status.state >= TaskState::Assigned && task.desired_state > TaskState::Ready;
    has_started && !is_stop_final(task) && !task.is_canary() && !may_outlive_its_end(task)
}

/// Whether the planner has orphaned or rejected the task without its agent. An unfit task is
/// rejected only after its agent has reported the stop.
fn may_outlive_its_end(task: &Task) -> bool {
    let has_stopped = task.is_unfit() && task.status.state == TaskState::Rejected;
    is_end_unconfirmed(task) && !has_stopped
}

pub(super) fn addresses_of(task: &Task) -> impl Iterator<Item = (NetworkId, IpAddr)> {
    task.attachments.iter().flat_map(|attachment| {
        attachment.addresses.iter().map(move |address| (attachment.network, address.addr()))
    })
}

/// Returns whether the record changed.
fn reserve_address(
    pass: &mut PlanningPass<'_>,
    slot: ServiceSlot,
    task: &Task,
    (id, address): (NetworkId, IpAddr),
) -> bool {
    let state = pass.state;
    let Some(network) = state.live_network(id) else { return false };
    let owner = recorded_slots(pass, network).get(&address).copied();
    if owner == Some(slot) {
        return false;
    }

    // An ended task has released the address, and another one may have it by now.
    let is_taken = owner.is_some()
        || state.address_holder(id, address).is_some_and(|holder| holder != Key::Task(task.id));
    if task.status.state.is_terminal() && is_taken {
        return false;
    }

    let record = edit_record(pass, network);
    record.retain(|other, owner| *owner != slot || other.is_ipv4() != address.is_ipv4());
    if record.len() >= SLOT_ADDRESSES_MAX {
        return false;
    }
    record.insert(address, slot);
    true
}

/// Returns whether the record changed.
fn release_address(
    pass: &mut PlanningPass<'_>,
    slot: ServiceSlot,
    (id, address): (NetworkId, IpAddr),
) -> bool {
    let state = pass.state;
    let Some(network) = state.live_network(id) else { return false };

    let is_recorded = recorded_slots(pass, network).get(&address) == Some(&slot);
    if is_recorded {
        edit_record(pass, network).remove(&address);
    }
    is_recorded
}

/// The first edit of a pass also drops the slots that cannot return.
fn edit_record<'p>(pass: &'p mut PlanningPass<'_>, network: &Network) -> &'p mut SlotAddresses {
    let state = pass.state;
    pass.allocations.slot_addresses.entry(network.id).or_insert_with(|| {
        let mut record = network.slot_addresses.clone();
        record.retain(|_, slot| find_service(state, slot).is_some());

        // A stack that scales up and down must not use up the record of a shared network.
        if record.len() >= SLOT_ADDRESSES_MAX {
            let slots = &network.slot_addresses;
            let stored = Reservations { state, network, fixed: &BTreeSet::new(), slots };
            record.retain(|address, _| stored.of_address(*address) == Reservation::Firm);
        }
        record
    })
}

//! Quarantines the addresses of tasks whose containers may still be running.
//!
//! The planner ends a task without confirmation from its agent when the node is removed, stays down
//! too long, or no longer fits the task. That releases the task's addresses, but its container runs
//! until the managers reach the node. Each network therefore lists such addresses for a day. The
//! allocator uses them only if no other address is free, so the quarantine never blocks a task.
//! The nodes then accept such an address only from its new owner, until the day is over.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use swarm_specs::{defaults::ORPHANED_AFTER, predicates::is_end_unconfirmed};
use swarm_state::{Change, Key, Object, State, Task};
use swarm_types::{NetworkId, Timestamp};

/// Equals the time for which the planner waits for a node that is down.
const QUARANTINE_PERIOD: Duration = ORPHANED_AFTER;
/// A network lists only this many of the newest addresses, because every allocation stores the
/// network again. The cursor still delays the reuse of the older ones.
const QUARANTINED_MAX: usize = 256;

/// Maps each quarantined address to the end of its quarantine.
pub(crate) type QuarantineList = BTreeMap<IpAddr, Timestamp>;

/// The quarantined addresses that the state does not hold yet.
#[derive(Debug, Default)]
pub(crate) struct AddressQuarantine(BTreeMap<NetworkId, QuarantineList>);

impl AddressQuarantine {
    /// Quarantines the task's addresses if its agent has not confirmed its end.
    pub(crate) fn observe_task(&mut self, task: &Task) {
        if !is_end_unconfirmed(task) {
            return;
        }

        let until = task.status.timestamp.after(QUARANTINE_PERIOD);
        for attachment in &task.attachments {
            let pending = self.0.entry(attachment.network).or_default();
            pending.extend(attachment.addresses.iter().map(|net| (net.addr(), until)));
        }
    }

    /// Returns the new list of each network whose stored list is incomplete, and drops the entries
    /// of all other networks.
    pub(crate) fn unstored_lists(
        &mut self,
        state: &State,
        now: Timestamp,
    ) -> BTreeMap<NetworkId, QuarantineList> {
        let mut unstored_lists = BTreeMap::new();
        self.0.retain(|id, pending| {
            let Some(network) = state.network(*id) else { return false };
            let stored = newest(network.quarantined.iter(), now);
            let all = newest(network.quarantined.iter().chain(&*pending), now);

            let is_changed = all != stored;
            if is_changed {
                unstored_lists.insert(*id, all);
            }
            is_changed
        });

        unstored_lists
    }
}

/// Adds the addresses of a task that ends `now` to `lists`, the new lists of one batch.
pub(crate) fn quarantine_addresses(
    lists: &mut BTreeMap<NetworkId, QuarantineList>,
    state: &State,
    task: &Task,
    now: Timestamp,
) {
    let until = now.after(QUARANTINE_PERIOD);
    for attachment in &task.attachments {
        let Some(network) = state.network(attachment.network) else { continue };

        let list = lists.entry(network.id).or_insert_with(|| network.quarantined.clone());
        list.extend(attachment.addresses.iter().map(|net| (net.addr(), until)));
        *list = newest(list.iter(), now);
    }
}

/// Stores each task again whose address has left the quarantine, so that the nodes end their check
/// of its sender. Returns the next such time.
pub(crate) fn end_contests(
    state: &State,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Option<Timestamp> {
    let mut later_ends = BTreeSet::new();
    for network in state.networks() {
        for (address, until) in &network.quarantined {
            let Some(Key::Task(id)) = state.address_holder(network.id, *address) else { continue };
            let Some(task) = state.task(id).filter(|task| task.updated_at < *until) else {
                continue;
            };

            if now < *until {
                later_ends.insert(*until);
            } else if changes.iter().all(|change| change.key() != Key::Task(id)) {
                let stored_again = (**task).clone().with(|task| task.updated_at = now);
                changes.push(Change::update(Object::Task(Arc::new(stored_again))));
            }
        }
    }

    later_ends.first().copied()
}

/// Returns the newest unexpired entries, at most [`QUARANTINED_MAX`].
fn newest<'a>(
    all: impl Iterator<Item = (&'a IpAddr, &'a Timestamp)>,
    now: Timestamp,
) -> QuarantineList {
    let mut latest = QuarantineList::new();
    for (address, until) in all.filter(|(_, until)| **until > now) {
        let known = latest.entry(*address).or_insert(*until);
        *known = (*known).max(*until);
    }

    let by_age: BTreeSet<(Timestamp, IpAddr)> =
        latest.into_iter().map(|(address, until)| (until, address)).collect();
    by_age
        .into_iter()
        .rev()
        .take(QUARANTINED_MAX)
        .map(|(until, address)| (address, until))
        .collect()
}

pub(crate) fn is_quarantined(
    quarantined: &QuarantineList,
    address: IpAddr,
    now: Timestamp,
) -> bool {
    quarantined.get(&address).is_some_and(|until| *until > now)
}

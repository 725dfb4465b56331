//! Quarantines the addresses of tasks whose containers may still be running.
//!
//! The planner ends a task without confirmation from its agent when the node is removed, stays down too long, or no longer fits the task.
//! That releases the task's addresses, but its container runs until the managers reach the node. Each network therefore lists such
//! addresses for a day. The allocator uses them only if no other address is free, so the quarantine never blocks a task.

use crate::lost::{ORPHANED_AFTER, is_unheard};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use swarm_state::{State, Task};
use swarm_types::{NetworkId, Timestamp};

/// Equals the time for which the planner waits for a node that is down.
const DOUBTED_FOR: Duration = ORPHANED_AFTER;
/// A network lists only this many of the newest addresses, because every allocation stores the network again. The cursor still delays the
/// reuse of the older ones.
const REMEMBERED_MAX: usize = 256;

/// Maps each quarantined address to the end of its quarantine.
pub(crate) type Doubtful = BTreeMap<IpAddr, Timestamp>;

/// The quarantined addresses that the state does not hold yet.
#[derive(Debug, Default)]
pub(crate) struct Doubts(BTreeMap<NetworkId, Doubtful>);

impl Doubts {
    /// Quarantines the task's addresses if its agent has not confirmed its end.
    pub(crate) fn note(&mut self, task: &Task) {
        if !is_unheard(task) {
            return;
        }
        let until = task.status.timestamp.after(DOUBTED_FOR);
        for attachment in &task.attachments {
            let noted = self.0.entry(attachment.network).or_default();
            noted.extend(attachment.addresses.iter().map(|net| (net.addr(), until)));
        }
    }

    /// Returns the new list of each network whose stored list is incomplete, and drops the entries of all other networks.
    pub(crate) fn news(&mut self, state: &State, now: Timestamp) -> BTreeMap<NetworkId, Doubtful> {
        let mut news = BTreeMap::new();
        self.0.retain(|id, noted| {
            let Some(network) = state.network(*id) else { return false };
            let stored = newest(network.doubtful.iter(), now);
            let all = newest(network.doubtful.iter().chain(&*noted), now);
            let is_news = all != stored;
            if is_news {
                news.insert(*id, all);
            }
            is_news
        });
        news
    }
}

/// Returns the newest unexpired entries, at most [`QUARANTINED_MAX`].
fn newest<'a>(all: impl Iterator<Item = (&'a IpAddr, &'a Timestamp)>, now: Timestamp) -> Doubtful {
    let mut latest = Doubtful::new();
    for (address, until) in all.filter(|(_, until)| **until > now) {
        let known = latest.entry(*address).or_insert(*until);
        *known = (*known).max(*until);
    }
    let by_age: BTreeSet<(Timestamp, IpAddr)> = latest.into_iter().map(|(address, until)| (until, address)).collect();
    by_age.into_iter().rev().take(REMEMBERED_MAX).map(|(until, address)| (address, until)).collect()
}

pub(crate) fn is_doubtful(doubtful: &Doubtful, address: IpAddr, now: Timestamp) -> bool {
    doubtful.get(&address).is_some_and(|until| *until > now)
}

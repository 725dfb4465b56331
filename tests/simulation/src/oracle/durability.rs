//! Checks that an entry is synced on the disks of a majority when the first manager applies it.
//!
//! For example, a follower confirms entry 812 before its sync. Without this check only a power
//! failure within the next milliseconds would reveal that. A write is acknowledged after it is
//! applied, so the check covers the writes of clients, agents and controllers.
//!
//! The majority is that of the membership at the entry. A later membership also counts, because a
//! leader uses it as soon as it is in its log. Joint consensus needs a majority of both sets.

use crate::host::disk::{Disk, SyncedEntry};
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use swarm_raft::RaftNode;

/// The Raft ids of the voters: one set, or two during joint consensus.
type VoterSets = Vec<BTreeSet<u64>>;

/// The memberships in the log of each member, by Raft id and log index.
#[derive(Default)]
pub(crate) struct MembershipHistory(BTreeMap<u64, BTreeMap<u64, VoterSets>>);

impl MembershipHistory {
    /// Records the newest membership of a member.
    pub(crate) fn observe(&mut self, member: &RaftNode) {
        let metrics_rx = member.raft.metrics();
        let metrics = metrics_rx.borrow_watched();
        let Some(log_id) = metrics.membership_config.log_id() else { return };
        let voters: &VoterSets = metrics.membership_config.membership().get_joint_config();

        let known = self.0.entry(member.raft_id).or_default();
        if known.last_key_value() != Some((&log_id.index, voters)) {
            // A new leader may have truncated the log.
            known.retain(|index, _| *index < log_id.index);
            known.insert(log_id.index, voters.clone());
        }
    }

    /// Checks the entry at `index`, which the member `raft_id` has applied. A log has no holes, so
    /// that covers all earlier entries. `disks` has the disk of each Raft id.
    pub(crate) fn check_synced<'a>(
        &self,
        raft_id: u64,
        index: u64,
        disks: impl Iterator<Item = (u64, &'a Disk)>,
    ) -> Result<(), String> {
        let at_entry = self.0.get(&raft_id).and_then(|known| known.range(..=index).next_back());
        let oldest_index = at_entry.map_or(0, |(since, _)| *since);
        let memberships: BTreeSet<&VoterSets> = self
            .0
            .values()
            .flat_map(|known| known.range(oldest_index..))
            .map(|(_, voters)| voters)
            .collect();
        let entries: BTreeMap<u64, SyncedEntry> =
            disks.filter_map(|(id, disk)| Some((id, disk.synced_entry(index)?))).collect();

        if memberships.iter().any(|voters| is_on_majority(&entries, voters)) {
            return Ok(());
        }
        Err(format!(
            "entry {index} is committed, but not on the disks of a majority of {memberships:?}: \
             {entries:?}"
        ))
    }
}

fn is_on_majority(entries: &BTreeMap<u64, SyncedEntry>, voter_sets: &[BTreeSet<u64>]) -> bool {
    entries.values().any(|entry| {
        voter_sets.iter().all(|voters| {
            let synced = voters.iter().filter_map(|id| entries.get(id));
            let copies = synced.filter(|other| *other == entry || **other == SyncedEntry::Purged);
            copies.count() * 2 > voters.len()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: SyncedEntry = SyncedEntry::Stored { bytes: 100 };

    #[test]
    fn joint_consensus_needs_a_majority_of_both_sets() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])];

        assert!(is_on_majority(&BTreeMap::from([(1, ENTRY), (2, SyncedEntry::Purged)]), &joint));
        assert!(!is_on_majority(&BTreeMap::from([(1, ENTRY), (3, ENTRY)]), &joint));
    }

    #[test]
    fn neither_a_learner_nor_the_entry_of_a_deposed_leader_counts() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let other = SyncedEntry::Stored { bytes: 70 };

        assert!(!is_on_majority(&BTreeMap::from([(1, ENTRY), (4, ENTRY)]), &voters));
        assert!(!is_on_majority(&BTreeMap::from([(1, ENTRY), (2, other)]), &voters));
    }
}

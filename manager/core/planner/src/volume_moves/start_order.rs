//! Orders the starts of the members that have returned to backups of different times.
//!
//! For example, the backups of `etcd.1`, `etcd.2` and `etcd.3` end at the log entries 100, 101 and
//! 105. The first two could elect a leader that overwrites entries which the third has committed.
//! So only the newest majority starts at first. Its leader needs the vote of `etcd.3`.

use std::time::Duration;
use swarm_data::volumes::{
    members::{MemberCopy, MemberVolume},
    records::VolumeRecords,
};
use swarm_state::State;
use swarm_types::{NodeId, Timestamp, backups::policy::MEMBER_HOLD_MAX};

/// A task without a health check is available before its election.
const ELECTION_TIME: Duration = Duration::from_secs(5);

pub(super) fn release_members(state: &State, records: &mut VolumeRecords<'_>, now: Timestamp) {
    for volume in state.volumes().iter() {
        for (node, copy) in volume.homes() {
            if let Some(snapshot_time) = copy.held_snapshot_time
                && may_start(state, &volume.name, node, snapshot_time, now)
            {
                let copies = &mut records.edit(&volume.name).copies;
                copies.entry(node).and_modify(|copy| copy.held_snapshot_time = None);
            }
        }
    }
}

fn may_start(
    state: &State,
    name: &str,
    node: NodeId,
    snapshot_time: Timestamp,
    now: Timestamp,
) -> bool {
    let Some(volume) = MemberVolume::of_copy(state, name, node) else { return true };
    let tasks = Vec::from_iter(volume.live_tasks());
    let mut copies = volume.copies();
    copies.retain(|copy| tasks.iter().any(|task| copy.belongs_to(task)));

    // The order also holds for a service that is scaled to 0 now.
    let Some(own) = copies.iter().find(|copy| copy.name == name && copy.node == node) else {
        return false;
    };
    if copies.iter().any(|copy| is_being_recovered(state, copy)) {
        return false;
    }

    let majority = tasks.len() / 2 + 1;
    let earlier = copies.iter().filter(|copy| starts_before(state, copy, (snapshot_time, own)));
    if earlier.count() < majority {
        return true;
    }

    let available = tasks.iter().filter_map(|task| task.available_since());
    if available.filter(|since| now.since(*since) >= ELECTION_TIME).count() >= majority {
        return true;
    }

    // Some clusters become healthy only with all of their members.
    let restored = copies.iter().filter_map(|copy| copy.record(state)).map(|copy| copy.recorded_at);
    let created = tasks.iter().filter(|task| own.belongs_to(task)).map(|task| task.created_at);
    restored.chain(created).all(|time| now.since(time) >= MEMBER_HOLD_MAX)
}

fn is_being_recovered(state: &State, copy: &MemberCopy) -> bool {
    let is_missing = copy.record(state).is_some_and(|record| record.recovery.is_some());
    is_missing && state.volumes().named(&copy.name).is_some_and(|volume| volume.move_id.is_some())
}

fn starts_before(state: &State, copy: &MemberCopy, other: (Timestamp, &MemberCopy)) -> bool {
    let Some(record) = copy.record(state) else { return true };

    match record.held_snapshot_time {
        Some(time) => (time, copy) > other,
        None => record.recovery.is_none(),
    }
}

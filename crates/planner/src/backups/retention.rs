//! Decides which snapshots stay. It counts snapshots and never reads the clock, so an outage or a wrong clock expires nothing.

use jiff::tz::TimeZone;
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{BackupSnapshot, BackupSource};
use swarm_types::{
    Timestamp,
    backup_policy::{KEPT_SNAPSHOTS_MAX, Retention, RetentionPeriod},
};

/// A database that starts on an empty volume writes some files, so a much smaller snapshot counts as empty.
const SHRINK_FACTOR: u64 = 4;
/// Smaller data changes by that factor in normal use. It counts as lost only if no byte is left.
const SHRINK_BYTES_MIN: u64 = 1 << 20;
/// Exceeds the difference between the clocks of two leaders.
const UNRECORDED_AGE_MIN: Duration = Duration::from_secs(24 * 3600);

/// Holds the earlier snapshots if the new one is much smaller.
pub(super) fn add_snapshot(source: &mut BackupSource, new: BackupSnapshot) {
    for snapshot in &mut source.snapshots {
        snapshot.held_below_bytes.take_if(|bytes| new.bytes >= *bytes);
    }
    let held = source.snapshots.iter().filter(|snapshot| snapshot.held_below_bytes.is_some()).count();
    if source.location().is_some()
        && held <= KEPT_SNAPSHOTS_MAX
        && let Some(bytes) = source.snapshots.last().filter(|last| has_shrunk(last, &new)).map(|last| last.bytes)
    {
        source.snapshots.iter_mut().for_each(|snapshot| snapshot.held_below_bytes = snapshot.held_below_bytes.or(Some(bytes - bytes / 10)));
    }
    // A backup of unchanged images confirms the last snapshot.
    source.snapshots.retain(|snapshot| snapshot.id != new.id);
    source.snapshots.push(new);
}

/// Moves the snapshots that the retention drops to `expired`. Another volume of the same tasks holds its snapshots of `held_times`.
pub(super) fn expire_snapshots(source: &mut BackupSource, retention: Retention, zone: &TimeZone, held_times: &BTreeSet<Timestamp>) {
    let mut kept = BTreeSet::from_iter(source.snapshots.iter().filter(|it| held_times.contains(&it.time)).map(|it| it.id.clone()));
    for (period, count) in retention.counts() {
        let mut periods = BTreeSet::new();
        let newest_first = source.snapshots.iter().rev().filter(|snapshot| snapshot.held_below_bytes.is_none());
        let last_of_periods = newest_first.filter(|snapshot| periods.insert(period_of(snapshot, period, zone)));
        kept.extend(last_of_periods.take(count).map(|snapshot| snapshot.id.clone()));
    }
    let dropped = source.snapshots.extract_if(.., |snapshot| snapshot.held_below_bytes.is_none() && !kept.contains(&snapshot.id));
    source.expired.get_or_insert_default().extend(dropped.map(|snapshot| snapshot.id));
}

fn has_shrunk(last: &BackupSnapshot, new: &BackupSnapshot) -> bool {
    new.bytes == 0 && last.bytes > 0 || last.bytes >= SHRINK_BYTES_MIN && new.bytes < last.bytes / SHRINK_FACTOR
}

fn period_of(snapshot: &BackupSnapshot, period: RetentionPeriod, zone: &TimeZone) -> String {
    let format = match period {
        RetentionPeriod::Snapshot => return snapshot.id.clone(),
        RetentionPeriod::Hour => "%F %H",
        RetentionPeriod::Day => "%F",
        RetentionPeriod::Week => "%G %V",
        RetentionPeriod::Month => "%Y %m",
        RetentionPeriod::Year => "%Y",
    };
    let time = jiff::Timestamp::from_nanosecond(snapshot.time.as_nanos().into()).expect("jiff covers 64 bits of nanoseconds");
    zone.to_datetime(time).strftime(format).to_string()
}

/// Chooses from the snapshots that the repository lists. An election or a failed group leaves some without a record, and a restored state
/// lacks the later ones. Such a snapshot stays until it is older than all recorded ones.
#[must_use]
pub fn snapshots_to_delete(source: &BackupSource, listed: &[BackupSnapshot]) -> Vec<String> {
    let has = |ids: &Option<BTreeSet<String>>, id: &String| ids.as_ref().is_some_and(|ids| ids.contains(id));
    let is_recorded = |id: &String| has(&source.expired, id) || source.snapshots.iter().any(|own| own.id == *id);
    let oldest: Timestamp = source.snapshots.iter().map(|snapshot| snapshot.time).min().unwrap_or_default();
    let is_outlived = |time: Timestamp| source.created_at <= time && oldest.since(time) > UNRECORDED_AGE_MIN;
    let chosen = listed.iter().filter(|it| !is_recorded(&it.id) && (has(&source.deletable, &it.id) || is_outlived(it.time)));
    if has_newest(source, listed) { chosen.map(|snapshot| snapshot.id.clone()).collect() } else { Vec::new() }
}

pub(super) fn has_newest(source: &BackupSource, listed: &[BackupSnapshot]) -> bool {
    source.snapshots.last().is_some_and(|newest| listed.iter().any(|snapshot| snapshot.id == newest.id))
}

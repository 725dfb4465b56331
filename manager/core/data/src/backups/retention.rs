//! Decides which snapshots stay. It compares them with the newest one and never reads the clock, so
//! an outage expires nothing.
//!
//! For example, a database of 2 GB starts on an empty volume, and its next snapshot has 40 MB. The
//! nightly backups would soon push out all good snapshots. So those are *held* until the data has
//! nearly its former size, or until `swarm backup accept`.

use super::share::LEFTOVER_AGE;
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{BackupSnapshot, BackupSource, State};
use swarm_types::{Timestamp, backups::policy::KEPT_SNAPSHOTS_MAX};

/// A database that starts on an empty volume writes some files, so a much smaller snapshot counts
/// as empty.
const SHRINK_FACTOR: u64 = 4;
/// Smaller data changes by that factor in normal use. It counts as lost only if no byte is left.
const SHRINK_BYTES_MIN: u64 = 1 << 20;
/// Exceeds the difference between the clocks of two leaders.
const UNRECORDED_AGE_MIN: Duration = Duration::from_secs(24 * 3600);

/// Holds the earlier snapshots if the new one is much smaller.
pub(super) fn add_snapshot(source: &mut BackupSource, mut new: BackupSnapshot) {
    // A hold ends once the data has nearly its former size again.
    for snapshot in &mut source.snapshots {
        snapshot.held_below_bytes.take_if(|bytes| new.bytes >= *bytes);
    }

    let held =
        source.snapshots.iter().filter(|snapshot| snapshot.held_below_bytes.is_some()).count();
    if source.location().is_some()
        && held <= KEPT_SNAPSHOTS_MAX
        && let Some(last) = source.snapshots.last()
        && has_shrunk(last, &new)
    {
        let recovered_bytes = last.bytes - last.bytes / 10;
        for snapshot in &mut source.snapshots {
            snapshot.held_below_bytes.get_or_insert(recovered_bytes);
        }
    }

    // A backup of unchanged images confirms the last snapshot, which keeps its date.
    if let Some(position) = source.snapshots.iter().position(|snapshot| snapshot.id == new.id) {
        new.kept_until = source.snapshots.remove(position).kept_until;
    }
    source.snapshots.push(new);
}

/// Moves the snapshots that have passed their date and `min_age` to `expired`. Another volume of
/// the same tasks holds its snapshots of `held_times`.
pub(super) fn expire_snapshots(
    source: &mut BackupSource,
    min_age: Duration,
    held_times: &BTreeSet<Timestamp>,
) {
    let Some(newest) = source.snapshots.last().map(BackupSnapshot::taken_at) else { return };

    let dropped = source.snapshots.extract_if(.., |snapshot| {
        let is_held = snapshot.held_below_bytes.is_some() || held_times.contains(&snapshot.time);
        !is_held && snapshot.kept_until <= newest && newest.since(snapshot.taken_at()) >= min_age
    });
    source.expired.get_or_insert_default().extend(dropped.map(|snapshot| snapshot.id));
}

fn has_shrunk(last: &BackupSnapshot, new: &BackupSnapshot) -> bool {
    let is_emptied = new.bytes == 0 && last.bytes > 0;
    let is_much_smaller = last.bytes >= SHRINK_BYTES_MIN && new.bytes < last.bytes / SHRINK_FACTOR;
    is_emptied || is_much_smaller
}

/// Chooses from the snapshots that the repository lists.
#[must_use]
pub fn snapshots_to_delete(
    state: &State,
    source: &BackupSource,
    listed: &[BackupSnapshot],
) -> Vec<String> {
    // A listing without the newest snapshot may be that of the wrong directory.
    if !source.snapshots.is_empty() && !has_newest(source, listed) {
        return Vec::new();
    }

    let chosen = listed.iter().filter(|snapshot| match classify_listed(source, snapshot) {
        ListedSnapshot::Recorded => false,
        ListedSnapshot::Released => true,
        ListedSnapshot::Unrecorded => is_outlived(state, source, snapshot),
    });
    chosen.map(|snapshot| snapshot.id.clone()).collect()
}

/// Whether an election or a failed group has left a snapshot without a record, which a later prune
/// deletes.
pub(super) fn has_leftover_snapshot(
    state: &State,
    source: &BackupSource,
    listed: &[BackupSnapshot],
) -> bool {
    let mut unrecorded = listed
        .iter()
        .filter(|snapshot| classify_listed(source, snapshot) == ListedSnapshot::Unrecorded);
    unrecorded.any(|snapshot| is_leftover(state, source, snapshot))
}

/// What the state knows of a snapshot that the repository lists.
#[derive(PartialEq)]
enum ListedSnapshot {
    /// The retention keeps it, or the last saved state may still name it.
    Recorded,
    /// It has expired, and a state without it is saved.
    Released,
    /// For example, the leader died before it stored the result.
    Unrecorded,
}

fn classify_listed(source: &BackupSource, listed: &BackupSnapshot) -> ListedSnapshot {
    let is_kept = source.snapshots.iter().any(|own| own.id == listed.id);

    if is_kept || contains(&source.expired, listed) {
        ListedSnapshot::Recorded
    } else if contains(&source.deletable, listed) {
        ListedSnapshot::Released
    } else {
        ListedSnapshot::Unrecorded
    }
}

fn contains(ids: &Option<BTreeSet<String>>, snapshot: &BackupSnapshot) -> bool {
    ids.as_ref().is_some_and(|ids| ids.contains(&snapshot.id))
}

/// A restored state also lacks the records of the snapshots that were taken after it. Those are no
/// leftovers, and neither are the snapshots of the swarm from which this one took the target.
fn is_leftover(state: &State, source: &BackupSource, unrecorded: &BackupSnapshot) -> bool {
    let restored_at = state.cluster().and_then(|cluster| cluster.restored_at).unwrap_or_default();
    let claim = state.backups().settings().and_then(|settings| settings.ownership.claim.as_ref());
    let taken_over_at = match claim {
        Some(claim) if claim.sequence > 0 => claim.claimed_at.max(claim.states_until),
        _ => Timestamp::default(),
    };

    let sole_writer_since = source.created_at.max(restored_at).max(taken_over_at);
    source.location().is_some() && unrecorded.time >= sole_writer_since
}

/// A leftover stays for a week. Any other snapshot without a record stays until it is older than
/// all recorded ones.
fn is_outlived(state: &State, source: &BackupSource, unrecorded: &BackupSnapshot) -> bool {
    // The age counts until the last result of the source, so that a deposed leader spares the
    // snapshots of its successor.
    let attempts = [&source.last_backup, &source.last_prune].into_iter().flatten();
    let age =
        attempts.map(|attempt| attempt.ended_at).max().unwrap_or_default().since(unrecorded.time);
    let min_age = state.backups().settings().map_or(Duration::MAX, |settings| settings.min_age);
    if age < min_age || unrecorded.time < source.created_at {
        return false;
    }

    let oldest_recorded =
        source.snapshots.iter().map(|snapshot| snapshot.time).min().unwrap_or_default();
    let is_old_leftover = is_leftover(state, source, unrecorded) && age >= LEFTOVER_AGE;
    is_old_leftover || oldest_recorded.since(unrecorded.time) > UNRECORDED_AGE_MIN
}

pub(super) fn has_newest(source: &BackupSource, listed: &[BackupSnapshot]) -> bool {
    source
        .snapshots
        .last()
        .is_some_and(|newest| listed.iter().any(|snapshot| snapshot.id == newest.id))
}

//! Slows down the backups of a source that has many snapshots. The state lists each snapshot, and
//! no run may push one out.
//!
//! A label asks for a backup every minute, and the minimum age is three days. Without a limit the
//! source would have 4,320 snapshots. From the 500th on, it must pause between two backups, and the
//! pause doubles with each 50 further ones. It settles at about 650.

use super::coverage::Coverage;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_specs::defaults::SKEW_MAX;
use swarm_state::{BackupSource, BackupSubject};
use swarm_types::{BackupSourceId, Timestamp};

/// Exceeds what the longest retention keeps.
const UNPACED_SNAPSHOTS_MAX: usize = 500;
const FIRST_PAUSE: Duration = Duration::from_secs(60);
/// The pause is 17 hours at 1,000 snapshots, and two years at 1,500.
const SNAPSHOTS_PER_DOUBLING: usize = 50;
/// The runs of all stacks save the state and the images, so one stack must not delay these for
/// longer. Only the settings of the cluster decide how long their snapshots stay, which bounds
/// their number.
const SHARED_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Returns the least time between two backups of the source, or `None` while it has few snapshots.
#[must_use]
pub fn pause_between_backups(source: &BackupSource) -> Option<Duration> {
    let surplus = source.snapshots.len().checked_sub(UNPACED_SNAPSHOTS_MAX)?;
    let doublings = u32::try_from(surplus / SNAPSHOTS_PER_DOUBLING).unwrap_or(u32::MAX);
    let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(doublings));

    match source.subject {
        BackupSubject::Data(_) => Some(pause),
        BackupSubject::State | BackupSubject::Images => Some(pause.min(SHARED_PAUSE_MAX)),
    }
}

/// The sources that must not get a backup now. The default has none.
#[derive(Default)]
pub(super) struct Throttle(BTreeMap<BackupSourceId, Timestamp>);

impl Throttle {
    /// The data that is frozen together pauses together.
    pub(super) fn find(
        sources: &BTreeMap<BackupSourceId, Arc<BackupSource>>,
        coverage: &Coverage,
        now: Timestamp,
    ) -> Self {
        let group_of = |source: &BackupSource| {
            coverage.data_of(source).map(|data| (source.stack().map(str::to_owned), data.group))
        };

        let mut ends = BTreeMap::new();
        let mut ends_by_group = BTreeMap::new();
        for source in sources.values() {
            let Some(end) = find_end_of_pause(source, now) else { continue };

            ends.insert(source.id, end);
            if let Some(group) = group_of(source) {
                let of_group = ends_by_group.entry(group).or_insert(end);
                *of_group = end.max(*of_group);
            }
        }

        for source in sources.values() {
            if let Some(end) = group_of(source).and_then(|group| ends_by_group.get(&group)) {
                ends.insert(source.id, *end);
            }
        }
        Self(ends)
    }

    pub(super) fn end_of(&self, source: BackupSourceId) -> Option<Timestamp> {
        self.0.get(&source).copied()
    }
}

/// Returns `None` if the source may get a backup now.
fn find_end_of_pause(source: &BackupSource, now: Timestamp) -> Option<Timestamp> {
    let pause = pause_between_backups(source)?;
    let last = source.snapshots.last()?.taken_at();

    // A time that a faster clock has written would stop the backups.
    let is_ahead = last.since(now) > SKEW_MAX;
    let end = last.after(pause);
    if is_ahead || end <= now { None } else { Some(end) }
}

/// Whether a run has left out the state because of its pause. A restore finds the snapshots of that
/// run only once the state is saved.
pub(super) fn has_skipped_run(
    source: &BackupSource,
    sources: &BTreeMap<BackupSourceId, Arc<BackupSource>>,
    now: Timestamp,
) -> bool {
    if source.subject != BackupSubject::State || pause_between_backups(source).is_none() {
        return false;
    }
    let Some(saved) = &source.last_backup else { return false };

    let attempts = sources
        .values()
        .filter(|other| other.location().is_some())
        .filter_map(|other| other.last_backup.as_ref());
    attempts
        .filter(|attempt| attempt.failure.is_none())
        .any(|attempt| saved.ended_at < attempt.ended_at && attempt.ended_at <= now)
}

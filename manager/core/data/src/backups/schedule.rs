//! Decides when a source is due for a backup or a verification. A missed occurrence is made up at
//! once, whatever its age.
//!
//! For example, the cluster is off from Friday to Monday. It then makes one backup, and not three.
//! If that fails, it tries again after ten minutes, then after an hour, and then on schedule.

use super::{
    coverage::{Coverage, CoveredData},
    recorded_owner::target_owner,
};
use std::time::Duration;
use swarm_specs::{calendar::Calendar, defaults::SKEW_MAX};
use swarm_state::{BackupAttempt, BackupSettings, BackupSource, State};
use swarm_types::{Timestamp, backups::status::BackupTargetOwner};

/// The delays after the first failures. The next attempts follow the schedule, because each one may
/// freeze tasks.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(10 * 60), Duration::from_secs(3600)];
/// A run may take this long before its sources are overdue.
const OVERDUE_AFTER: Duration = Duration::from_secs(6 * 3600);
const VERIFICATION_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Returns the settings while the cluster may write to the target.
pub(super) fn active_settings(state: &State) -> Option<&BackupSettings> {
    let settings = state.backups().settings()?;

    match target_owner(state, settings)? {
        BackupTargetOwner::ThisSwarm | BackupTargetOwner::Pending => Some(settings),
        BackupTargetOwner::OtherSwarm => None,
    }
}

/// Returns the next occurrence of the cluster's schedule.
#[must_use]
pub fn next_run_at(settings: &BackupSettings, now: Timestamp) -> Option<Timestamp> {
    Calendar::parse(&settings.schedule, &settings.timezone).ok()?.first_after(now)
}

/// Returns `None` if the source gets no backups. The time may be in the past.
#[must_use]
pub fn next_backup_at(
    state: &State,
    coverage: &Coverage,
    source: &BackupSource,
    now: Timestamp,
) -> Option<Timestamp> {
    let last = source.last_backup.as_ref();
    let regular =
        occurrence_after(state, coverage, source, last.map(|attempt| attempt.ended_at), now)?;
    if source.skips_retry {
        return Some(regular);
    }

    Some(last.and_then(retry_at).map_or(regular, |retry| retry.min(regular)))
}

/// Returns the time since which the source lacks a backup that its schedule has asked for.
#[must_use]
pub fn overdue_since(
    state: &State,
    coverage: &Coverage,
    source: &BackupSource,
    now: Timestamp,
) -> Option<Timestamp> {
    let success = source
        .last_backup
        .as_ref()
        .filter(|attempt| attempt.failure.is_none())
        .map(|attempt| attempt.ended_at);
    let success = success.or(source.snapshots.last().map(|snapshot| snapshot.time));

    let due_at = occurrence_after(state, coverage, source, success, now)?;
    let since = due_at.after(OVERDUE_AFTER);
    (since <= now).then_some(since)
}

pub(super) fn next_verification_at(source: &BackupSource, now: Timestamp) -> Option<Timestamp> {
    if source.snapshots.is_empty() {
        return None;
    }

    let last = source.last_verification.as_ref();
    let since = last.map_or(source.created_at, |attempt| attempt.ended_at);
    let is_requested =
        source.next_part.is_none() && last.is_none_or(|attempt| attempt.failure.is_none());
    let is_from_faster_clock = since.since(now) > SKEW_MAX;
    if is_requested || is_from_faster_clock {
        return Some(now);
    }

    Some(last.and_then(retry_at).unwrap_or(since.after(VERIFICATION_PERIOD)))
}

fn retry_at(attempt: &BackupAttempt) -> Option<Timestamp> {
    let earlier_failures = attempt.failure.as_ref()?.count.checked_sub(1)?;
    let delay = RETRY_DELAYS.get(earlier_failures as usize)?;
    Some(attempt.ended_at.after(*delay))
}

/// A time that a faster clock has written does not count, because it would silence the schedule.
fn occurrence_after(
    state: &State,
    coverage: &Coverage,
    source: &BackupSource,
    last: Option<Timestamp>,
    now: Timestamp,
) -> Option<Timestamp> {
    let settings = active_settings(state)?;
    if source.is_retired || awaits_recovery(state, source) {
        return None;
    }

    let starts = [last, Some(source.created_at), settings.enabled_at].into_iter().flatten();
    let Some(since) = starts.filter(|time| time.since(now) <= SKEW_MAX).max() else {
        return Some(now);
    };

    SourceSchedule::new(settings, coverage.data_of(source)).first_after(since)
}

/// The schedules of all users of some data.
pub(super) struct SourceSchedule {
    of_cluster: Option<Calendar>,
    /// `None` stands for that of the cluster, also in place of an invalid label.
    of_users: Vec<Option<Calendar>>,
}

impl SourceSchedule {
    /// Without `data`, it is the schedule of the cluster.
    pub(super) fn new(settings: &BackupSettings, data: Option<&CoveredData>) -> Self {
        let parse = |expression: &str| Calendar::parse(expression, &settings.timezone).ok();
        let of_users = match data {
            Some(data) => {
                data.schedules.iter().map(|label| label.as_deref().and_then(parse)).collect()
            }
            None => vec![None],
        };

        Self { of_cluster: parse(&settings.schedule), of_users }
    }

    pub(super) fn first_after(&self, time: Timestamp) -> Option<Timestamp> {
        let occurrence = |calendar: &Option<Calendar>| calendar.as_ref()?.first_after(time);
        self.of_users
            .iter()
            .filter_map(|own| occurrence(own).or_else(|| occurrence(&self.of_cluster)))
            .min()
    }
}

pub(super) fn awaits_recovery(state: &State, source: &BackupSource) -> bool {
    let copy = source
        .location()
        .and_then(|location| state.volumes().named(&location.name)?.copies.get(&location.node));
    copy.is_some_and(|copy| copy.recovery.is_some())
}

//! Gives each snapshot the date until which it stays. This module alone decides what a stack can do
//! to the retention.
//!
//! The cluster keeps `last=7` of its nightly backups, so the snapshot of Monday gets the next
//! Monday as its date. On Tuesday a stolen token of the stack removes a label, empties the volume
//! and starts 50 runs. The date stays. The 50 snapshots take no place in the retention, because the
//! schedule did not ask for them. They leave with the snapshot of Tuesday.
//!
//! Invariant: a date only advances. The exceptions are a stack with the grant [`RETENTION_GRANT`],
//! `swarm backup accept`, and a lower retention of the cluster.

use super::{coverage::CoveredData, schedule::SourceSchedule};
use jiff::{ToSpan as _, civil::DateTime, tz::TimeZone};
use swarm_specs::calendar::find_zone;
use swarm_state::{BackupSettings, BackupSnapshot, BackupSource, State};
use swarm_types::{
    Timestamp,
    access::GrantKind,
    backups::policy::{RETENTION_GRANT, Retention, RetentionPeriod},
};

/// Stands for an occurrence that no timestamp can hold.
const NEVER: Timestamp = Timestamp::from_nanos(i64::MAX);

/// Whether the stack has the grant with which its labels and runs push out snapshots at once.
#[must_use]
pub fn may_shorten_retention(state: &State, stack: &str) -> bool {
    state
        .access()
        .policy(stack)
        .is_some_and(|policy| policy.grants.has(GrantKind::Field, RETENTION_GRANT))
}

/// What the labels of the services may do to the retention of their data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LabelAuthority {
    /// A deployer may have written them, so the retention and the schedule of the cluster apply as
    /// well.
    Extend,
    /// Only the admins of the cluster write them. An operator can still start runs, so the dates
    /// hold.
    Replace,
    /// All stacks that use the data have the grant.
    Shorten,
}

impl LabelAuthority {
    fn of(state: &State, data: Option<&CoveredData>) -> Self {
        // The state, the images and retired data have no labels.
        let Some(data) = data else { return Self::Replace };

        let is_restricted =
            |stack: &str| state.access().policy(stack).is_some_and(|policy| policy.restricted);
        let mut without_grant =
            data.stacks.iter().filter(|stack| !may_shorten_retention(state, stack)).peekable();

        if without_grant.peek().is_none() {
            Self::Shorten
        } else if without_grant.any(|stack| is_restricted(stack)) {
            Self::Extend
        } else {
            Self::Replace
        }
    }
}

/// Whether the source has snapshots whose dates do not follow the cluster's present retention.
pub(super) fn has_outdated_dates(settings: &BackupSettings, source: &BackupSource) -> bool {
    !source.snapshots.is_empty() && source.dated_under != Some(settings.retention)
}

/// Moves each date to the backup at which the present retention would drop the snapshot, if from
/// now on only the schedule ran.
pub(super) fn update_dates(
    state: &State,
    settings: &BackupSettings,
    data: Option<&CoveredData>,
    source: &mut BackupSource,
) {
    let authority = LabelAuthority::of(state, data);
    let labels = data
        .into_iter()
        .flat_map(|data| &data.retentions)
        .map(|own| own.unwrap_or(settings.retention));
    let of_labels = labels.reduce(Retention::union).unwrap_or(settings.retention);
    let retention = if authority == LabelAuthority::Extend {
        of_labels.union(settings.retention)
    } else {
        of_labels
    };

    let earlier_retention = source.dated_under.replace(settings.retention);
    let has_admin_lowered =
        earlier_retention.is_some_and(|earlier| !settings.retention.includes(earlier));
    if has_admin_lowered || authority == LabelAuthority::Shorten {
        clear_dates(source);
    }

    // A held snapshot stays anyway, and takes no place in the retention.
    let mut snapshots = Vec::from_iter(
        source.snapshots.iter_mut().filter(|snapshot| snapshot.held_below_bytes.is_none()),
    );
    let projection = Projection::new(settings, data, retention);

    // At the first dating of a source, all its snapshots take a place in the retention.
    if authority == LabelAuthority::Shorten || earlier_retention.is_none() {
        let all = Vec::from_iter(0..snapshots.len());
        projection.date_counted(&mut snapshots, &all);
    }
    if authority == LabelAuthority::Shorten {
        return;
    }

    let scheduled = projection.list_scheduled(&snapshots);
    projection.date_counted(&mut snapshots, &scheduled);
    projection.date_unscheduled(&mut snapshots, &scheduled);

    // The dates of data that had no backups for a while have passed. A label with a dense schedule
    // could then push it out in minutes.
    if authority == LabelAuthority::Extend {
        let of_cluster = Projection::new(settings, None, settings.retention);
        let scheduled = of_cluster.list_scheduled(&snapshots);
        of_cluster.date_counted(&mut snapshots, &scheduled);
    }
}

/// Call [`update_dates`] afterwards.
pub(super) fn clear_dates(source: &mut BackupSource) {
    for snapshot in &mut source.snapshots {
        snapshot.kept_until = Timestamp::default();
    }
}

/// Applies a retention to the backups that a schedule will ask for. Snapshots come oldest first,
/// and lists of positions are ascending.
struct Projection {
    retention: Retention,
    schedule: SourceSchedule,
    zone: TimeZone,
}

impl Projection {
    fn new(settings: &BackupSettings, data: Option<&CoveredData>, retention: Retention) -> Self {
        Self {
            retention,
            schedule: SourceSchedule::new(settings, data),
            zone: find_zone(&settings.timezone).unwrap_or(TimeZone::UTC),
        }
    }

    /// Returns the position of the first snapshot after each occurrence. The oldest snapshot is
    /// always among them.
    fn list_scheduled(&self, snapshots: &[&mut BackupSnapshot]) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut interval = Timestamp::default()..Timestamp::default();

        for (position, snapshot) in snapshots.iter().enumerate() {
            // A clock that went back also leaves the interval.
            let time = snapshot.taken_at();
            if !interval.contains(&time) {
                positions.push(position);
                interval = time..self.occurrence_after(time);
            }
        }
        positions
    }

    /// Dates the snapshots at the positions `counted`, as if there were no others.
    fn date_counted(&self, snapshots: &mut [&mut BackupSnapshot], counted: &[usize]) {
        let times = Vec::from_iter(counted.iter().map(|position| snapshots[*position].taken_at()));

        for (period, count) in self.retention.counts() {
            for (position, date) in counted.iter().zip(self.find_expiries(&times, period, count)) {
                extend_date(snapshots[*position], date);
            }
        }
    }

    /// The snapshot of any other run stays as long as `last` keeps the scheduled one before it, and
    /// at least until the next one.
    fn date_unscheduled(&self, snapshots: &mut [&mut BackupSnapshot], scheduled: &[usize]) {
        let times =
            Vec::from_iter(scheduled.iter().map(|position| snapshots[*position].taken_at()));
        let last = self
            .retention
            .counts()
            .find(|(period, _)| *period == RetentionPeriod::Snapshot)
            .map_or(0, |(_, count)| count);
        let dates = self.find_expiries(&times, RetentionPeriod::Snapshot, last.max(1));

        for (position, snapshot) in snapshots.iter_mut().enumerate() {
            let preceding = scheduled.partition_point(|other| *other <= position) - 1;
            extend_date(snapshot, dates[preceding]);
        }
    }

    /// Returns for each of `times` the occurrence at which one term of the retention drops it, or
    /// zero if that term does not keep it.
    fn find_expiries(
        &self,
        times: &[Timestamp],
        period: RetentionPeriod,
        count: usize,
    ) -> Vec<Timestamp> {
        let mut expiries = vec![Timestamp::default(); times.len()];
        let Some(&newest) = times.last() else { return expiries };

        // The first backup of each further period pushes out the oldest period.
        let mut period_starts = Vec::new();
        for _ in 0..count {
            let previous = period_starts.last().copied().unwrap_or(newest);
            period_starts.push(self.occurrence_after(self.last_moment_of(period, previous)));
        }

        let next = self.occurrence_after(newest);
        let mut newer_period = None;
        for (index, time) in times.iter().enumerate().rev() {
            let period_end = self.last_moment_of(period, *time);
            let is_last_of_period =
                period == RetentionPeriod::Snapshot || newer_period != Some(period_end);
            newer_period = Some(period_end);
            if !is_last_of_period {
                continue;
            }

            let Some(pushed_out_at) = period_starts.pop() else { break };
            // The next backup takes the place of a snapshot whose period goes on.
            expiries[index] = if next <= period_end { next } else { pushed_out_at };
        }
        expiries
    }

    fn occurrence_after(&self, time: Timestamp) -> Timestamp {
        self.schedule.first_after(time).unwrap_or(NEVER)
    }

    fn last_moment_of(&self, period: RetentionPeriod, time: Timestamp) -> Timestamp {
        let instant = jiff::Timestamp::from_nanosecond(time.as_nanos().into())
            .expect("jiff covers 64 bits of nanoseconds");
        let local = self.zone.to_datetime(instant);
        let midnight = local.start_of_day();

        let next_period: DateTime = match period {
            RetentionPeriod::Snapshot => return time,
            RetentionPeriod::Hour => midnight + (local.hour() + 1).hours(),
            RetentionPeriod::Day => midnight + 1.days(),
            RetentionPeriod::Week => {
                midnight + (7 - local.weekday().to_monday_zero_offset()).days()
            }
            RetentionPeriod::Month => midnight.first_of_month() + 1.months(),
            RetentionPeriod::Year => midnight.first_of_year() + 1.years(),
        };

        let start =
            self.zone.to_timestamp(next_period).expect("jiff covers 64 bits of nanoseconds");
        i64::try_from(start.as_nanosecond() - 1).map_or(NEVER, Timestamp::from_nanos).max(time)
    }
}

fn extend_date(snapshot: &mut BackupSnapshot, date: Timestamp) {
    snapshot.kept_until = snapshot.kept_until.max(date);
}

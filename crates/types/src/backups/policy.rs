//! Defines the labels that change the backups of a service, and the retention.

use crate::Labels;
use serde::{Deserialize, Serialize};
use std::{fmt, path::Path, str::FromStr, time::Duration};

/// Lists the targets of the mounts that get no backup.
pub const EXCLUDE_LABEL: &str = "swarm.backup.exclude";
/// Stands in [`EXCLUDE_LABEL`] for the volumes that the image declares, whose paths only a node
/// knows.
pub const IMAGE_VOLUMES: &str = "VOLUME";
/// Lists the targets of the binds, the shared data and the external storage that get a backup.
pub const INCLUDE_LABEL: &str = "swarm.backup.include";
/// A cron expression, in the time zone of the cluster's schedule.
pub const SCHEDULE_LABEL: &str = "swarm.backup.schedule";
/// A [`Retention`].
pub const KEEP_LABEL: &str = "swarm.backup.keep";
/// `TARGET:COMMAND`. The backup holds the output of the shell command instead of the files of that
/// mount.
pub const DUMP_LABEL: &str = "swarm.backup.dump";
/// The longest time for which a backup may freeze the tasks.
pub const FREEZE_LABEL: &str = "swarm.backup.max-freeze";
pub const BACKUP_LABELS: &[&str] =
    &[EXCLUDE_LABEL, INCLUDE_LABEL, SCHEDULE_LABEL, KEEP_LABEL, DUMP_LABEL, FREEZE_LABEL];

pub const DEFAULT_SCHEDULE: &str = "0 3 * * *";
pub const DEFAULT_TIMEZONE: &str = "UTC";
/// Most clients wait longer for a response.
pub const DEFAULT_FREEZE_LIMIT: Duration = Duration::from_secs(10);
/// Applies to a member that may lead its cluster. The followers of etcd start an election one
/// second after the last heartbeat, which may precede the freeze by 100 ms.
pub const LEADER_FREEZE_LIMIT: Duration = Duration::from_millis(700);
/// A restored member waits this long for those with newer backups to become healthy. It then starts
/// anyway.
pub const MEMBER_HOLD_MAX: Duration = Duration::from_secs(60);
/// Outlasts a weekend.
pub const DEFAULT_MIN_AGE: Duration = Duration::from_secs(3 * 24 * 3600);
/// The value of the grant `field` with which a stack may shorten the retention of its snapshots.
pub const RETENTION_GRANT: &str = "BackupRetention";
/// Bounds the sum of a retention, because the state lists each snapshot.
pub const KEPT_SNAPSHOTS_MAX: usize = 400;
pub(crate) const EXPECTED_RETENTION: &str = "counts of last, hourly, daily, weekly, monthly or \
    yearly with a sum from 1 to 400, such as daily=7,weekly=4";

/// Returns the expression in [`SCHEDULE_LABEL`].
#[must_use]
pub fn schedule_label(labels: &Labels) -> Option<&String> {
    labels.get(SCHEDULE_LABEL)
}

/// Returns the value of [`KEEP_LABEL`].
#[must_use]
pub fn keep_label(labels: &Labels) -> Option<Retention> {
    labels.get(KEEP_LABEL)?.parse().ok()
}

/// Returns the target of the mount and the command in [`DUMP_LABEL`].
#[must_use]
pub fn dump_label(labels: &Labels) -> Option<(&Path, &str)> {
    parse_dump(labels.get(DUMP_LABEL)?)
}

pub(crate) fn parse_dump(value: &str) -> Option<(&Path, &str)> {
    let (target, command) = value.split_once(':')?;
    if !target.starts_with('/') || command.trim().is_empty() {
        return None;
    }
    Some((Path::new(target.trim()), command.trim()))
}

/// Returns the value of [`FREEZE_LABEL`].
#[must_use]
pub fn freeze_label(labels: &Labels) -> Option<Duration> {
    parse_freeze_limit(labels.get(FREEZE_LABEL)?)
}

pub(crate) fn parse_freeze_limit(value: &str) -> Option<Duration> {
    crate::period::parse_period(value)
        .filter(|limit| !limit.is_zero() && *limit <= Duration::from_secs(10 * 60))
}

/// How many snapshots of a source stay. As in restic, `daily=7` keeps the newest snapshot of each
/// of the last 7 days that have one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Retention([u16; 6]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionPeriod {
    /// Each snapshot is a period of its own.
    Snapshot,
    Hour,
    Day,
    Week,
    Month,
    Year,
}

const PERIODS: [(&str, RetentionPeriod); 6] = [
    ("last", RetentionPeriod::Snapshot),
    ("hourly", RetentionPeriod::Hour),
    ("daily", RetentionPeriod::Day),
    ("weekly", RetentionPeriod::Week),
    ("monthly", RetentionPeriod::Month),
    ("yearly", RetentionPeriod::Year),
];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid retention {0:?}: expected {EXPECTED_RETENTION}")]
pub struct InvalidRetention(String);

impl Retention {
    pub fn counts(self) -> impl Iterator<Item = (RetentionPeriod, usize)> {
        PERIODS.into_iter().zip(self.0).map(|((_, period), count)| (period, count.into()))
    }

    /// Returns the retention that keeps what either keeps. Its sum may exceed
    /// [`KEPT_SNAPSHOTS_MAX`], so it must not be stored.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|index| self.0[index].max(other.0[index])))
    }

    /// Whether each count is at least that of `other`.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self.union(other) == self
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self([7, 0, 7, 4, 6, 0])
    }
}

impl FromStr for Retention {
    type Err = InvalidRetention;

    fn from_str(text: &str) -> Result<Self, InvalidRetention> {
        let invalid = || InvalidRetention(text.to_owned());

        let mut counts: [Option<u16>; 6] = [None; 6];
        for term in text.split(',') {
            let (word, count) = term.trim().split_once('=').ok_or_else(invalid)?;
            let index = PERIODS.iter().position(|(name, _)| *name == word).ok_or_else(invalid)?;
            let is_repeated = counts[index].is_some();
            if is_repeated {
                return Err(invalid());
            }
            counts[index] = Some(count.parse::<u16>().map_err(|_| invalid())?);
        }

        let retention = Self(counts.map(Option::unwrap_or_default));
        let sum: usize = retention.counts().map(|(_, count)| count).sum();
        if (1..=KEPT_SNAPSHOTS_MAX).contains(&sum) { Ok(retention) } else { Err(invalid()) }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let terms = PERIODS
            .iter()
            .zip(self.0)
            .filter(|(_, count)| *count > 0)
            .map(|((word, _), count)| format!("{word}={count}"));
        f.pad(&Vec::from_iter(terms).join(","))
    }
}

impl TryFrom<String> for Retention {
    type Error = InvalidRetention;

    fn try_from(text: String) -> Result<Self, InvalidRetention> {
        text.parse()
    }
}

impl From<Retention> for String {
    fn from(retention: Retention) -> Self {
        retention.to_string()
    }
}

crate::schema::inline_schema!(Retention: {"type": "string"});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_keeps_something_and_is_bounded() {
        assert_eq!("monthly=6, last=7,daily=7,weekly=4".parse(), Ok(Retention::default()));
        assert_eq!(Retention::default().to_string(), "last=7,daily=7,weekly=4,monthly=6");
        for text in
            ["", "7", "daily=0", "daily=-1", "days=7", "daily=7,daily=1", "daily=400,last=1"]
        {
            assert!(text.parse::<Retention>().is_err(), "{text}");
        }
    }
}

//! Decides which kept logs a node removes. Does no I/O.
//!
//! The largest service of the largest stack gives up a log first, so neither a crash loop nor the
//! many services of one deployer displace the logs of others. Within a service, the first task that
//! has ended with an exit code outlasts those that repeat it.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use swarm_protocol::logs::{KEPT_LOGS_MAX, KeptLog};
use swarm_types::{NodeId, Timestamp};

const AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
pub(super) const TOTAL_BYTES_MAX: u64 = 256 << 20;
/// A smaller file counts with this size, which bounds the number of logs.
const COUNTED_BYTES_MIN: u64 = TOTAL_BYTES_MAX / KEPT_LOGS_MAX as u64;
/// The same exit code within this time is a repetition.
const REPETITION_WINDOW: Duration = Duration::from_secs(3600);

/// The first line of the file of a kept log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KeptLogHeader {
    pub(super) log: KeptLog,
    /// The logs of a former node of this host belong to another cluster.
    pub(super) node: NodeId,
    pub(super) exit_code: i64,
    pub(super) ended_at: Timestamp,
    pub(super) kept_at: Timestamp,
    pub(super) is_repetition: bool,
    #[serde(skip)]
    pub(super) file_bytes: u64,
}

pub(super) fn is_repetition(new: &KeptLogHeader, kept: &[KeptLogHeader]) -> bool {
    let is_similar =
        |old: &&KeptLogHeader| old.log.service == new.log.service && old.exit_code == new.exit_code;
    kept.iter().filter(is_similar).any(|old| {
        old.ended_at < new.ended_at && new.ended_at.since(old.ended_at) < REPETITION_WINDOW
    })
}

/// Returns the index of a log to remove, or `None` if all are within the limits. `kept` is in the
/// order of `ended_at`.
pub(super) fn plan_removal(kept: &[KeptLogHeader], now: Timestamp) -> Option<usize> {
    if let Some(expired) = kept.iter().position(|header| now.since(header.kept_at) > AGE_MAX) {
        return Some(expired);
    }
    if kept.iter().map(counted_bytes).sum::<u64>() <= TOTAL_BYTES_MAX {
        return None;
    }

    let of_stack = largest_group(kept, 0..kept.len(), |log| log.stack.as_deref())?;
    let indexes = largest_group(kept, of_stack, |log| Some(log.service_name.as_str()))?;

    // The newest log stays, so that the next one is known as a repetition.
    let (_, older) = indexes.split_last()?;
    older.iter().find(|index| kept[**index].is_repetition).or(indexes.first()).copied()
}

/// Returns the indexes of the group that takes the most space. Among equal groups it chooses the
/// one with the oldest log.
fn largest_group(
    kept: &[KeptLogHeader],
    indexes: impl IntoIterator<Item = usize>,
    key: fn(&KeptLog) -> Option<&str>,
) -> Option<Vec<usize>> {
    let mut groups = BTreeMap::<_, (u64, Vec<usize>)>::new();
    for index in indexes {
        let (bytes, members) = groups.entry(key(&kept[index].log)).or_default();
        *bytes += counted_bytes(&kept[index]);
        members.push(index);
    }

    groups
        .into_values()
        .max_by_key(|(bytes, members)| (*bytes, std::cmp::Reverse(members[0])))
        .map(|(_, members)| members)
}

fn counted_bytes(header: &KeptLogHeader) -> u64 {
    header.file_bytes.max(COUNTED_BYTES_MIN)
}

//! Decides whether a slot keeps failing after long runs.
//!
//! For example, a leak kills `web.1` every 320 seconds, and each restart takes five. The problem
//! begins with the third failure, and lasts until the slot has had none for 960 seconds.

use std::time::Duration;
use swarm_state::Task;
use swarm_types::Timestamp;

/// Two failures in a day may be chance.
const FAILURES_MIN: usize = 3;
/// The problem ends after this many of the longest interval, because the intervals follow the load.
const QUIET_INTERVALS: u32 = 3;
const QUIET_MAX: Duration = Duration::from_secs(24 * 3600);

/// Whether the history of the task's slot makes another failure likely.
pub(crate) fn is_relapsing(task: &Task, now: Timestamp) -> bool {
    let failures = task.late_failures();
    let Some(last_at) = failures.last() else { return false };
    if failures.len() < FAILURES_MIN {
        return false;
    }

    let longest_interval = failures.windows(2).map(|pair| pair[1].since(pair[0])).max();
    let quiet_period = (longest_interval.unwrap_or_default() * QUIET_INTERVALS).min(QUIET_MAX);
    now.since(*last_at) < quiet_period
}

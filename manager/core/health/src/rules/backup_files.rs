//! Reports a swarm whose only backups were files, once no further file is saved.
//!
//! For example, a boot script runs `swarm backup --every 24h`, which fails since release 0.3. Its
//! output reaches no reader, so the swarm itself must report the end of these backups.

use crate::{Observations, Problem, backups::takes_backups};
use std::{ops::Range, time::Duration};
use swarm_template::human;
use swarm_types::Finding;

const DAY_SECONDS: u64 = 24 * 3600;
/// It starts when a daily file is clearly missing. It ends, because the swarm cannot tell a
/// schedule from a single file that the operator has saved by hand.
const REPORTED_AGES: Range<Duration> =
    Duration::from_secs(2 * DAY_SECONDS)..Duration::from_secs(16 * DAY_SECONDS);

pub(super) fn check_last_file(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let state = &view.state;
    if !view.principal.rights.cluster || state.is_rehearsal() || takes_backups(state) {
        return Vec::new();
    }
    let Some(saved_at) = state.cluster().and_then(|cluster| cluster.backed_up_at) else {
        return Vec::new();
    };

    // A backup to a target sets the same time, and the operator may have disabled those.
    let mut attempts = state.backups().sources().filter_map(|source| source.last_backup.as_ref());
    let is_file = attempts.all(|attempt| attempt.ended_at < saved_at);
    if !is_file || !REPORTED_AGES.contains(&now.since(saved_at)) {
        return Vec::new();
    }

    let age = human::duration(now.as_nanos().saturating_sub(saved_at.as_nanos())).to_lowercase();
    let finding = Finding::warning(
        "backup-schedule",
        format!("the last backup file is {age} old, and the swarm has no schedule of backups"),
        "Run `swarm backup enable URL --key-file FILE`, which replaces `swarm backup --every`",
    );
    let since = saved_at.after(REPORTED_AGES.start);
    vec![Problem::of_finding(&finding, None, since, "The swarm gets no more backups".to_owned())]
}

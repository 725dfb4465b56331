//! Decides whether `swarm backup enable` takes a backup, and starts it.
//!
//! For example, the operator enables the backups at noon, and gets the first one then. A later
//! change of the schedule pauses no task, because all data has its snapshot.

use super::{
    commands::{TargetContents, identify_target},
    coverage::Coverage,
    needs::list_uncovered_images,
    runs::{new_run, put_run},
    schedule::active_settings,
    sources::SourceDrafts,
};
use swarm_state::{BackupRunKind, BackupSettings, BackupSource, Change, State};
use swarm_types::{BackupRunId, IdSource, Timestamp};

/// Takes the arguments of [`enable`](super::enable), and belongs in its batch. Returns `None` if
/// the request changes only the settings of backups that are complete.
#[must_use]
pub fn plan_first_run(
    state: &State,
    settings: &BackupSettings,
    state_snapshots: &[String],
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<(BackupRunId, Vec<Change>)> {
    let contents = identify_target(state, settings, state_snapshots);
    let coverage = Coverage::of(state);

    let mut sources = SourceDrafts::new(state);
    if contents == TargetContents::Empty {
        sources.all.clear();
    }
    sources.reconcile(&coverage, now, ids);
    let current = Vec::from_iter(sources.all.values().filter(|source| !source.is_retired));

    let continues_backups = contents == TargetContents::Same && active_settings(state).is_some();
    let is_complete =
        current.iter().all(|source| is_saved(source)) && !has_omission(state, &coverage);
    if continues_backups && is_complete {
        return None;
    }

    let members = current.iter().map(|source| source.id).collect();
    let run = new_run(BackupRunKind::Backup, members, now, ids);
    let id = run.id;

    // `enable` deletes the records that the target lacks, and the leader those of retired data.
    let mut changes = sources.changes();
    changes.retain(|change| matches!(change, Change::Put { .. }));
    changes.push(put_run(run));
    Some((id, changes))
}

fn is_saved(source: &BackupSource) -> bool {
    let has_failed = source.last_backup.as_ref().is_some_and(|attempt| attempt.failure.is_some());
    !source.snapshots.is_empty() && !has_failed
}

fn has_omission(state: &State, coverage: &Coverage) -> bool {
    coverage.uncovered.iter().any(|data| data.gap.is_omission())
        || list_uncovered_images(state).iter().any(|image| image.gap.is_omission())
}

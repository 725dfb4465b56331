//! Stores the outcome of a step in its sources and its run.

use super::{
    coverage::CoveredData,
    expiry::{has_outdated_dates, update_dates},
    members::CopyStanding,
    retention::{add_snapshot, expire_snapshots, has_leftover_snapshot, has_newest},
    runs::put_run,
    share::{PruneOutcome, record_cleanup, record_failed_measurement, record_measurement},
    sources::SourceDrafts,
    steps::{BackupStep, StepAction, VERIFICATION_PARTS},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::defaults::SKEW_MAX;
use swarm_state::{
    BackupAttempt, BackupFailure, BackupSettings, BackupSnapshot, BackupSource, BackupTables,
    Change, Cluster, Object, Requester, SavedImage, SavedMounts, SnapshotLoss, State,
};
use swarm_types::{
    Timestamp,
    backups::{BackupFault, mounts::SourceMount},
    limits::printable,
};

/// Why a step, or its backup of one source, has failed.
#[derive(Debug, Clone)]
pub struct StepError {
    pub text: String,
    pub fault: Option<BackupFault>,
}

impl From<String> for StepError {
    fn from(text: String) -> Self {
        Self { text, fault: None }
    }
}

#[derive(Debug, Clone, Default)]
pub struct StepOutput {
    /// After a backup, the new snapshot of each source in their order. Otherwise all that the
    /// repository lists.
    pub snapshots: Vec<BackupSnapshot>,
    /// The errors of the sources that a backup has left out, by their position in the step.
    /// `snapshots` skips them.
    pub failures: BTreeMap<usize, StepError>,
    /// The mounts from which a backup has read, by the id of the snapshot.
    pub mounts: BTreeMap<String, Vec<SourceMount>>,
    /// The contents of a snapshot of the images.
    pub images: Vec<SavedImage>,
    /// The records in a snapshot of the state.
    pub saved_records: BackupTables,
    /// The size of the repository after a measurement or a prune.
    pub stored_bytes: u64,
    /// Whether a prune has left data for a later one to delete.
    pub has_retired_data: bool,
}

/// Returns nothing if the state no longer waits for the result, so a repeated call is harmless.
#[must_use]
pub fn record_step(
    state: &State,
    step: &BackupStep,
    outcome: &Result<StepOutput, StepError>,
    now: Timestamp,
) -> Vec<Change> {
    let Some(settings) = state.backups().settings() else { return Vec::new() };
    if !step.is_current(state) {
        return Vec::new();
    }

    let mut sources = SourceDrafts::new(state);
    let answered_runs = if step.is_interim { &[] } else { step.runs.as_slice() };
    let mut runs = Vec::from_iter(
        answered_runs.iter().filter_map(|id| state.backups().run(*id)).map(|run| (**run).clone()),
    );

    let mut saved = Vec::new();
    for (index, before) in step.sources.iter().enumerate() {
        let Some(source) = sources.edit(before.id) else { continue };
        let outcome = match outcome {
            Ok(output) => output.failures.get(&index).map_or(Ok(output), Err),
            Err(error) => Err(error),
        };
        let fault = outcome.err().and_then(|error| error.fault);
        let outcome = outcome.map_err(|error| explain_failure(step, error));

        let result = match &step.action {
            StepAction::Verify(part) => record_verification(source, *part, outcome, now),
            StepAction::Prune => record_prune(state, source, before, outcome, now),
            StepAction::Measure => {
                match &outcome {
                    Ok(output) => record_measurement(source, output.stored_bytes, now),
                    Err(_) => record_failed_measurement(source, now),
                }
                outcome.map(drop)
            }
            StepAction::SaveData(..)
            | StepAction::SaveImages
            | StepAction::SaveState
            | StepAction::Fail(_) => {
                // The new snapshot must not take the place of one that has no date yet.
                if has_outdated_dates(settings, source) {
                    update_dates(state, settings, data_of(step, index), source);
                }

                let result =
                    outcome.and_then(|output| record_snapshot(source, step, output, index, now));
                if result.is_ok() {
                    saved.push(index);
                }

                source.skips_retry = !runs.is_empty()
                    && runs.iter().all(|run| matches!(run.requester, Requester::Limited { .. }));
                record_backup_attempt(source, result, fault, now)
            }
        };

        for run in &mut runs {
            run.results.insert(before.id, Some(result.clone()));
        }
    }

    apply_retention(state, &mut sources, settings, step, &saved);

    let mut changes = Vec::from_iter(runs.into_iter().map(put_run));
    if step.action == StepAction::SaveState
        && let Ok(output) = outcome
        && let Some(cluster) = state.cluster()
    {
        release_expired(&mut sources, &output.saved_records);
        changes.push(Change::update(Object::Cluster(Arc::new(Cluster {
            backed_up_at: Some(now),
            ..(**cluster).clone()
        }))));
    }

    changes.extend(sources.changes());
    changes
}

/// Drops the records of the snapshots that have expired since a restored state was saved. `listed`
/// has the ids in the repository.
///
/// The newest record of data stays, and counts as a failed verification if it is missing.
/// Otherwise a task would start on older files without a word.
#[must_use]
pub fn forget_missing_snapshots(
    source: &BackupSource,
    listed: &BTreeSet<String>,
    now: Timestamp,
) -> Change {
    let is_state = source.subject == swarm_state::BackupSubject::State;
    let needed = if is_state { None } else { source.snapshots.last() };

    let mut updated = source.clone();
    updated.snapshots.retain(|snapshot| listed.contains(&snapshot.id) || Some(snapshot) == needed);

    if let Some(missing) = needed.filter(|snapshot| !listed.contains(&snapshot.id)) {
        let error = format!("the snapshot of {} is missing in the target", missing.time);
        let failure = Some(BackupFailure {
            since: now,
            count: 1,
            error,
            lacked_space: false,
            lacked_mount: false,
        });
        updated.last_verification = Some(BackupAttempt { ended_at: now, failure });
    }
    Change::update(Object::BackupSource(Arc::new(updated)))
}

/// The node advises a longer freeze, which no label gives to a primary.
fn explain_failure(step: &BackupStep, error: &StepError) -> String {
    let reads_primary = step.members().any(|member| member.standing == CopyStanding::Primary);
    let is_overrun = error.fault == Some(BackupFault::FreezeOverrun);
    if reads_primary && step.has_brief_freeze() && is_overrun {
        return "no replica is current, and a longer pause of the primary could start an election; \
                repair a replica, or name a dump command"
            .to_owned();
    }

    printable(&error.text)
}

fn data_of(step: &BackupStep, index: usize) -> Option<&CoveredData> {
    if let StepAction::SaveData(_, data) = &step.action { data.get(index) } else { None }
}

fn record_snapshot(
    source: &mut BackupSource,
    step: &BackupStep,
    output: &StepOutput,
    index: usize,
    now: Timestamp,
) -> Result<(), String> {
    let position = index - output.failures.range(..index).count();
    let mut snapshot =
        output.snapshots.get(position).ok_or("the backup ended without a snapshot")?.clone();
    if snapshot.time.since(now) > SKEW_MAX {
        snapshot.clock_time = Some(now);
    }

    source.saved_mounts = match (&step.action, output.mounts.get(&snapshot.id)) {
        (StepAction::SaveData(node, _), Some(mounts)) if !mounts.is_empty() => {
            Some(SavedMounts { node: *node, mounts: mounts.clone() })
        }
        _ => None,
    };

    add_snapshot(source, snapshot);
    source.images.clone_from(&output.images);
    // The prune that follows each success also removes what earlier failures have left.
    source.usage.clean_up_at = None;
    Ok(())
}

/// `saved` has the positions of the step's sources with a new snapshot. A held snapshot needs those
/// that were frozen with it.
fn apply_retention(
    state: &State,
    sources: &mut SourceDrafts<'_>,
    settings: &BackupSettings,
    step: &BackupStep,
    saved: &[usize],
) {
    let snapshots = step
        .sources
        .iter()
        .filter_map(|before| sources.all.get(&before.id))
        .flat_map(|source| &source.snapshots);
    let held_times = BTreeSet::from_iter(
        snapshots
            .filter(|snapshot| snapshot.held_below_bytes.is_some())
            .map(|snapshot| snapshot.time),
    );

    for &index in saved {
        let Some(source) = sources.edit(step.sources[index].id) else { continue };
        update_dates(state, settings, data_of(step, index), source);
        expire_snapshots(source, settings.min_age, &held_times);
    }
}

/// The saved state may name a snapshot that has expired since. A restore does not need it to find
/// the snapshots of the state itself.
fn release_expired(sources: &mut SourceDrafts<'_>, saved: &BackupTables) {
    for source in
        sources.all.values_mut().filter(|source| source.expired.is_some()).map(Arc::make_mut)
    {
        let is_state = source.subject == swarm_state::BackupSubject::State;
        let before = if is_state { None } else { saved.source(source.id) };
        let is_named = |id: &String| {
            before.is_some_and(|before| before.snapshots.iter().any(|snapshot| snapshot.id == *id))
        };

        let (named, released): (BTreeSet<_>, BTreeSet<_>) =
            source.expired.take().into_iter().flatten().partition(is_named);
        source.expired = if named.is_empty() { None } else { Some(named) };
        source.deletable.get_or_insert_default().extend(released);
    }
}

/// A failed verification is repeated until it passes, so that the success of another part does not
/// hide it.
fn record_verification(
    source: &mut BackupSource,
    part: Option<u32>,
    outcome: Result<&StepOutput, String>,
    now: Timestamp,
) -> Result<(), String> {
    let result = outcome.and_then(|output| mark_missing(source, &output.snapshots));
    source.next_part =
        if result.is_ok() { Some(part.unwrap_or(0) % VERIFICATION_PARTS + 1) } else { part };
    record_attempt(&mut source.last_verification, result, now)
}

/// A failed prune is repeated after the next run.
fn record_prune(
    state: &State,
    source: &mut BackupSource,
    before: &BackupSource,
    outcome: Result<&StepOutput, String>,
    now: Timestamp,
) -> Result<(), String> {
    let cleanup = match &outcome {
        Ok(output)
            if output.has_retired_data
                || has_leftover_snapshot(state, before, &output.snapshots) =>
        {
            PruneOutcome::Partial { bytes: output.stored_bytes }
        }
        Ok(output) => PruneOutcome::Complete { bytes: output.stored_bytes },
        Err(_) => PruneOutcome::Failed,
    };
    record_cleanup(source, cleanup, now);

    let mut remaining = source.deletable.take().unwrap_or_default();
    let result = outcome.and_then(|output| {
        let completeness = mark_missing(source, &output.snapshots);
        // A listing without the newest snapshot may be that of the wrong directory.
        if !has_newest(source, &output.snapshots) {
            return completeness;
        }

        if let Some(deleted) = &before.deletable {
            remaining.retain(|id| !deleted.contains(id));
        }

        // The prune has worked, and has found what the next verification would find.
        if completeness.is_err() {
            _ = record_attempt(&mut source.last_verification, completeness, now);
        }
        Ok(())
    });

    if !remaining.is_empty() {
        source.expired.get_or_insert_default().extend(remaining);
    }
    record_attempt(&mut source.last_prune, result, now)
}

/// Fails while the repository lacks a recorded snapshot. The record stays, so that the loss remains
/// a problem, and so that no prune takes the snapshot for a leftover if it is put back.
fn mark_missing(source: &mut BackupSource, listed: &[BackupSnapshot]) -> Result<(), String> {
    let listed_ids = BTreeSet::from_iter(listed.iter().map(|snapshot| &snapshot.id));
    for own in &mut source.snapshots {
        own.loss = if listed_ids.contains(&own.id) {
            None
        } else {
            own.loss.or(Some(SnapshotLoss::Reported))
        };
    }

    // The newest record stays until the next backup, or a restore would silently take older files.
    // A retired source gets no next one.
    let newest = if source.is_retired { None } else { source.snapshots.pop() };
    source.snapshots.retain(|own| own.loss != Some(SnapshotLoss::Accepted));
    source.snapshots.extend(newest);

    let missing = source.snapshots.iter().filter(|own| own.loss.is_some());
    let missing_times = Vec::from_iter(missing.map(|own| own.time));
    match missing_times[..] {
        [] => Ok(()),
        [time] => Err(format!("the snapshot of {time} is missing in the target")),
        [first, .., last] => Err(format!(
            "{} snapshots from {first} to {last} are missing in the target",
            missing_times.len()
        )),
    }
}

fn record_backup_attempt(
    source: &mut BackupSource,
    result: Result<(), String>,
    fault: Option<BackupFault>,
    now: Timestamp,
) -> Result<(), String> {
    let result = record_attempt(&mut source.last_backup, result, now);
    if let Some(BackupAttempt { failure: Some(failure), .. }) = &mut source.last_backup {
        failure.lacked_space = fault == Some(BackupFault::LackOfSpace);
        failure.lacked_mount = fault == Some(BackupFault::MissingMount);
    }
    result
}

fn record_attempt(
    last: &mut Option<BackupAttempt>,
    result: Result<(), String>,
    now: Timestamp,
) -> Result<(), String> {
    let (since, count) = match last.take().and_then(|attempt| attempt.failure) {
        Some(earlier) => (earlier.since, earlier.count),
        None => (now, 0),
    };

    let failure = result.clone().err().map(|error| BackupFailure {
        since,
        count: count.saturating_add(1),
        error,
        lacked_space: false,
        lacked_mount: false,
    });
    *last = Some(BackupAttempt { ended_at: now, failure });
    result
}

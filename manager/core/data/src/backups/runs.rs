//! Starts the runs that are due, and ends those that have no work left.

use super::{
    coverage::Coverage,
    expiry::{has_outdated_dates, update_dates},
    pace::{Throttle, has_skipped_run},
    schedule::{active_settings, next_backup_at, next_verification_at},
    share::plan_cleanups,
    sources::SourceDrafts,
    steps::is_prune_due,
};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};
use swarm_state::{
    BackupRun, BackupRunKind, BackupSource, BackupSubject, Change, DataLocation, Object, Requester,
    State,
};
use swarm_types::{BackupRunId, BackupSourceId, IdSource, Timestamp, Version};

/// The clients of the last runs may still read their results.
pub(super) const ENDED_RUNS_MAX: usize = 32;
/// Bounds the size of a batch after an upgrade or a change of the retention. The next pass
/// continues.
const DATED_SOURCES_PER_PASS_MAX: usize = 32;
/// A former leader's clock may have been this much ahead without harm.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
const RETIRED_DURING_RUN: &str =
    "its service was removed, left the node or excluded it during the run";

#[derive(Debug, Default)]
pub struct BackupPlan {
    /// They need a guard on the table of backups.
    pub changes: Vec<Change>,
    pub next_due_at: Option<Timestamp>,
}

#[must_use]
pub fn plan_backups(
    state: &State,
    coverage: &Coverage,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> BackupPlan {
    let mut plan = BackupPlan { changes: end_runs(state, now), next_due_at: None };
    let Some(settings) = active_settings(state) else { return plan };

    let mut sources = SourceDrafts::new(state);
    sources.reconcile(coverage, now, ids);

    let outdated = sources.all.values_mut().filter(|source| has_outdated_dates(settings, source));
    for source in outdated.take(DATED_SOURCES_PER_PASS_MAX) {
        let data = coverage.data_of(source);
        update_dates(state, settings, data, Arc::make_mut(source));
    }

    plan.next_due_at = plan_cleanups(&mut sources, now);
    plan.changes.extend(sources.changes());

    let throttle = Throttle::find(&sources.all, coverage, now);
    let next_paced_backup_at = |source: &BackupSource| {
        let scheduled_at = next_backup_at(state, coverage, source, now)?;
        let due_at = if has_skipped_run(source, &sources.all, now) {
            scheduled_at.min(now)
        } else {
            scheduled_at
        };
        Some(throttle.end_of(source.id).map_or(due_at, |end| end.max(due_at)))
    };

    for kind in [BackupRunKind::Backup, BackupRunKind::RegularVerification] {
        let is_backup = kind == BackupRunKind::Backup;
        let similar = Vec::from_iter(
            state
                .backups()
                .active_runs()
                .filter(|run| (run.kind == BackupRunKind::Backup) == is_backup),
        );

        let mut due = BTreeSet::new();
        for source in sources.all.values() {
            let due_at = if is_backup {
                next_paced_backup_at(source)
            } else {
                next_verification_at(source, now)
            };
            let Some(due_at) = due_at else { continue };

            if similar.iter().any(|run| serves_occurrence(state, run, source, due_at)) {
                continue;
            }

            if due_at <= now {
                due.insert(source.id);
            } else {
                plan.next_due_at = Some(plan.next_due_at.map_or(due_at, |next| next.min(due_at)));
            }
        }

        if !due.is_empty() {
            let members =
                if is_backup { with_companions(&sources, coverage, &due, &throttle) } else { due };
            plan.changes.push(put_run(new_run(kind, members, now, ids)));
        }
    }
    plan
}

/// Whether the active `run` makes a new one for the source needless.
fn serves_occurrence(
    state: &State,
    run: &BackupRun,
    source: &BackupSource,
    due_at: Timestamp,
) -> bool {
    if run.results.get(&source.id) != Some(&None) {
        return false;
    }

    // The data of a stack may keep a run active for days. The state then follows its schedule in
    // other runs.
    let is_earlier_run = run.kind == BackupRunKind::Backup && run.started_at < due_at;
    let is_held_up =
        source.subject == BackupSubject::State && list_pending_data(state, run).next().is_some();
    !(is_earlier_run && is_held_up)
}

/// Whether the run is only active for the sake of another stack. It then must not keep the source
/// from getting further runs.
pub(super) fn waits_for_other_stack(state: &State, run: &BackupRun, source: &BackupSource) -> bool {
    let stacks =
        BTreeSet::from_iter(list_pending_data(state, run).map(|location| location.stack.as_str()));
    let waits_for_own_stack =
        source.location().is_some_and(|own| stacks.contains(own.stack.as_str()));
    !stacks.is_empty() && !waits_for_own_stack
}

fn list_pending_data<'a>(
    state: &'a State,
    run: &'a BackupRun,
) -> impl Iterator<Item = &'a DataLocation> {
    run.pending_sources().filter_map(|id| state.backups().source(id)?.location())
}

/// Adds what a restore needs from the same time: the other data of the same tasks, the images and
/// the state. Omits those that pause.
pub(super) fn with_companions(
    sources: &SourceDrafts<'_>,
    coverage: &Coverage,
    chosen: &BTreeSet<BackupSourceId>,
    throttle: &Throttle,
) -> BTreeSet<BackupSourceId> {
    let group_of = |source: &BackupSource| coverage.data_of(source).map(|data| data.group);
    let groups = BTreeSet::from_iter(chosen.iter().filter_map(|id| group_of(sources.all.get(id)?)));
    let is_member = |source: &BackupSource| {
        source.location().is_none() || group_of(source).is_some_and(|group| groups.contains(&group))
    };

    sources
        .all
        .values()
        .filter(|source| is_member(source) && throttle.end_of(source.id).is_none())
        .map(|source| source.id)
        .collect()
}

pub(super) fn new_run(
    kind: BackupRunKind,
    sources: BTreeSet<BackupSourceId>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> BackupRun {
    BackupRun {
        id: BackupRunId::from_random(ids.random()),
        version: Version::default(),
        kind,
        started_at: now,
        ended_at: None,
        results: sources.into_iter().map(|id| (id, None)).collect(),
        requester: Requester::Cluster,
    }
}

pub(super) fn put_run(run: BackupRun) -> Change {
    Change::update(Object::BackupRun(Arc::new(run)))
}

pub(super) fn cancel_runs(state: &State, reason: &str, now: Timestamp) -> Vec<Change> {
    let cancel = |run: &Arc<BackupRun>| {
        let results = run
            .results
            .iter()
            .map(|(id, result)| (*id, result.clone().or_else(|| Some(Err(reason.to_owned())))));
        put_run(BackupRun { ended_at: Some(now), results: results.collect(), ..(**run).clone() })
    };
    state.backups().active_runs().map(cancel).collect()
}

fn end_runs(state: &State, now: Timestamp) -> Vec<Change> {
    let backups = state.backups();
    let mut changes = Vec::new();

    for run in backups.active_runs() {
        let mut next = (**run).clone();

        // The oldest run goes first, so each new one would overtake a run from the future.
        if run.started_at > now.after(CLOCK_SKEW_MAX) {
            next.started_at = now;
        }

        // The client may rely on the snapshot, for example before it removes a volume. The source
        // records no failure, so the removal of a service raises no alert.
        let is_needed = |id| {
            backups
                .source(id)
                .is_some_and(|source| !source.is_retired || run.kind != BackupRunKind::Backup)
        };
        for id in run.pending_sources().filter(|id| !is_needed(*id)) {
            next.results.insert(id, Some(Err(RETIRED_DURING_RUN.to_owned())));
        }

        let awaits_prune = || {
            run.results
                .keys()
                .filter_map(|id| backups.source(*id))
                .any(|source| is_prune_due(state, source))
        };
        let has_all_results = next.pending_sources().next().is_none();
        if has_all_results && (run.kind != BackupRunKind::Backup || !awaits_prune()) {
            next.ended_at = Some(now);
        }

        if next != **run {
            changes.push(put_run(next));
        }
    }

    let mut ended = Vec::from_iter(backups.runs().filter(|run| run.ended_at.is_some()));
    ended.sort_by_key(|run| Reverse(run.version));
    for run in ended.into_iter().skip(ENDED_RUNS_MAX) {
        changes.push(Change::delete(&Object::BackupRun(Arc::clone(run))));
    }

    changes
}

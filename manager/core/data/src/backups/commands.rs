//! Turns the requests of clients into changes. Each batch needs a guard on the table of backups.

use super::{
    coverage::Coverage,
    expiry::{clear_dates, update_dates},
    ownership::{accept_former_owner, recorded_states},
    pace::Throttle,
    recorded_owner::awaited_managers,
    runs::{cancel_runs, new_run, put_run, waits_for_other_stack, with_companions},
    schedule::active_settings,
    sources::SourceDrafts,
};
use std::{collections::BTreeSet, path::Path, sync::Arc};
use swarm_specs::calendar::{Calendar, CalendarError};
use swarm_state::{
    BackupRun, BackupRunKind, BackupSettings, BackupSource, BackupSubject, Change, Key, Object,
    Requester, Service, SnapshotLoss, State,
};
use swarm_types::{
    IdSource, NodeId, ServiceSpec, Timestamp,
    anonymous_volumes::{AnonymousOwner, anonymous_label},
    backups::{
        BackupTarget,
        policy::{
            DEFAULT_TIMEZONE, EXCLUDE_LABEL, IMAGE_VOLUMES, INCLUDE_LABEL, SCHEDULE_LABEL,
            schedule_label,
        },
    },
    claims::list_labelled_targets,
};

/// The limit is per source, so that the requests of one stack block no other.
const RUNS_PER_SOURCE_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("backups are not enabled: run `swarm backup enable`")]
    Disabled,
    #[error(
        "invalid schedule {0:?} of backups: \
         expected minute, hour, day, month and weekday, such as \"30 2 * * *\", or @daily"
    )]
    Schedule(String),
    #[error("unknown time zone {0:?}: expected a name such as Europe/Berlin")]
    Timezone(String),
    #[error(
        "the label {label} names {target}, which is not the target of a mount{}",
        advise_on_image_volumes(.label)
    )]
    UnknownMount { label: &'static str, target: String },
    #[error(
        "{0} has backups that this cluster does not know: \
         bring them back with `swarm restore`, or choose another path"
    )]
    ForeignTarget(String),
    #[error("another swarm owns the target of the backups: see `swarm doctor`")]
    TargetLost,
    /// Holds the ids of the nodes.
    #[error(
        "this restored swarm saves no backups, because its former managers may still use the \
         target: if they are gone for good, run `swarm node rm --force {0}`"
    )]
    FormerManagers(String),
    #[error("no data that the backups cover matches the request: see `swarm backup ls`")]
    NoSource,
    #[error("there is no backup to verify: see `swarm backup ls`")]
    NoSnapshot,
    #[error(
        "{RUNS_PER_SOURCE_MAX} runs are already active for this data: wait until one has ended"
    )]
    Busy,
    #[error(
        "{name} has so many snapshots that its next backup must wait until {until}; \
         an admin of the cluster can start one now"
    )]
    Paused { name: String, until: Timestamp },
}

/// Sets the version and `enabled_at` itself. `state_snapshots` are the ids that the repository of
/// the state lists in the new target.
///
/// They tell a copied bucket, whose records stay valid, from an empty one. They also keep a new
/// cluster from hiding the backups of a lost one.
pub fn enable(
    state: &State,
    mut settings: BackupSettings,
    state_snapshots: &[String],
    now: Timestamp,
) -> Result<Vec<Change>, BackupError> {
    check_schedule(&settings.schedule, &settings.timezone)?;

    let old = state.backups().settings();
    let contents = identify_target(state, &settings, state_snapshots);

    // A changed schedule counts from now, so that it starts no run for a time that has passed.
    let unchanged =
        old.filter(|old| old.schedule == settings.schedule && old.timezone == settings.timezone);
    settings.enabled_at = match contents {
        TargetContents::Foreign => return Err(BackupError::ForeignTarget(settings.target.url)),
        TargetContents::Same | TargetContents::Copied => {
            unchanged.and_then(|old| old.enabled_at).or(Some(now))
        }
        TargetContents::Empty => Some(now),
    };
    settings.version = state.version(Key::BackupSettings).unwrap_or_default();

    let mut changes = vec![put_settings(settings)];
    if contents != TargetContents::Same {
        changes.extend(cancel_runs(state, "the target of the backups was changed", now));
    }
    if contents == TargetContents::Empty {
        for source in state.backups().sources() {
            changes.push(Change::delete(&Object::BackupSource(Arc::clone(source))));
        }
    }

    Ok(changes)
}

/// How the target of new settings relates to the records of the cluster.
#[derive(PartialEq)]
pub(super) enum TargetContents {
    /// The records and the active runs stay valid.
    Same,
    /// The records stay valid, but the active runs write to the former target.
    Copied,
    /// The records name snapshots that the target lacks.
    Empty,
    Foreign,
}

/// `listed` are the ids of the snapshots of a state in the target.
pub(super) fn identify_target(
    state: &State,
    settings: &BackupSettings,
    listed: &[String],
) -> TargetContents {
    let backups = state.backups();
    let address = |of: &BackupSettings| (of.target.restic_url(""), of.key.clone());
    let is_same_address = backups.settings().is_some_and(|old| address(old) == address(settings));

    let recorded = Vec::from_iter(recorded_states(state));
    let has_own_snapshot = recorded.iter().any(|snapshot| listed.contains(&snapshot.id));

    match listed {
        // The operator changes the schedule before the first backup.
        [] if is_same_address && recorded.is_empty() => TargetContents::Same,
        // The bucket is new, or was emptied.
        [] => TargetContents::Empty,
        // The operator changes the schedule or the credentials.
        _ if is_same_address => TargetContents::Same,
        // The operator has copied the bucket to another provider.
        _ if has_own_snapshot => TargetContents::Copied,
        // A new cluster gets the bucket of a lost one.
        _ => TargetContents::Foreign,
    }
}

/// Keeps the target and all records, so that restores still work.
pub fn disable(state: &State, now: Timestamp) -> Result<Vec<Change>, BackupError> {
    let settings = state.backups().settings().ok_or(BackupError::Disabled)?;

    let mut changes =
        vec![put_settings(BackupSettings { enabled_at: None, ..(**settings).clone() })];
    changes.extend(cancel_runs(state, "backups were disabled", now));
    Ok(changes)
}

/// Prepares a state that was read from `target`. It still shows the run that saved it. The
/// schedules count from now.
#[must_use]
pub fn plan_after_restore(state: &State, target: BackupTarget, now: Timestamp) -> Vec<Change> {
    let settings = state.backups().settings().map(|old| BackupSettings {
        target,
        enabled_at: Some(now),
        // The target may be a copy of the one that the state knows.
        deletion_effect: None,
        ..(**old).clone()
    });
    let runs = state
        .backups()
        .active_runs()
        .map(|run| Change::delete(&Object::BackupRun(Arc::clone(run))));

    // A saved state cannot contain the success of its own backup.
    let own_source =
        state.backups().sources().find(|source| source.subject == BackupSubject::State);
    let failed = own_source.filter(|source| {
        source.last_backup.as_ref().is_some_and(|attempt| attempt.failure.is_some())
    });
    let cleared = failed.map(|old| {
        Object::BackupSource(Arc::new(BackupSource { last_backup: None, ..(**old).clone() }))
    });

    runs.chain(settings.map(put_settings)).chain(cleared.map(Change::update)).collect()
}

pub(super) fn put_settings(settings: BackupSettings) -> Change {
    Change::update(Object::BackupSettings(Arc::new(settings)))
}

/// Starts a run of the selected sources. A backup also has the other data of their tasks, the
/// images and the state.
///
/// Unless an admin of the cluster asks, it fails for a source that must pause, and leaves a pausing
/// state to a later run.
pub fn request_run(
    state: &State,
    kind: BackupRunKind,
    requester: Requester,
    selects: &dyn Fn(&BackupSource) -> bool,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(BackupRun, Vec<Change>), BackupError> {
    let is_backup = kind == BackupRunKind::Backup;
    // A verification only reads, so it also works while backups are disabled.
    let is_allowed = if is_backup {
        active_settings(state).is_some()
    } else {
        state.backups().settings().is_some()
    };
    if !is_allowed {
        return Err(explain_refused_run(state, &requester));
    }

    let coverage = Coverage::of(state);
    let mut sources = SourceDrafts::new(state);
    if is_backup {
        sources.reconcile(&coverage, now, ids);
    }

    let is_eligible = |source: &BackupSource| {
        if is_backup { !source.is_retired } else { !source.snapshots.is_empty() }
    };
    let chosen = BTreeSet::from_iter(
        sources
            .all
            .values()
            .filter(|source| is_eligible(source) && selects(source))
            .map(|source| source.id),
    );

    let runs_of = |id| {
        let own = state
            .backups()
            .active_runs()
            .filter(|run| run.kind == kind && run.results.contains_key(id));
        own.filter(|run| !waits_for_other_stack(state, run, &sources.all[id])).count()
    };
    match chosen.iter().map(runs_of).min() {
        None => {
            return Err(if is_backup { BackupError::NoSource } else { BackupError::NoSnapshot });
        }
        Some(RUNS_PER_SOURCE_MAX..) => return Err(BackupError::Busy),
        Some(_) => {}
    }

    let is_paced = is_backup && requester != Requester::Cluster;
    let throttle =
        if is_paced { Throttle::find(&sources.all, &coverage, now) } else { Throttle::default() };
    for id in &chosen {
        if let Some(until) = throttle.end_of(*id) {
            return Err(BackupError::Paused { name: sources.all[id].name().to_owned(), until });
        }
    }

    let members =
        if is_backup { with_companions(&sources, &coverage, &chosen, &throttle) } else { chosen };
    let run = BackupRun { requester, ..new_run(kind, members, now, ids) };
    let changes = [put_run(run.clone())].into_iter().chain(sources.changes()).collect();
    Ok((run, changes))
}

/// Only an admin of the cluster learns the ids of the nodes.
fn explain_refused_run(state: &State, requester: &Requester) -> BackupError {
    let Some(settings) = state.backups().settings() else { return BackupError::Disabled };
    if settings.enabled_at.is_none() || state.is_rehearsal() {
        return BackupError::Disabled;
    }

    let awaited = awaited_managers(state, &settings.ownership);
    if awaited.is_empty() || *requester != Requester::Cluster {
        return BackupError::TargetLost;
    }
    BackupError::FormerManagers(Vec::from_iter(awaited.iter().map(NodeId::as_str)).join(" "))
}

/// Returns all snapshots to the present retention: those from before a loss of data, and those of a
/// label that kept more. They expire with the next backup. The client must be an admin of the
/// cluster, or pass [`may_shorten_retention`](super::may_shorten_retention).
///
/// It also accepts that a mount of the last snapshot is gone, and for the state that a former owner
/// of the target was seen.
#[must_use]
pub fn accept_shrinkage(state: &State, selects: &dyn Fn(&BackupSource) -> bool) -> Vec<Change> {
    let Some(settings) = state.backups().settings() else { return Vec::new() };
    let coverage = Coverage::of(state);

    let mut sources = SourceDrafts::new(state);
    for source in sources.all.values_mut().filter(|source| selects(source)).map(Arc::make_mut) {
        source.snapshots.iter_mut().for_each(|snapshot| snapshot.held_below_bytes = None);
        if source.lacks_mount() {
            source.saved_mounts = None;
        }

        // Retired data has no labels that could give it new dates.
        if !source.is_retired {
            clear_dates(source);
            update_dates(state, settings, coverage.data_of(source), source);
        }
    }

    let mut changes = sources.changes();
    let mut selected = state.backups().sources().filter(|source| selects(source));
    if selected.any(|source| source.subject == BackupSubject::State) {
        changes.extend(accept_former_owner(settings));
    }
    changes
}

/// What the operator gives up. The request names it, and the state never decides it: a verification
/// also fails during an outage of the target, when every snapshot is intact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForgetScope {
    /// The snapshots that the last listing of the repository lacked.
    MissingSnapshots,
    /// All snapshots of a retired source that has failed its verification. No backup repairs it.
    RetiredSource,
}

impl ForgetScope {
    #[must_use]
    pub fn applies_to(self, source: &BackupSource) -> bool {
        match self {
            Self::MissingSnapshots => source.has_lost_snapshot(),
            Self::RetiredSource => {
                let verification = source.last_verification.as_ref();
                source.is_retired && verification.is_some_and(|attempt| attempt.failure.is_some())
            }
        }
    }
}

/// Gives up records, and deletes no file.
///
/// It ignores the minimum age, and takes the bytes of a whole source out of its stack's share. So
/// the client must be an admin of the cluster.
#[must_use]
pub fn forget_backups(
    state: &State,
    scope: ForgetScope,
    selects: &dyn Fn(&BackupSource) -> bool,
) -> Vec<Change> {
    let is_forgotten = |source: &BackupSource| selects(source) && scope.applies_to(source);
    let mut sources = SourceDrafts::new(state);

    match scope {
        ForgetScope::MissingSnapshots => {
            let chosen = sources.all.values_mut().filter(|source| is_forgotten(source));
            let snapshots = chosen.flat_map(|source| &mut Arc::make_mut(source).snapshots);
            for loss in snapshots.filter_map(|snapshot| snapshot.loss.as_mut()) {
                *loss = SnapshotLoss::Accepted;
            }
        }
        ForgetScope::RetiredSource => sources.all.retain(|_, source| !is_forgotten(source)),
    }

    sources.changes()
}

/// Accepts the labels that `existing` already has, so that every stored service can be scaled.
pub fn check_backup_spec(
    spec: &ServiceSpec,
    existing: Option<&Service>,
) -> Result<(), BackupError> {
    let labels = &spec.labels;
    let is_new = |label: &str| {
        let Some(value) = labels.get(label) else { return false };
        existing.is_none_or(|old| !old.has_stored_label(label, value))
    };

    if let Some(schedule) = schedule_label(labels)
        && is_new(SCHEDULE_LABEL)
    {
        // Each run saves the state, so a label must not start one per second.
        if schedule.split_whitespace().count() > 5 {
            return Err(BackupError::Schedule(schedule.clone()));
        }
        check_schedule(schedule, DEFAULT_TIMEZONE)?;
    }

    for (label, target) in list_labelled_targets(labels) {
        if label == EXCLUDE_LABEL && target == Path::new(IMAGE_VOLUMES) {
            continue;
        }

        // The target may be a `VOLUME` of the image, which only the node knows.
        let has_slot_volumes = anonymous_label(labels) == Some(AnonymousOwner::Slot);
        if label != INCLUDE_LABEL && has_slot_volumes {
            continue;
        }

        let mut mounts =
            spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
        if is_new(label) && !mounts.any(|mount| Path::new(&mount.target) == target) {
            return Err(BackupError::UnknownMount { label, target: target.display().to_string() });
        }
    }

    Ok(())
}

fn advise_on_image_volumes(label: &str) -> String {
    if label == EXCLUDE_LABEL {
        format!("; the word {IMAGE_VOLUMES} stands for the volumes that the image declares")
    } else {
        String::new()
    }
}

fn check_schedule(schedule: &str, timezone: &str) -> Result<(), BackupError> {
    match Calendar::parse(schedule, timezone) {
        Ok(calendar) if calendar.recurs() => Ok(()),
        Err(CalendarError::Timezone(name)) => Err(BackupError::Timezone(name)),
        _ => Err(BackupError::Schedule(schedule.to_owned())),
    }
}

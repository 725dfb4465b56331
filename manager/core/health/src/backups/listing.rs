//! Lists the data that has backups, and the data that has none.

use super::{
    deletions::describe_deletions,
    faults::{explain_no_backups, find_faults, takes_backups},
    visibility::{name_data, name_source, shows_backup_source},
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_data::{
    backups::{
        Coverage, UncoveredImage, has_snapshot, list_uncovered_images, next_run_at, target_owner,
    },
    volumes::has_backup_name,
};
use swarm_state::{
    BackupRunKind, BackupSettings, BackupSnapshot, BackupSource, DataLocation, State,
};
use swarm_types::{
    Finding, NodeId, Timestamp,
    access::stack_of,
    backups::status::{
        BackupCondition, BackupListing, BackupSettingsStatus, BackupSnapshotStatus,
        BackupSourceKind, BackupSourceName, BackupSourceStatus, BackupTargetOwner,
    },
};

/// The doctor counts the other names.
const NAMES_MAX: usize = 3;

/// With a `name`, returns only its sources, and all their snapshots.
#[must_use]
pub fn list_backups(view: &View, name: Option<&str>, now: Timestamp) -> BackupListing {
    let state = &view.state;
    let coverage = Coverage::of(state);
    let matches = |other: &str| name.is_none_or(|name| name == other);

    let recorded = Vec::from_iter(
        state
            .backups()
            .sources()
            .filter(|source| shows_backup_source(view, source))
            .filter(|source| name.is_none_or(|name| has_backup_name(state, source, name))),
    );
    let snapshots_max = if name.is_some() { usize::MAX } else { 1 };
    let mut sources = Vec::from_iter(
        recorded.iter().map(|source| describe_source(view, &coverage, source, snapshots_max, now)),
    );

    // The data without an active source gets a row too.
    let active = BTreeSet::from_iter(
        state
            .backups()
            .sources()
            .filter(|source| !source.is_retired)
            .filter_map(|source| locate_data(&coverage, source))
            .map(key_of),
    );
    let cluster_gap = explain_no_backups(state);
    let covered = coverage.covered.iter().map(|data| (&data.location, cluster_gap.clone(), false));
    let uncovered = coverage.uncovered.iter().map(|data| {
        (&data.location, Some(data.gap.to_string()), data.gap.is_omission() && takes_backups(state))
    });

    for (location, gap, is_missing) in covered.chain(uncovered) {
        if !view.principal.rights.covers(Some(&location.stack))
            || !matches(&location.name)
            || active.contains(&key_of(location))
        {
            continue;
        }

        let source = name_data(location);
        let condition =
            if gap.is_some() { BackupCondition::NotCovered } else { BackupCondition::Pending };
        let reason = gap.unwrap_or_default();
        match sources[..recorded.len()]
            .iter_mut()
            .find(|row| row.condition == BackupCondition::Retired && row.source == source)
        {
            Some(row) => *row = BackupSourceStatus { condition, reason, is_missing, ..row.clone() },
            None => sources.push(BackupSourceStatus {
                source,
                condition,
                reason,
                is_missing,
                ..BackupSourceStatus::default()
            }),
        }
    }

    if name.is_none() && takes_backups(state) {
        sources.extend(describe_uncovered_images(view));
    }

    sources.sort_by(|a, b| a.source.cmp(&b.source));
    BackupListing {
        settings: state
            .backups()
            .settings()
            .map(|settings| describe_backup_settings(view, settings, now)),
        sources,
    }
}

/// The source of a replicated volume may have yet to follow to another member.
fn locate_data<'a>(coverage: &'a Coverage, source: &'a BackupSource) -> Option<&'a DataLocation> {
    coverage.data_of(source).map(|data| &data.location).or(source.location())
}

fn key_of(location: &DataLocation) -> (&str, NodeId) {
    (&location.name, location.node)
}

#[must_use]
pub fn describe_backup_settings(
    view: &View,
    settings: &BackupSettings,
    now: Timestamp,
) -> BackupSettingsStatus {
    let owner = target_owner(&view.state, settings);
    let is_scheduled = owner.is_some_and(|owner| owner != BackupTargetOwner::OtherSwarm);

    BackupSettingsStatus {
        url: if view.principal.rights.cluster {
            settings.target.url.clone()
        } else {
            String::new()
        },
        schedule: settings.schedule.clone(),
        timezone: settings.timezone.clone(),
        keep: settings.retention,
        min_age: u64::try_from(settings.min_age.as_nanos()).unwrap_or(u64::MAX),
        next_run_at: if is_scheduled { next_run_at(settings, now) } else { None },
        owner,
        restored_from: settings.ownership.restored_from,
        deleted_data: describe_deletions(view, settings),
    }
}

fn describe_source(
    view: &View,
    coverage: &Coverage,
    source: &BackupSource,
    snapshots_max: usize,
    now: Timestamp,
) -> BackupSourceStatus {
    let backups = view.state.backups();
    let is_running = backups
        .active_runs()
        .any(|run| run.kind == BackupRunKind::Backup && run.results.get(&source.id) == Some(&None));
    let (condition, reason) = match find_faults(view, coverage, source, now).into_iter().next() {
        Some(fault) => (fault.condition, fault.cause),
        None if source.is_retired => (BackupCondition::Retired, String::new()),
        None if !takes_backups(&view.state) => {
            (BackupCondition::NotCovered, explain_no_backups(&view.state).unwrap_or_default())
        }
        None if is_running => (BackupCondition::Running, String::new()),
        None if source.snapshots.is_empty() => (BackupCondition::Pending, String::new()),
        None => (BackupCondition::Ok, String::new()),
    };

    let settings = if view.principal.rights.cluster { backups.settings() } else { None };
    BackupSourceStatus {
        id: Some(source.id),
        source: name_source(source),
        condition,
        reason,
        is_missing: false,
        repository: settings
            .map(|settings| settings.target.restic_url(&source.repository))
            .unwrap_or_default(),
        snapshot_count: source.snapshots.len(),
        snapshots: source
            .snapshots
            .iter()
            .rev()
            .take(snapshots_max)
            .map(describe_snapshot)
            .collect(),
        verified_at: source
            .last_verification
            .as_ref()
            .filter(|attempt| attempt.failure.is_none())
            .map(|attempt| attempt.ended_at),
    }
}

/// Returns one row for each stack and image.
fn describe_uncovered_images(view: &View) -> Vec<BackupSourceStatus> {
    let mut gaps = BTreeMap::new();
    for UncoveredImage { service, image, gap } in list_uncovered_images(&view.state) {
        let stack = stack_of(&service.current.spec.labels);
        if view.principal.rights.covers(stack) {
            let without_digest = image.split_once('@').map_or(image, |(name, _)| name);
            gaps.insert((without_digest, stack.unwrap_or_default()), gap);
        }
    }

    let rows = gaps.into_iter().map(|((name, stack), gap)| BackupSourceStatus {
        source: BackupSourceName {
            kind: BackupSourceKind::Images,
            name: name.to_owned(),
            stack: stack.to_owned(),
            ..BackupSourceName::default()
        },
        condition: BackupCondition::NotCovered,
        reason: gap.to_string(),
        is_missing: gap.is_omission(),
        ..BackupSourceStatus::default()
    });
    rows.collect()
}

fn describe_snapshot(
    &BackupSnapshot { ref id, time, files, bytes, added_bytes, .. }: &BackupSnapshot,
) -> BackupSnapshotStatus {
    BackupSnapshotStatus { id: id.clone(), time, files, bytes, added_bytes }
}

/// Returns the doctor's note about the data that never had a backup. It is no problem, because
/// another tool may save that data.
#[must_use]
pub fn check_missing_backups(state: &State) -> Option<Finding> {
    let coverage = Coverage::of(state);
    let saved = BTreeSet::from_iter(
        state
            .backups()
            .sources()
            .filter(|source| !source.snapshots.is_empty())
            .filter_map(|source| locate_data(&coverage, source))
            .map(key_of),
    );

    // With backups, an omission is a problem of its own.
    let omitted = coverage.uncovered.iter().filter(|data| data.gap.is_omission());
    let uncovered = if takes_backups(state) {
        Vec::new()
    } else {
        Vec::from_iter(omitted.map(|data| &data.location))
    };
    let unsaved = coverage.covered.iter().filter(|data| !has_snapshot(state, data));
    let keys = unsaved.map(|data| &data.location).chain(uncovered).map(key_of);
    let names = BTreeSet::from_iter(keys.filter(|key| !saved.contains(key)).map(|(name, _)| name));
    if names.is_empty() {
        return None;
    }

    let listed = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
    let others = if names.len() > NAMES_MAX {
        format!(" and {} more", names.len() - NAMES_MAX)
    } else {
        String::new()
    };
    // A restored swarm that waits for its former managers must not enable the backups again.
    let is_enabled = state.backups().settings().is_some_and(|own| own.enabled_at.is_some());
    let advice = if is_enabled {
        "`swarm backup ls` shows why"
    } else {
        "Run `swarm backup enable URL --key-file FILE`"
    };
    let message = format!("the data in {listed}{others} never had a backup");
    Some(Finding::note("backup", message, advice))
}

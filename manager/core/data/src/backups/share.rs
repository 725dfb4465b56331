//! Counts what the backups of each stack take in the target, and limits it.
//!
//! A dump prints 30 MB, and the leader dies. No snapshot names these bytes. But the source was
//! marked before the step began, so the next leader measures its repository, charges the stack, and
//! prunes the data. The record of the source stays until the repository is gone.
//!
//! Invariants:
//! - A source is marked before a backup writes to it, and only a measurement removes the mark.
//! - A stack with a limit writes one step at a time, and that step first measures the marked
//!   sources. So the limit counts all bytes.

use super::{
    sources::{RETIRED_SOURCES_MAX, SourceDrafts},
    steps::{BackupStep, StepAction},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{BackupSource, Change, RepositoryUsage, State};
use swarm_types::{BackupSourceId, Timestamp, access::BackupShare};

/// The limit of a restricted stack without a quota. [`RepositoryUsage::inherited_bytes`] count
/// twice on top, so that the limit stops no backup that is older than itself.
const DEFAULT_LIMIT_BYTES: u64 = 100 << 30;
/// The next backup of files continues with the data of a failed one, and a large volume may need
/// several nights.
pub(super) const LEFTOVER_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// A prune deletes what one has retired a day earlier. A source with nightly backups gets that
/// prune in time without this one.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(25 * 3600);
const MEASUREMENT_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Includes the retired sources of the stack.
#[must_use]
pub fn share_of(state: &State, stack: &str) -> BackupShare {
    sum_usage(state, stack, sources_of_stack(state, stack).map(|source| source.usage))
}

/// Returns the share of each stack that has a source.
#[must_use]
pub fn list_shares(state: &State) -> BTreeMap<&str, BackupShare> {
    let mut usages = BTreeMap::<_, Vec<_>>::new();
    for source in state.backups().sources() {
        if let Some(stack) = source.stack() {
            usages.entry(stack).or_default().push(source.usage);
        }
    }

    usages
        .into_iter()
        .map(|(stack, usages)| (stack, sum_usage(state, stack, usages.into_iter())))
        .collect()
}

fn sources_of_stack<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = &'a Arc<BackupSource>> {
    state.backups().sources().filter(move |source| source.stack() == Some(stack))
}

fn sum_usage(
    state: &State,
    stack: &str,
    usages: impl Iterator<Item = RepositoryUsage>,
) -> BackupShare {
    let mut used_bytes = 0_u64;
    let mut inherited_bytes = 0_u64;
    for usage in usages {
        used_bytes = used_bytes.saturating_add(usage.bytes);
        inherited_bytes = inherited_bytes.saturating_add(usage.inherited_bytes.unwrap_or(0));
    }

    BackupShare { used_bytes, limit_bytes: find_limit(state, stack, inherited_bytes) }
}

fn find_limit(state: &State, stack: &str, inherited_bytes: u64) -> Option<u64> {
    let policy = state.access().policy(stack)?;
    match policy.backup_bytes {
        Some(u64::MAX) => None,
        Some(quota) => Some(quota),
        None if policy.restricted => {
            Some(DEFAULT_LIMIT_BYTES.saturating_add(inherited_bytes.saturating_mul(2)))
        }
        None => None,
    }
}

/// Returns the stacks with a limit for which the step writes data. No two running steps have the
/// same one.
pub(super) fn list_limited_stacks<'a>(state: &State, step: &'a BackupStep) -> BTreeSet<&'a str> {
    if !matches!(step.action, StepAction::SaveData(..)) {
        return BTreeSet::new();
    }

    step.sources
        .iter()
        .filter_map(|source| source.stack())
        .filter(|stack| find_limit(state, stack, 0).is_some())
        .collect()
}

/// Marks the sources to which the steps will write. Commit it before they start.
#[must_use]
pub fn begin_steps(state: &State, steps: &[BackupStep], now: Timestamp) -> Vec<Change> {
    let mut sources = SourceDrafts::new(state);

    for step in steps {
        let StepAction::SaveData(_, data) = &step.action else { continue };

        for (before, data) in step.sources.iter().zip(data) {
            let Some(source) = sources.edit(before.id) else { continue };

            // A success cancels the cleanup. The next dump starts from its beginning, so nothing of
            // a failed one needs to stay.
            let clean_up_at = if data.dump.is_some() { now } else { now.after(LEFTOVER_AGE) };
            source.usage.clean_up_at = Some(
                source.usage.clean_up_at.map_or(clean_up_at, |earlier| earlier.min(clean_up_at)),
            );
            source.usage.measure_at = Some(Timestamp::default());
        }
    }
    sources.changes()
}

/// Returns the sources whose sizes [`find_spare_shares`] needs for this step.
#[must_use]
pub fn list_unmeasured_sources(state: &State, step: &BackupStep) -> Vec<Arc<BackupSource>> {
    let of_stacks = list_limited_stacks(state, step)
        .into_iter()
        .flat_map(|stack| sources_of_stack(state, stack));
    of_stacks.filter(|source| source.usage.measure_at.is_some()).cloned().collect()
}

/// What one step may add for one stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpareShare {
    pub bytes: u64,
    /// The error of a backup that needs more.
    pub refusal: String,
}

/// Why a stack gets no further backup.
#[derive(Debug, thiserror::Error)]
enum ShareRefusal<'a> {
    #[error(
        "the backups of stack {stack} would exceed its quota of {limit_mib} MiB; \
         an admin raises it with `swarm stack quota {stack} --backup-bytes SIZE`"
    )]
    Quota { stack: &'a str, limit_mib: u64 },
    #[error(
        "stack {stack} has backups of {RETIRED_SOURCES_MAX} retired volumes, \
         so a new volume gets none: see `swarm backup ls`"
    )]
    RetiredSources { stack: &'a str },
}

/// Returns an entry for each stack of the step that has a limit. `measured` has the sizes of
/// [`list_unmeasured_sources`] in bytes.
///
/// # Errors
/// Returns why the step must not start, as the text that its run stores.
pub fn find_spare_shares(
    state: &State,
    step: &BackupStep,
    measured: &BTreeMap<BackupSourceId, u64>,
) -> Result<BTreeMap<String, SpareShare>, String> {
    for source in &step.sources {
        check_source_count(state, source).map_err(|refusal| refusal.to_string())?;
    }

    let mut spares = BTreeMap::new();
    for stack in list_limited_stacks(state, step) {
        let usages = sources_of_stack(state, stack).map(|source| match measured.get(&source.id) {
            Some(bytes) => with_size(source.usage, *bytes),
            None => source.usage,
        });
        let BackupShare { used_bytes, limit_bytes: Some(limit_bytes) } =
            sum_usage(state, stack, usages)
        else {
            continue;
        };

        let refusal = ShareRefusal::Quota { stack, limit_mib: limit_bytes >> 20 }.to_string();
        if used_bytes >= limit_bytes {
            return Err(refusal);
        }
        spares.insert(stack.to_owned(), SpareShare { bytes: limit_bytes - used_bytes, refusal });
    }
    Ok(spares)
}

/// The state never forgets a retired source of a restricted stack, so a stack with too many gets no
/// further repository.
fn check_source_count<'a>(state: &'a State, source: &BackupSource) -> Result<(), ShareRefusal<'a>> {
    let Some(policy) = source.stack().and_then(|stack| state.access().policy(stack)) else {
        return Ok(());
    };
    if !policy.restricted || !source.snapshots.is_empty() {
        return Ok(());
    }

    let stack = &policy.name;
    let retired = sources_of_stack(state, stack).filter(|other| other.is_retired).count();
    if retired < RETIRED_SOURCES_MAX {
        return Ok(());
    }

    Err(ShareRefusal::RetiredSources { stack })
}

fn with_size(usage: RepositoryUsage, bytes: u64) -> RepositoryUsage {
    RepositoryUsage {
        bytes,
        inherited_bytes: usage.inherited_bytes.or(Some(bytes)),
        measure_at: None,
        ..usage
    }
}

/// Whether a step should measure the source, once no other step works on it.
pub(super) fn is_measurement_due(source: &BackupSource, now: Timestamp) -> bool {
    // A time that a faster clock has written does not count.
    let is_due = |at: Timestamp| at <= now || at.since(now) > MEASUREMENT_RETRY_DELAY;
    source.location().is_some() && source.usage.measure_at.is_some_and(is_due)
}

/// The next backup of the stack measures the source itself, and reports the error.
pub(super) fn record_failed_measurement(source: &mut BackupSource, now: Timestamp) {
    source.usage.measure_at = Some(now.after(MEASUREMENT_RETRY_DELAY));
}

pub(super) fn record_measurement(source: &mut BackupSource, bytes: u64, now: Timestamp) {
    // A repository of unknown size may also have the data of a failed backup.
    if source.usage.inherited_bytes.is_none() {
        source.usage.clean_up_at.get_or_insert(now.after(LEFTOVER_AGE));
    }
    if bytes == 0 {
        source.usage.clean_up_at = None;
    }
    source.usage = with_size(source.usage, bytes);
}

/// `bytes` is the size of the repository after the prune.
#[derive(Clone, Copy)]
pub(super) enum PruneOutcome {
    /// It has left nothing to delete.
    Complete { bytes: u64 },
    /// It has left data that only a later prune may delete.
    Partial { bytes: u64 },
    /// It may have changed the size.
    Failed,
}

pub(super) fn record_cleanup(source: &mut BackupSource, outcome: PruneOutcome, now: Timestamp) {
    if source.location().is_none() {
        return;
    }

    match outcome {
        PruneOutcome::Complete { bytes } | PruneOutcome::Partial { bytes } => {
            source.usage = with_size(source.usage, bytes);
        }
        PruneOutcome::Failed => source.usage.measure_at = Some(Timestamp::default()),
    }

    // The repository goes as well if the source retires without a snapshot.
    let is_repository_unused = source.snapshots.is_empty() && !source.usage.is_empty();
    source.usage.clean_up_at = match outcome {
        PruneOutcome::Complete { .. } if !is_repository_unused => None,
        _ => Some(now.after(CLEANUP_INTERVAL)),
    };
}

/// Asks for the prunes that are due. Returns when the next prune or measurement is.
pub(super) fn plan_cleanups(sources: &mut SourceDrafts<'_>, now: Timestamp) -> Option<Timestamp> {
    let mut due_times = Vec::new();

    for source in sources.all.values_mut().filter(|source| source.location().is_some()) {
        match (source.usage.measure_at, source.usage.clean_up_at) {
            // A backup may still write, and then succeed.
            (Some(measure_at), _) => due_times.push(measure_at),
            (None, Some(clean_up_at)) if clean_up_at <= now => {
                let source = Arc::make_mut(source);
                source.usage.clean_up_at = None;
                source.deletable.get_or_insert_default();
            }
            (None, clean_up_at) => due_times.extend(clean_up_at),
        }
    }
    due_times.into_iter().filter(|time| *time > now).min()
}

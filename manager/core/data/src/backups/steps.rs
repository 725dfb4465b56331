//! Divides the runs into steps for the leader. A repository has one step at a time, and `turns`
//! chooses between the stacks.
//!
//! For example, `db.1` writes `data` and `wal`, so one step saves both. While they move to another
//! node, the run waits for ten minutes. They then fail, and the run can end.

use super::{
    bounds::WorkKind,
    coverage::{Coverage, CoveredData},
    members::{CopyStanding, MemberBackup},
    schedule::{active_settings, awaits_recovery},
    share::is_measurement_due,
    turns::{RunningStep, TURN, Turns},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{BackupRun, BackupRunKind, BackupSource, BackupSubject, DataLocation, State};
use swarm_types::{
    BackupRunId, BackupSourceId, NodeId, NodeState, TaskId, Timestamp,
    backups::policy::LEADER_FREEZE_LIMIT, claims::is_bind_path,
};

/// The regular verification reads one part per day, and so all data in four weeks.
pub const VERIFICATION_PARTS: u32 = 28;
/// A run waits this long for a move, a restart in place or the session of a node. The data then
/// fails, so that the run can end.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);
/// A source that has waited this long for its step is a problem. The wait ends at the latest with
/// the bounds of the steps before it.
pub const QUEUE_NOTICE: Duration = Duration::from_secs(3600);
/// The least time between two interim backups of the state in one run. Each adds a snapshot.
const INTERIM_INTERVAL: Duration = Duration::from_secs(5 * 60);

#[derive(Debug, Clone, PartialEq)]
pub struct BackupStep {
    /// Empty for a prune and a measurement. One backup of the state or of the images serves all
    /// runs that wait for it.
    pub runs: Vec<BackupRunId>,
    /// Not empty. Only data that is frozen together has several.
    pub sources: Vec<Arc<BackupSource>>,
    pub action: StepAction,
    /// Whether it saves the state for runs that still wait for other sources. They get no result,
    /// and save the state again.
    pub is_interim: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum StepAction {
    /// In the order of the sources.
    SaveData(NodeId, Vec<CoveredData>),
    SaveImages,
    SaveState,
    /// The backup cannot start, for this reason.
    Fail(String),
    /// Reads one of [`VERIFICATION_PARTS`], or all data.
    Verify(Option<u32>),
    Prune,
    /// Finds the size of the repository.
    Measure,
}

impl BackupStep {
    /// Returns the positions of the binds without a snapshot, if the step has other data too.
    ///
    /// A project gains `./media`, which is a symbolic link or too large. That must not end the
    /// backups of the task's volumes. No restore can mix them with an older snapshot of that bind.
    #[must_use]
    pub fn find_optional_binds(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        for (index, source) in self.sources.iter().enumerate() {
            if is_bind_path(source.name()) && source.snapshots.is_empty() {
                positions.push(index);
            }
        }

        if positions.len() < self.sources.len() { positions } else { Vec::new() }
    }

    fn new(runs: Vec<BackupRunId>, source: &Arc<BackupSource>, action: StepAction) -> Self {
        Self { runs, sources: vec![Arc::clone(source)], action, is_interim: false }
    }

    /// Whether the state still waits for its result.
    #[must_use]
    pub fn is_current(&self, state: &State) -> bool {
        // The freeze may still be ahead, so the run repeats the step on another replica.
        let mut replicas = self.frozen_replicas().filter_map(|id| state.task(id));
        if replicas.any(|task| task.claims_primary()) {
            return false;
        }

        let backups = state.backups();
        let is_awaited = |source: &BackupSource| {
            if self.action == StepAction::Prune {
                return is_prune_due(state, source);
            }

            if self.action == StepAction::Measure {
                return source.usage.measure_at == self.sources[0].usage.measure_at;
            }

            // No run records an interim step, so only the source shows that the result is stored.
            if self.is_interim && source.last_backup != self.sources[0].last_backup {
                return false;
            }

            self.runs.iter().filter_map(|id| backups.run(*id)).any(|run| is_pending(run, source.id))
        };

        self.sources
            .iter()
            .filter_map(|source| backups.source(source.id))
            .any(|source| is_awaited(source))
    }

    /// Selects the bounds of the step.
    #[must_use]
    pub fn work_kind(&self) -> WorkKind {
        match self.action {
            StepAction::SaveData(..) if self.has_dump() && self.has_frozen_copy() => {
                WorkKind::FilesAndDump
            }
            StepAction::SaveData(..) if self.has_dump() => WorkKind::Dump,
            StepAction::SaveData(..) | StepAction::Fail(_) => WorkKind::Files,
            StepAction::SaveImages => WorkKind::Images,
            StepAction::SaveState => WorkKind::State,
            StepAction::Verify(_) => WorkKind::Verification,
            StepAction::Prune | StepAction::Measure => WorkKind::Prune,
        }
    }

    /// Returns the tasks that the step may freeze because they are not the primary.
    pub fn frozen_replicas(&self) -> impl Iterator<Item = TaskId> {
        let frozen = self.data().iter().filter(|data| data.dump.is_none());
        frozen.filter_map(|data| match data.member.as_ref()?.standing {
            CopyStanding::Replica { task, .. } => Some(task),
            _ => None,
        })
    }

    /// Whether the limit of the freeze is so short that a busy moment of the node can exceed it.
    #[must_use]
    pub fn has_brief_freeze(&self) -> bool {
        let mut of_members = self.data().iter().filter(|data| data.member.is_some());
        of_members.any(|data| data.freeze_limit <= LEADER_FREEZE_LIMIT)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &MemberBackup> {
        self.data().iter().filter_map(|data| data.member.as_ref())
    }

    fn data(&self) -> &[CoveredData] {
        if let StepAction::SaveData(_, data) = &self.action { data } else { &[] }
    }

    pub(super) fn has_dump(&self) -> bool {
        self.data().iter().any(|data| data.dump.is_some())
    }

    pub(super) fn has_frozen_copy(&self) -> bool {
        self.data().iter().any(|data| data.dump.is_none())
    }
}

/// Returns the steps to start beside the `running` ones. The result also changes with the time, so
/// ask again while a run is active.
///
/// `group_of` returns the same name for all stacks that one client can multiply. `leader_since` is
/// the start of the term, at which no node had a session.
#[must_use]
pub fn next_steps(
    state: &State,
    coverage: &Coverage,
    running: &[RunningStep<'_>],
    group_of: &dyn Fn(&str) -> String,
    leader_since: Timestamp,
    now: Timestamp,
) -> Vec<BackupStep> {
    let prunable = state.backups().sources().filter(|source| is_prune_due(state, source));
    let mut candidates = Vec::from_iter(
        prunable.map(|source| BackupStep::new(Vec::new(), source, StepAction::Prune)),
    );

    if active_settings(state).is_some() {
        let unmeasured = state.backups().sources().filter(|source| is_measurement_due(source, now));
        candidates.extend(
            unmeasured.map(|source| BackupStep::new(Vec::new(), source, StepAction::Measure)),
        );
    }

    for source in state.backups().sources() {
        match source.subject {
            BackupSubject::State => candidates.extend(plan_state_step(state, source, now)),
            BackupSubject::Images => candidates.extend(plan_images_step(state, source)),
            BackupSubject::Data(_) => {}
        }
    }

    let mut runs = Vec::from_iter(state.backups().active_runs());
    runs.sort_by_key(|run| (run.kind != BackupRunKind::Backup, run.started_at));
    for run in runs {
        let may_wait = now.since(run.started_at.max(leader_since)) < WAIT_MAX;
        candidates.extend(open_steps(state, coverage, run, may_wait));
    }

    Turns::new(state, running, group_of, now).choose_steps(candidates)
}

/// Returns the sources that have waited for their step for [`QUEUE_NOTICE`], each with the start of
/// its longest wait.
#[must_use]
pub fn find_long_waits(
    state: &State,
    running: &[RunningStep<'_>],
    now: Timestamp,
) -> BTreeMap<BackupSourceId, Timestamp> {
    let busy = BTreeSet::from_iter(
        running.iter().flat_map(|running| &running.step.sources).map(|source| source.id),
    );
    let old_runs =
        state.backups().active_runs().filter(|run| now.since(run.started_at) >= QUEUE_NOTICE);

    let mut waits = BTreeMap::new();
    for run in old_runs {
        for source in run.pending_sources().filter_map(|id| state.backups().source(id)) {
            // The state has its interim backups, and waits only for the end of the run.
            if source.subject == BackupSubject::State || busy.contains(&source.id) {
                continue;
            }

            let since = waits.entry(source.id).or_insert(run.started_at);
            *since = run.started_at.min(*since);
        }
    }
    waits
}

fn is_pending(run: &BackupRun, source: BackupSourceId) -> bool {
    run.results.get(&source) == Some(&None)
}

fn list_waiting_backups(
    state: &State,
    source: BackupSourceId,
) -> impl Iterator<Item = &Arc<BackupRun>> {
    state
        .backups()
        .active_runs()
        .filter(move |run| run.kind == BackupRunKind::Backup && is_pending(run, source))
}

fn plan_images_step(state: &State, source: &Arc<BackupSource>) -> Option<BackupStep> {
    let runs = Vec::from_iter(list_waiting_backups(state, source.id).map(|run| run.id));
    if runs.is_empty() {
        return None;
    }

    Some(BackupStep::new(runs, source, StepAction::SaveImages))
}

/// A run saves the state last. One that drags on also saves it meanwhile, because a restore finds
/// only the snapshots that a state names.
fn plan_state_step(
    state: &State,
    source: &Arc<BackupSource>,
    now: Timestamp,
) -> Option<BackupStep> {
    let mut finished = Vec::new();
    let mut dragging = Vec::new();
    for run in list_waiting_backups(state, source.id) {
        if run.pending_sources().count() == 1 {
            finished.push(run.id);
        } else if interim_due_at(state, source, run, now).is_some_and(|due_at| due_at <= now) {
            dragging.push(run.id);
        }
    }

    if !finished.is_empty() {
        Some(BackupStep::new(finished, source, StepAction::SaveState))
    } else if !dragging.is_empty() {
        Some(BackupStep {
            is_interim: true,
            ..BackupStep::new(dragging, source, StepAction::SaveState)
        })
    } else {
        None
    }
}

/// Returns `None` if the last backup of the state is newer than the start of the run and than all
/// of its snapshots.
fn interim_due_at(
    state: &State,
    state_source: &BackupSource,
    run: &BackupRun,
    now: Timestamp,
) -> Option<Timestamp> {
    let saved_at = match last_state_read_at(state_source) {
        // A time that a faster clock has written does not count.
        Some(time) if run.started_at <= time && time <= now => time,
        _ => return Some(run.started_at.after(TURN)),
    };

    let succeeded = run.results.iter().filter(|(_, result)| matches!(result, Some(Ok(()))));
    let attempts =
        succeeded.filter_map(|(id, _)| state.backups().source(*id)?.last_backup.as_ref());
    let has_unnamed_snapshot = attempts
        .map(|attempt| attempt.ended_at)
        .any(|ended_at| saved_at < ended_at && ended_at <= now);

    if has_unnamed_snapshot { Some(saved_at.after(INTERIM_INTERVAL)) } else { None }
}

/// A snapshot has the time at which its step read the state. Results that arrived during the upload
/// are not in it.
fn last_state_read_at(source: &BackupSource) -> Option<Timestamp> {
    let attempt = source.last_backup.as_ref()?;
    match (&attempt.failure, source.snapshots.last()) {
        (None, Some(snapshot)) => Some(snapshot.time.min(attempt.ended_at)),
        _ => Some(attempt.ended_at),
    }
}

pub(super) fn is_prune_due(state: &State, source: &BackupSource) -> bool {
    let mut restored = state.volumes().active_moves().flat_map(|moving| moving.snapshots());

    source.deletable.is_some()
        && active_settings(state).is_some()
        && !awaits_recovery(state, source)
        && restored.all(|snapshot| snapshot.repository != source.repository)
}

fn open_steps(
    state: &State,
    coverage: &Coverage,
    run: &BackupRun,
    may_wait: bool,
) -> Vec<BackupStep> {
    let mut steps = Vec::new();
    let mut groups = BTreeMap::<usize, (Vec<Arc<BackupSource>>, Vec<CoveredData>)>::new();
    let mut waiting = BTreeSet::new();

    for source in run.pending_sources().filter_map(|id| state.backups().source(id)) {
        let action = match (run.kind, &source.subject) {
            (BackupRunKind::Verification, _) => StepAction::Verify(None),
            (BackupRunKind::RegularVerification, _) => StepAction::Verify(source.next_part),
            // Their steps serve several runs.
            (BackupRunKind::Backup, BackupSubject::State | BackupSubject::Images) => continue,
            (BackupRunKind::Backup, BackupSubject::Data(location)) => {
                let Some(data) = coverage.data_of(source) else { continue };

                // The source has yet to follow to another replica.
                if data.location.name != location.name || data.location.node != location.node {
                    waiting.insert(data.group);
                    continue;
                }

                match judge_readiness(state, source, data, location) {
                    DataReadiness::Blocked(obstacle) => StepAction::Fail(obstacle.to_string()),
                    DataReadiness::Delayed(obstacle) if !may_wait => {
                        StepAction::Fail(obstacle.to_string())
                    }
                    // The data that is frozen together waits together.
                    DataReadiness::Delayed(_) => {
                        waiting.insert(data.group);
                        continue;
                    }
                    DataReadiness::Ready => {
                        let (sources, covered) = groups.entry(data.group).or_default();
                        sources.push(Arc::clone(source));
                        covered.push(data.clone());
                        continue;
                    }
                }
            }
        };
        steps.push(BackupStep::new(vec![run.id], source, action));
    }

    for (_, (sources, data)) in groups.into_iter().filter(|(group, _)| !waiting.contains(group)) {
        let action = StepAction::SaveData(data[0].location.node, data);
        steps.push(BackupStep { runs: vec![run.id], sources, action, is_interim: false });
    }

    steps
}

/// Whether the backup of one copy can start.
enum DataReadiness<'a> {
    Ready,
    /// The obstacle usually passes by itself, so the run waits up to [`WAIT_MAX`].
    Delayed(BackupObstacle<'a>),
    /// The backup fails at once.
    Blocked(BackupObstacle<'a>),
}

#[derive(Debug, thiserror::Error)]
enum BackupObstacle<'a> {
    #[error("the data is not restored yet")]
    NotRestored,
    #[error("node {0} was removed")]
    NodeRemoved(&'a str),
    #[error("node {0} is down")]
    NodeDown(&'a str),
    #[error("{cause}")]
    Damaged { cause: String },
    #[error("a move or a restore of the data has not ended")]
    Moving,
    #[error("node {0} is not connected")]
    NodeDisconnected(&'a str),
    #[error("the task of the dump command is restarting")]
    Restarting,
    #[error("the service has no primary, so no replica is known to be current")]
    NoPrimary,
}

fn judge_readiness<'a>(
    state: &State,
    source: &BackupSource,
    data: &CoveredData,
    DataLocation { name, node, hostname, .. }: &'a DataLocation,
) -> DataReadiness<'a> {
    use DataReadiness::{Blocked, Delayed, Ready};

    if awaits_recovery(state, source) {
        return Blocked(BackupObstacle::NotRestored);
    }

    let node_state = state.node(*node).map(|node| node.api.status.state);
    let volume = state.volumes().named(name);
    let damage =
        volume.and_then(|volume| volume.copies.get(node)?.condition.explain(name, hostname));
    let is_moving = volume.is_some_and(|volume| volume.move_id.is_some());
    let awaits_restart = data.dump.as_ref().is_some_and(|dump| dump.awaits_restart(state));
    let is_unconfirmed =
        data.member.as_ref().is_some_and(|member| member.standing == CopyStanding::Unconfirmed);

    match (node_state, damage) {
        // After the failover the backup may read another node.
        _ if is_unconfirmed => Delayed(BackupObstacle::NoPrimary),
        (None, _) => Blocked(BackupObstacle::NodeRemoved(hostname)),
        (Some(NodeState::Down), _) => Blocked(BackupObstacle::NodeDown(hostname)),
        // The copy is lost or superseded, so its snapshot would have no data or old data.
        (_, Some((cause, _))) => Blocked(BackupObstacle::Damaged { cause }),
        _ if is_moving => Delayed(BackupObstacle::Moving),
        (Some(NodeState::Ready), None) if awaits_restart => Delayed(BackupObstacle::Restarting),
        (Some(NodeState::Ready), None) => Ready,
        // The agent restarts, or has yet to find a new leader.
        (Some(_), None) => Delayed(BackupObstacle::NodeDisconnected(hostname)),
    }
}

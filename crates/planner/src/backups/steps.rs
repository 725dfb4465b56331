//! Chooses the next work of the leader. A repository has one step at a time, and so has each [`Lane`].

use super::{
    coverage::{Coverage, CoveredData},
    schedule::{active_settings, awaits_recovery},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{BackupRun, BackupRunKind, BackupSource, BackupSubject, DataLocation, State};
use swarm_types::{BackupRunId, NodeId, NodeState, Timestamp};

/// The regular verification reads one part per day, and so all data in four weeks.
pub const VERIFICATION_PARTS: u32 = 28;
/// Each step has a process on the leader.
const STEPS_MAX: usize = 4;
/// Verifications and dumps may take hours. They leave a step to the other backups.
const LONG_STEPS_MAX: usize = STEPS_MAX - 1;
/// A run waits this long for a move or for the session of a node. The data then fails, so that the run can save the state.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Clone, PartialEq)]
pub struct BackupStep {
    /// `None` for a prune.
    pub run: Option<BackupRunId>,
    /// Not empty. Only data that is frozen together has several.
    pub sources: Vec<Arc<BackupSource>>,
    pub action: StepAction,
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
}

impl BackupStep {
    /// Whether the state still waits for its result.
    #[must_use]
    pub fn is_current(&self, state: &State) -> bool {
        let backups = state.backups();
        self.sources.iter().filter_map(|source| backups.source(source.id)).any(|source| match self.run {
            Some(id) => backups.run(id).is_some_and(|run| run.results.get(&source.id) == Some(&None)),
            None => is_prune_due(state, source),
        })
    }

    #[must_use]
    pub fn has_dump(&self) -> bool {
        matches!(&self.action, StepAction::SaveData(_, data) if data.iter().any(|it| it.dump.is_some()))
    }

    fn lane(&self) -> Option<Lane<'_>> {
        match self.action {
            StepAction::SaveData(..) if self.has_dump() => Some(Lane::Dumps(self.sources[0].stack())),
            StepAction::SaveData(node, _) => Some(Lane::Node(node)),
            StepAction::Verify(_) => Some(Lane::Verifications),
            _ => None,
        }
    }

    fn is_long(&self) -> bool {
        matches!(self.lane(), Some(Lane::Dumps(_) | Lane::Verifications))
    }
}

#[derive(PartialEq)]
enum Lane<'a> {
    /// Each frozen copy needs space on the node.
    Node(NodeId),
    /// The commands of one stack must not delay another stack.
    Dumps(Option<&'a str>),
    Verifications,
}

/// Returns the steps to start beside the `running` ones. `leader_since` is the start of the term, at which no node had a session.
#[must_use]
pub fn next_steps(state: &State, coverage: &Coverage, running: &[&BackupStep], leader_since: Timestamp, now: Timestamp) -> Vec<BackupStep> {
    let prunable = state.backups().sources().filter(|source| is_prune_due(state, source));
    let prunes = prunable.map(|source| BackupStep { run: None, sources: vec![Arc::clone(source)], action: StepAction::Prune });
    let mut runs = Vec::from_iter(state.backups().active_runs());
    runs.sort_by_key(|run| (run.kind != BackupRunKind::Backup, run.started_at));
    let may_wait = |run: &BackupRun| now.since(run.started_at.max(leader_since)) < WAIT_MAX;
    let mut busy = BTreeSet::from_iter(running.iter().flat_map(|step| &step.sources).map(|source| source.id));
    let mut chosen: Vec<BackupStep> = Vec::new();
    for step in prunes.chain(runs.into_iter().flat_map(|run| open_steps(state, coverage, run, may_wait(run)))) {
        let others = || running.iter().copied().chain(&chosen);
        if others().count() >= STEPS_MAX {
            break;
        }
        let is_blocked = step.sources.iter().any(|source| busy.contains(&source.id))
            || step.lane().is_some() && others().any(|other| other.lane() == step.lane())
            || step.is_long() && others().filter(|other| other.is_long()).count() >= LONG_STEPS_MAX;
        if !is_blocked {
            busy.extend(step.sources.iter().map(|source| source.id));
            chosen.push(step);
        }
    }
    chosen
}

pub(super) fn is_prune_due(state: &State, source: &BackupSource) -> bool {
    let mut restored = state.volumes().active_moves().flat_map(|moving| &moving.restore).flat_map(|restore| restore.snapshots.values());
    source.deletable.is_some()
        && active_settings(state).is_some()
        && !awaits_recovery(state, source)
        && restored.all(|snapshot| snapshot.repository != source.repository)
}

fn open_steps(state: &State, coverage: &Coverage, run: &BackupRun, may_wait: bool) -> Vec<BackupStep> {
    let mut steps = Vec::new();
    let mut groups = BTreeMap::<usize, (Vec<Arc<BackupSource>>, Vec<CoveredData>)>::new();
    let mut waiting = BTreeSet::new();
    for source in run.pending_sources().filter_map(|id| state.backups().source(id)) {
        let action = match (run.kind, &source.subject) {
            (BackupRunKind::Verification, _) => StepAction::Verify(None),
            (BackupRunKind::RegularVerification, _) => StepAction::Verify(source.next_part),
            (BackupRunKind::Backup, BackupSubject::State) if run.pending_sources().count() > 1 => continue,
            (BackupRunKind::Backup, BackupSubject::State) => StepAction::SaveState,
            (BackupRunKind::Backup, BackupSubject::Images) => StepAction::SaveImages,
            (BackupRunKind::Backup, BackupSubject::Data(location)) => {
                let Some(data) = coverage.data_of(source) else { continue };
                let delay = find_delay(state, location);
                let Some(reason) = find_obstacle(state, source, location).or(delay.clone().filter(|_| !may_wait)) else {
                    waiting.extend(delay.map(|_| data.group));
                    groups.entry(data.group).or_default().extend([(Arc::clone(source), data.clone())]);
                    continue;
                };
                StepAction::Fail(reason)
            }
        };
        steps.push(BackupStep { run: Some(run.id), sources: vec![Arc::clone(source)], action });
    }
    for (_, (sources, data)) in groups.into_iter().filter(|(group, _)| !waiting.contains(group)) {
        steps.push(BackupStep { run: Some(run.id), sources, action: StepAction::SaveData(data[0].location.node, data) });
    }
    steps
}

fn find_obstacle(state: &State, source: &BackupSource, DataLocation { name, node, hostname, .. }: &DataLocation) -> Option<String> {
    match state.node(*node).map(|node| node.api.status.state) {
        _ if awaits_recovery(state, source) => Some("the data is not restored yet".to_owned()),
        None => Some(format!("node {hostname} was removed")),
        Some(NodeState::Down) => Some(format!("node {hostname} is down")),
        Some(_) => state.volumes().named(name)?.copies.get(node)?.condition.explain(name, hostname).map(|(cause, _)| cause),
    }
}

fn find_delay(state: &State, DataLocation { name, node, hostname, .. }: &DataLocation) -> Option<String> {
    if state.volumes().named(name).is_some_and(|volume| volume.move_id.is_some()) {
        return Some("a move or a restore of the data has not ended".to_owned());
    }
    (state.node(*node)?.api.status.state != NodeState::Ready).then(|| format!("node {hostname} is not connected"))
}

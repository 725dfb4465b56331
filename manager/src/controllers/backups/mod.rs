//! Starts the runs of backups, executes their steps, and stores the results.

pub(super) mod data_recovery;
pub(super) mod deletions;
mod orders;
pub(super) mod ownership;

use super::{
    backups::{orders::prove_order, ownership::reconcile_ownership},
    driver::{Controller, LeaderTerm, PassResult},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_access::ClientGroup;
use swarm_backup_job::{Operation, Repository, Snapshot};
use swarm_data::backups::{
    BackupError, BackupStep, Coverage, CoveredData, ProgressWatch, QUEUE_NOTICE, RunningStep,
    StepAction, StepError, StepOutput, VERIFICATION_PARTS, WorkVerdict, begin_steps,
    find_long_waits, find_spare_shares, list_unmeasured_sources, next_steps, plan_backups,
    record_step, snapshots_to_delete, target_owner,
};
use swarm_health::SlowBackup;
use swarm_monitoring::backups::progress::BackupProgress;
use swarm_nodes::streams::{
    backups::{BackupOrder, BackupRunner, RepositoryOrder, ShareBudget},
    volumes::orders::CopyError,
};
use swarm_state::{
    BackupSettings, BackupSnapshot, Batch, Change, Event, Guard, Key, State, Table,
    upgrade::causes::derive_backup_fault,
};
use swarm_store::{ProposeError, Store};
use swarm_types::{
    Actor, Timestamp,
    backups::{BackupFault, mounts::SourceMount, status::BackupTargetOwner},
    schedule::format_duration,
};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

/// The delays after an interruption, such as the restart of an agent. They are few, because each
/// attempt may freeze tasks.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];
/// While there is work, a pass checks its bounds and its turns this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

type StepOutcome = Result<StepOutput, StepError>;

pub(crate) struct Backups {
    runner: Arc<dyn BackupRunner>,
    progress: BackupProgress,
    /// A step stays here until its result is stored.
    started: Vec<StartedStep>,
    jobs: JoinSet<StepOutcome>,
    has_settings: bool,
}

struct StartedStep {
    step: BackupStep,
    job: AbortHandle,
    started_at: Instant,
    watch: ProgressWatch,
    outcome: Option<StepOutcome>,
}

impl Backups {
    pub(crate) fn new(runner: Arc<dyn BackupRunner>, progress: BackupProgress) -> Self {
        Self { runner, progress, started: Vec::new(), jobs: JoinSet::new(), has_settings: false }
    }

    async fn advance(&mut self, term: &LeaderTerm) -> Result<Option<Duration>, ProposeError> {
        let store = &term.store;
        let mut slow_backups = self.enforce_bounds(crate::now());

        while let Some((index, outcome)) = self
            .started
            .iter()
            .enumerate()
            .find_map(|(index, started)| Some((index, started.outcome.as_ref()?)))
        {
            let state = store.state();
            let changes = record_step(&state, &self.started[index].step, outcome, crate::now());
            commit(store, &state, changes).await?;
            self.started.remove(index);
        }

        let state = store.state();
        self.started
            .extract_if(.., |started| !started.step.is_current(&state))
            .for_each(|started| started.job.abort());

        self.has_settings = state.backups().settings().is_some();
        let Some(settings) = state.backups().settings() else { return Ok(None) };

        let now = crate::now();
        let coverage = Coverage::of(&state);
        let group_of = |stack: &str| ClientGroup::of_stack(&state, stack).to_string();
        let steps = next_steps(&state, &coverage, &self.list_running(), &group_of, term.since, now);

        // The next leader must learn of each repository that this one may have written.
        let marks = begin_steps(&state, &steps, now);
        let has_marks = !marks.is_empty();
        commit(store, &state, marks).await?;

        for step in steps {
            self.start(store, settings, step);
        }
        if has_marks {
            // A plan from the earlier state would conflict with the marks.
            return Ok(Some(Duration::ZERO));
        }

        for (source, since) in find_long_waits(&state, &self.list_running(), now) {
            let cause = format!(
                "it has waited for other backups for more than {}",
                format_duration(QUEUE_NOTICE)
            );
            slow_backups.push(SlowBackup { source, since, cause });
        }
        self.progress.set_slow_backups(slow_backups);

        let plan = plan_backups(&state, &coverage, now, &mut rand::random::<[u8; 16]>);
        commit(store, &state, plan.changes).await?;

        let until_due = plan.next_due_at.map(|at| at.since(now));
        if self.started.is_empty() && state.backups().active_runs().next().is_none() {
            return Ok(until_due);
        }
        Ok(Some(until_due.map_or(CHECK_INTERVAL, |until_due| until_due.min(CHECK_INTERVAL))))
    }

    /// Fails the steps that have exceeded their bounds. Returns the sources of those that are
    /// overdue.
    fn enforce_bounds(&mut self, now: Timestamp) -> Vec<SlowBackup> {
        let mut overdue = Vec::new();
        for started in self.started.iter_mut().filter(|started| started.outcome.is_none()) {
            let sources = &started.step.sources;
            let counters = sources.iter().filter_map(|source| self.progress.of(source.id));
            let done_bytes =
                counters.map(|progress| progress.done_bytes).fold(0, u64::saturating_add);

            match started.watch.observe(started.started_at.elapsed(), done_bytes) {
                WorkVerdict::InTime => {}
                WorkVerdict::Overdue(cause) => {
                    overdue.extend(sources.iter().map(|source| SlowBackup {
                        source: source.id,
                        since: now,
                        cause: cause.clone(),
                    }));
                }
                WorkVerdict::Exceeded(error) => {
                    tracing::warn!(
                        source = sources[0].name(),
                        error,
                        "the leader has ended a step of a backup; see `swarm backup ls`"
                    );
                    // This closes the stream, upon which the node ends its part.
                    started.job.abort();
                    started.outcome = Some(Err(error.into()));
                }
            }
        }

        overdue
    }

    fn list_running(&self) -> Vec<RunningStep<'_>> {
        self.started
            .iter()
            .map(|started| RunningStep {
                step: &started.step,
                elapsed: started.started_at.elapsed(),
            })
            .collect()
    }

    fn start(&mut self, store: &Store, settings: &BackupSettings, step: BackupStep) {
        let is_read_only = store.state().is_rehearsal();
        let epoch = store.state().cluster().map(|cluster| cluster.epoch);
        let orders = step.sources.iter().map(|source| RepositoryOrder {
            repository: Repository {
                target: settings.target.clone(),
                key: settings.key.clone(),
                path: source.repository.clone(),
                is_read_only,
                epoch,
            },
            progress_tx: self.progress.start(source.id),
        });
        let job = StepJob {
            store: store.clone(),
            runner: Arc::clone(&self.runner),
            orders: orders.collect(),
            step: step.clone(),
        };

        let watch = ProgressWatch::new(step.work_kind(), 0);
        self.started.push(StartedStep {
            step,
            job: self.jobs.spawn(job.run()),
            started_at: Instant::now(),
            watch,
            outcome: None,
        });
    }
}

impl Drop for Backups {
    /// The steps end with the term.
    fn drop(&mut self) {
        self.progress.set_slow_backups(Vec::new());
    }
}

impl Controller for Backups {
    const NAME: &str = "backups";
    const PAUSE: Duration = Duration::from_millis(200);

    fn wakes_on(&self, event: &Event) -> bool {
        // A promotion ends the step that would freeze the task.
        if let Key::Task(id) = event.key {
            let mut replicas =
                self.started.iter().flat_map(|started| started.step.frozen_replicas());
            return replicas.any(|replica| replica == id);
        }

        let table = event.key.table();
        table == Table::Backups
            || self.has_settings && matches!(table, Table::Volumes | Table::Services | Table::Nodes)
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        match self.advance(term).await {
            Err(ProposeError::Conflict(_)) => Ok(Some(Duration::ZERO)),
            result => Ok(result?),
        }
    }

    async fn wait_for_job(&mut self) {
        let Some(first) = self.jobs.join_next_with_id().await else {
            return std::future::pending().await;
        };

        for ended in std::iter::successors(Some(first), |_| self.jobs.try_join_next_with_id()) {
            let (id, outcome) =
                ended.unwrap_or_else(|error| (error.id(), Err(error.to_string().into())));
            if let Some(started) = self.started.iter_mut().find(|started| started.job.id() == id) {
                // A step that has exceeded its bounds keeps that reason.
                started.outcome.get_or_insert(outcome);
            }
        }
    }
}

async fn commit(store: &Store, state: &State, changes: Vec<Change>) -> Result<(), ProposeError> {
    if changes.is_empty() {
        return Ok(());
    }

    let guards = vec![Guard::Unchanged(Table::Backups, state.changed(Table::Backups))];
    store.propose(Batch { by: Actor::Planner, guards, changes }).await.map(drop)
}

fn to_step_error(text: String) -> StepError {
    StepError { fault: derive_backup_fault(&text), text }
}

fn is_freeze_overrun(refusal: &str) -> bool {
    derive_backup_fault(refusal) == Some(BackupFault::FreezeOverrun)
}

struct StepJob {
    store: Store,
    runner: Arc<dyn BackupRunner>,
    step: BackupStep,
    /// One for each source of the step.
    orders: Vec<RepositoryOrder>,
}

impl StepJob {
    async fn run(self) -> StepOutcome {
        let sources =
            Vec::from_iter(self.step.sources.iter().map(|source| source.name())).join(", ");

        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            match (self.attempt().await, delays.next()) {
                (Ok(output), _) => return Ok(output),
                (Err(CopyError::Interrupted(error)), Some(delay)) => {
                    tracing::info!(sources, error, "a step of a backup was interrupted; retrying");
                    tokio::time::sleep(delay).await;
                }
                (Err(CopyError::Refused(error)), Some(delay))
                    if self.step.has_brief_freeze() && is_freeze_overrun(&error) =>
                {
                    tracing::info!(
                        sources,
                        error,
                        "the freeze of a member was too short; retrying"
                    );
                    tokio::time::sleep(delay).await;
                }
                (Err(error), _) => {
                    tracing::warn!(
                        sources,
                        error = error.to_string(),
                        "a step of a backup has failed; see `swarm backup ls`"
                    );
                    return Err(to_step_error(error.to_string()));
                }
            }
        }
    }

    async fn attempt(&self) -> Result<StepOutput, CopyError> {
        self.confirm_ownership().await?;

        let Self { runner, step, orders, .. } = self;
        let order = &orders[0];
        let time = crate::now();

        match &step.action {
            StepAction::Fail(reason) => Err(CopyError::Refused(reason.clone())),
            StepAction::SaveData(_, data) => self.save_data(data).await,
            StepAction::SaveImages => {
                let (snapshot, images) = runner.save_images(order, time).await?;
                Ok(StepOutput { images, ..to_output(vec![snapshot]) })
            }
            StepAction::SaveState => {
                // A restore takes the owner's snapshot with the latest time, also after the clock
                // went back.
                let latest_in_target = runner.find_latest_time(order).await?;
                let latest_recorded = step.sources[0].snapshots.last().map(|last| last.time);
                let latest = latest_in_target.max(latest_recorded);
                let time =
                    latest.map_or(time, |latest| time.max(latest.after(Duration::from_millis(1))));

                // A deposed leader must not save an old state under a newer time than its
                // successor. So the time precedes this read.
                let state = self
                    .store
                    .linearizable()
                    .await
                    .map_err(|error| CopyError::Interrupted(error.to_string()))?;

                let saved_records = state.backups().clone();
                let snapshot = runner.save_state(order, state, time).await?;
                Ok(StepOutput { saved_records, ..to_output(vec![snapshot]) })
            }
            StepAction::Verify(part) => {
                runner
                    .maintain(order, Operation::Verify(part.map(|part| (part, VERIFICATION_PARTS))))
                    .await?;
                Ok(to_output(runner.maintain(order, Operation::List).await?.snapshots))
            }
            StepAction::Prune => self.prune(order).await,
            StepAction::Measure => {
                Ok(StepOutput { stored_bytes: self.measure(order).await?, ..StepOutput::default() })
            }
        }
    }

    /// Repeats a backup that the node has refused without the step's optional binds.
    async fn save_data(&self, data: &[CoveredData]) -> Result<StepOutput, CopyError> {
        let optional = self.step.find_optional_binds();

        let order = self.prepare_order(data).await?;
        let error = match self.runner.save_data(&order).await {
            // After an overrun the tasks must not be paused again at once.
            Err(CopyError::Refused(error))
                if !optional.is_empty() && !is_freeze_overrun(&error) =>
            {
                error
            }
            outcome => return outcome.map(to_output),
        };

        let mut order = self.prepare_order(data).await?;
        for &index in optional.iter().rev() {
            order.data.remove(index);
        }
        if order.data.iter().all(|data| data.dump.is_some()) {
            order.freeze = None;
        }

        let snapshots = self.runner.save_data(&order).await?;
        let failures =
            optional.into_iter().map(|index| (index, to_step_error(error.clone()))).collect();
        Ok(StepOutput { failures, ..to_output(snapshots) })
    }

    async fn prepare_order(&self, data: &[CoveredData]) -> Result<BackupOrder, CopyError> {
        let budgets = self.measure_shares().await?;
        prove_order(&self.store, &self.step, data, &self.orders, &budgets, crate::now()).await
    }

    /// `swarm-backup` compares only the epochs. So a new epoch needs its claim before the first
    /// write, and a copy of the managers must notice the original before it saves its state.
    async fn confirm_ownership(&self) -> Result<(), CopyError> {
        let needs_survey = match self.step.action {
            StepAction::SaveState => true,
            StepAction::SaveData(..) | StepAction::SaveImages | StepAction::Prune => {
                self.recorded_owner() != Some(BackupTargetOwner::ThisSwarm)
            }
            StepAction::Verify(_) | StepAction::Measure | StepAction::Fail(_) => false,
        };
        if !needs_survey {
            return Ok(());
        }

        let outcome = reconcile_ownership(&self.store, &*self.runner).await;
        match (self.recorded_owner(), outcome) {
            (Some(BackupTargetOwner::OtherSwarm), _) => {
                Err(CopyError::Refused(BackupError::TargetLost.to_string()))
            }
            // A repository with a damaged snapshot still gets its backup. The prune after it
            // reports the damage.
            (_, Ok(()) | Err(CopyError::Refused(_))) => Ok(()),
            (_, Err(error)) => Err(error),
        }
    }

    fn recorded_owner(&self) -> Option<BackupTargetOwner> {
        let state = self.store.state();
        target_owner(&state, state.backups().settings()?)
    }

    /// Returns what this attempt may add for each stack with a limit. It also counts what an
    /// earlier attempt has written.
    async fn measure_shares(&self) -> Result<BTreeMap<String, Arc<ShareBudget>>, CopyError> {
        let state = self.store.state();

        let mut measured = BTreeMap::new();
        for source in list_unmeasured_sources(&state, &self.step) {
            let repository =
                Repository { path: source.repository.clone(), ..self.orders[0].repository.clone() };
            let order = RepositoryOrder { repository, progress_tx: Arc::default() };
            measured.insert(source.id, self.measure(&order).await?);
        }

        let spares =
            find_spare_shares(&state, &self.step, &measured).map_err(CopyError::Refused)?;
        Ok(spares
            .into_iter()
            .map(|(stack, spare)| (stack, Arc::new(ShareBudget::new(spare))))
            .collect())
    }

    async fn measure(&self, order: &RepositoryOrder) -> Result<u64, CopyError> {
        Ok(self.runner.maintain(order, Operation::Measure).await?.stored_bytes)
    }

    async fn prune(&self, order: &RepositoryOrder) -> Result<StepOutput, CopyError> {
        let source = &self.step.sources[0];
        let mut output = to_output(self.runner.maintain(order, Operation::List).await?.snapshots);

        let ids = snapshots_to_delete(&self.store.state(), source, &output.snapshots);
        output.has_retired_data =
            self.runner.maintain(order, Operation::Forget(ids)).await?.has_retired_data;

        if source.is_retired && source.snapshots.is_empty() {
            self.runner.maintain(order, Operation::RemoveIfEmpty).await?;
        }
        if source.location().is_some() {
            output.stored_bytes = self.measure(order).await?;
        }

        Ok(output)
    }
}

fn to_output(mut snapshots: Vec<Snapshot>) -> StepOutput {
    let mut mounts = BTreeMap::new();
    for snapshot in &mut snapshots {
        mounts.insert(snapshot.id.clone(), SourceMount::take_from(&mut snapshot.labels));
    }

    let snapshots = snapshots.into_iter().map(
        |Snapshot { id, time, hostname, files, bytes, added_bytes, stream, .. }| BackupSnapshot {
            id,
            time,
            hostname,
            files,
            bytes,
            added_bytes,
            is_dump: stream.is_some(),
            ..BackupSnapshot::default()
        },
    );
    StepOutput { snapshots: snapshots.collect(), mounts, ..StepOutput::default() }
}

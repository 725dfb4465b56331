//! Owns the assignment and the task records, and runs one actor per task.

use super::{
    RunningTask, WorkerConfig, WorkerError,
    actor::{Actor, ActorContext, Report, Template},
    copies::{NodeCopies, written_data},
    former_nodes::remove_former_containers,
    record::TaskRecord,
    record_store::RecordStore,
    step::{Observation, TaskGoal},
    task_entry::{ContainerRuns, Reporting, TaskEntry},
    watcher::{EngineUpdate, watch_engine},
};
use crate::executor::{
    ContainerEvent, ContainerEventKind, ContainerId, Executor, ListedContainer, NodeContext,
    stop_and_remove, stop_listed,
};
use futures_util::future::OptionFuture;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use swarm_network::{MemberConfig, NetworkConfig};
use swarm_protocol::{
    AgentView, AssignedTask, Assignment, AssignmentError, Generation, PayloadCache, SharedSpec,
    StatusReport,
};
use swarm_types::{Platform, TaskId, TaskState, error_chain::chain};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    task::{Id as LoopId, JoinSet},
    time::{Instant, sleep_until},
};

mod outage;
mod persistence;
mod shutdown;
mod starts;

use persistence::{DiskJobResult, REOPEN_DELAY};

/// Actors and the watcher block when their queue is full.
const QUEUED_UPDATES_MAX: usize = 1024;
/// Outlasts an election, and the search for another manager.
const SESSION_GAP_MAX: Duration = Duration::from_secs(5);
/// A task passes four states before it runs, and each report is a write to the Raft log. The next
/// state usually replaces such a status within this time.
const INTERIM_STATUS_DELAY: Duration = Duration::from_millis(300);

pub(super) enum Request {
    Assign(Box<Assignment>, oneshot::Sender<Result<(), AssignmentError>>),
    Unreported(oneshot::Sender<Vec<StatusReport>>),
    Acknowledge(Vec<StatusReport>, oneshot::Sender<()>),
    ReportAllAgain(oneshot::Sender<()>),
    SetSessionOpen(bool, oneshot::Sender<()>),
    SetNode(Box<NodeContext>, oneshot::Sender<()>),
    Containers(Vec<TaskId>, oneshot::Sender<BTreeMap<TaskId, ContainerId>>),
    WatchRuns(TaskId, oneshot::Sender<Option<watch::Receiver<ContainerRuns>>>),
    RunningTasks(oneshot::Sender<Vec<RunningTask>>),
    StandDown(oneshot::Sender<()>),
    WithdrawTasks(oneshot::Sender<Vec<TaskId>>),
    Clear(oneshot::Sender<Result<(), WorkerError>>),
    Shutdown(oneshot::Sender<()>),
}

pub(super) struct Reconciler {
    records: RecordStore,
    records_dir: Option<PathBuf>,
    view: AgentView,
    tasks: BTreeMap<TaskId, TaskEntry>,
    actors: JoinSet<()>,
    actor_tasks: HashMap<LoopId, TaskId>,
    pub(super) context: ActorContext,
    reports: mpsc::Receiver<Report>,
    engine_updates_rx: mpsc::Receiver<EngineUpdate>,
    list_now: Arc<Notify>,
    /// Only a full assignment proves that the container of an unknown task is an orphan.
    has_full_assignment: bool,
    /// The managers have refused this host, so its assignment is its own and may lack tasks.
    has_stood_down: bool,
    /// Prevents new actors while all actors are being halted.
    halting: bool,
    has_sidecars: bool,
    /// The tasks whose container ran at the last list and has not ended since. `None` before the
    /// first list.
    listed_as_running: Option<BTreeSet<TaskId>>,
    /// The second containers of tasks that ran at the last list, and were not stopped since. A tool
    /// that recreates a container copies the label of its task.
    running_duplicates: BTreeMap<ContainerId, TaskId>,
    /// Whether the containers of this agent's former nodes have stopped.
    former_stopped_rx: watch::Receiver<bool>,
    /// Each removal of an orphan or stop of a duplicate returns its container, and whether it
    /// succeeded.
    removals: JoinSet<(ListedContainer, bool)>,
    removing: BTreeSet<ContainerId>,
    /// Also holds the monitor of the copies.
    cleanups: JoinSet<()>,
    process_exits: JoinSet<(TaskId, i64)>,
    /// The time of the next flush, or of the next attempt to reopen the store.
    disk_job_due: Option<Instant>,
    disk_jobs: JoinSet<DiskJobResult>,
    /// The time at which all delayed statuses become due.
    interim_statuses_due: Option<Instant>,
    /// The time at which a node without a session counts as having no manager.
    outage_due: Option<Instant>,
    has_manager_tx: watch::Sender<bool>,
    node: watch::Sender<NodeContext>,
    /// Never persisted.
    payloads: watch::Sender<PayloadCache>,
    generation: watch::Sender<Generation>,
    changed: watch::Sender<u64>,
    networks: Arc<watch::Sender<NetworkConfig>>,
}

impl Reconciler {
    /// Opens the records and starts the actors of all tasks in them.
    pub(super) async fn open(
        config: WorkerConfig,
        executor: Arc<dyn Executor>,
    ) -> Result<(Self, watch::Receiver<Generation>, watch::Receiver<u64>), WorkerError> {
        let WorkerConfig { dir, node_id, hostname, prefer_offline_images, networks } = config;
        let (records, stored) = persistence::open_records(dir.clone(), node_id).await?;

        let initial_node = match stored.node {
            Some(node) => NodeContext { hostname, ..node },
            None => NodeContext {
                hostname,
                platform: Platform {
                    architecture: std::env::consts::ARCH.into(),
                    os: "linux".into(),
                },
                ..NodeContext::default()
            },
        };

        let (node, node_rx) = watch::channel(initial_node);
        let (payloads, payloads_rx) = watch::channel(PayloadCache::default());
        let (generation, generation_rx) = watch::channel(stored.view.generation);
        let (changed, changed_rx) = watch::channel(0);
        let (has_manager_tx, has_manager_rx) = watch::channel(true);
        let (connections, engine) = watch::channel(0);
        let (reports_tx, reports) = mpsc::channel(QUEUED_UPDATES_MAX);
        let (engine_updates_tx, engine_updates_rx) = mpsc::channel(QUEUED_UPDATES_MAX);

        let list_now = Arc::new(Notify::new());
        let watcher = watch_engine(
            Arc::clone(&executor),
            node_id,
            connections,
            engine_updates_tx,
            Arc::clone(&list_now),
        );
        tokio::spawn(watcher);

        let (former_stopped_tx, former_stopped_rx) = watch::channel(false);
        let mut cleanups = JoinSet::new();
        cleanups.spawn(remove_former_containers(
            Arc::clone(&executor),
            node_id,
            engine.clone(),
            former_stopped_tx,
        ));

        let context = ActorContext {
            copies: NodeCopies::start(Arc::clone(&executor), &mut cleanups),
            executor,
            node_id,
            prefer_offline_images,
            node: node_rx,
            networks: networks.subscribe(),
            engine,
            has_manager_rx,
            payloads: payloads_rx,
            reports: reports_tx,
        };

        let must_reopen = dir.is_some() && !records.is_persistent();
        let mut reconciler = Self {
            disk_job_due: if must_reopen { Some(Instant::now() + REOPEN_DELAY) } else { None },
            records,
            records_dir: dir,
            view: stored.view,
            tasks: BTreeMap::new(),
            actors: JoinSet::new(),
            actor_tasks: HashMap::new(),
            context,
            reports,
            engine_updates_rx,
            list_now,
            has_full_assignment: false,
            has_stood_down: false,
            halting: false,
            has_sidecars: false,
            listed_as_running: None,
            running_duplicates: BTreeMap::new(),
            former_stopped_rx,
            removals: JoinSet::new(),
            removing: BTreeSet::new(),
            cleanups,
            process_exits: JoinSet::new(),
            disk_jobs: JoinSet::new(),
            interim_statuses_due: None,
            outage_due: Some(Instant::now() + SESSION_GAP_MAX),
            has_manager_tx,
            node,
            payloads,
            generation,
            changed,
            networks,
        };

        reconciler.publish_networks(true);
        reconciler.resume(stored.records);
        reconciler.publish_open_jobs();
        Ok((reconciler, generation_rx, changed_rx))
    }

    /// Runs until the worker is shut down or the last handle is dropped.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        loop {
            // A due disk job waits for the previous one.
            let disk_job_due = if self.disk_jobs.is_empty() { self.disk_job_due } else { None };

            tokio::select! {
                request = requests.recv() => match request {
                    Some(Request::Shutdown(reply_tx)) => {
                        self.shutdown().await;
                        let _ = reply_tx.send(()); // The caller may have stopped waiting.
                        return;
                    }
                    Some(request) => self.serve(request).await,
                    None => return self.shutdown().await,
                },
                Some(report) = self.reports.recv() => self.on_actor_report(report),
                update = self.engine_updates_rx.recv() => match update {
                    Some(update) => self.on_engine_update(update),
                    // The engine watcher panicked. The agent exits with its worker.
                    None => return self.shutdown().await,
                },
                Some(ended) = self.actors.join_next_with_id() => {
                    let (id, panic) = match ended {
                        Ok((id, ())) => (id, None),
                        Err(error) => (error.id(), error.is_panic().then_some(error)),
                    };
                    self.on_actor_exit(id, panic);
                }
                Some(removed) = self.removals.join_next() => {
                    if let Ok((container, is_removed)) = removed {
                        self.removing.remove(&container.id);
                        if is_removed {
                            self.on_container_ended(container.task);
                            self.on_duplicate_stopped(&container.id);
                        }
                    }
                }
                Ok(()) = self.former_stopped_rx.changed() => self.update_start_permissions(),
                Some(Ok((task, pid))) = self.process_exits.join_next() => {
                    self.on_process_exit(task, pid);
                }
                Some(_) = self.cleanups.join_next() => {}
                Some(done) = self.disk_jobs.join_next() => self.on_disk_job_done(done),
                Some(()) = OptionFuture::from(disk_job_due.map(sleep_until)) => {
                    self.start_disk_job();
                }
                Some(()) = OptionFuture::from(self.interim_statuses_due.map(sleep_until)) => {
                    self.release_interim_statuses();
                }
                Some(()) = OptionFuture::from(self.outage_due.map(sleep_until)) => {
                    self.set_has_manager(false);
                }
            }
        }
    }

    async fn serve(&mut self, request: Request) {
        // A request takes effect even if the caller no longer waits for the reply.
        match request {
            Request::Assign(assign, reply_tx) => {
                let _ = reply_tx.send(self.assign(*assign));
            }
            Request::Unreported(reply_tx) => {
                // The queued reports share the message.
                while let Ok(report) = self.reports.try_recv() {
                    self.on_actor_report(report);
                }
                let _ = reply_tx.send(self.unreported());
            }
            Request::Acknowledge(reports, reply_tx) => {
                for report in reports {
                    if let Some(entry) = self.tasks.get_mut(&report.task_id)
                        && entry.status() == report.status
                    {
                        entry.reporting = Reporting::Acknowledged;
                    }
                }
                let _ = reply_tx.send(());
            }
            Request::ReportAllAgain(reply_tx) => {
                self.tasks.values_mut().for_each(|entry| entry.reporting = Reporting::Due);
                self.notify_reports_changed();
                let _ = reply_tx.send(());
            }
            Request::SetSessionOpen(is_open, reply_tx) => {
                self.set_session_open(is_open);
                let _ = reply_tx.send(());
            }
            Request::SetNode(node, reply_tx) => {
                if *self.node.borrow() != *node {
                    self.schedule_flush(self.records.save_node(&node));
                    self.node.send_replace(*node);
                }
                let _ = reply_tx.send(());
            }
            Request::Containers(tasks, reply_tx) => {
                let container =
                    |task: TaskId| Some((task, self.tasks.get(&task)?.record.container.clone()?));
                let _ = reply_tx.send(tasks.into_iter().filter_map(container).collect());
            }
            Request::WatchRuns(task, reply_tx) => {
                let _ = reply_tx.send(self.tasks.get(&task).map(|entry| entry.runs_tx.subscribe()));
            }
            Request::RunningTasks(reply_tx) => {
                let running = self.tasks.values().filter_map(TaskEntry::running_task).collect();
                let _ = reply_tx.send(running);
            }
            Request::StandDown(reply_tx) => {
                self.stand_down();
                let _ = reply_tx.send(());
            }
            Request::WithdrawTasks(reply_tx) => {
                let _ = reply_tx.send(self.withdraw_tasks());
            }
            Request::Clear(reply_tx) => {
                let _ = reply_tx.send(self.clear().await);
            }
            Request::Shutdown(_) => unreachable!("the run loop handles a shutdown"),
        }

        self.publish_open_jobs();
    }

    /// A job is open until a manager has its result.
    fn publish_open_jobs(&self) {
        let is_open = |entry: &TaskEntry| {
            !entry.record.status.state.is_terminal() || entry.reporting != Reporting::Acknowledged
        };
        let jobs = self
            .view
            .tasks
            .values()
            .filter(|task| task.is_job && !task.recorded_state.is_terminal());
        let open_jobs =
            jobs.map(|task| task.id).filter(|id| self.tasks.get(id).is_some_and(is_open));

        self.context.executor.watch_jobs(open_jobs.collect());
    }

    /// Starts the actors of the tasks that the previous agent process stored.
    fn resume(&mut self, mut records: BTreeMap<TaskId, TaskRecord>) {
        for (id, task) in (*self.view.tasks).clone() {
            let Some(shared) = self.view.specs.get(&task.spec).cloned() else {
                continue;
            };
            let record = records.remove(&id).unwrap_or_else(|| self.new_record(&task, &shared));
            let goal = TaskGoal::from_desired(task.desired_state);
            let recorded = task.recorded_state;
            self.add(id, record, Some((task, shared)), goal, recorded);
        }

        // The remaining records belong to tasks that were being removed.
        for (id, record) in records {
            let recorded = record.status.state;
            self.add(id, record, None, TaskGoal::Removed, recorded);
        }

        self.publish_claims();
        self.update_group_roles();
        for id in self.tasks.keys().copied().collect::<Vec<_>>() {
            self.start_actor(id, Observation::Unknown);
        }
    }

    fn assign(&mut self, mut assign: Assignment) -> Result<(), AssignmentError> {
        let complete = assign.from.is_none();
        let has_claims = assign.claims.is_some();
        let payloads = std::mem::take(&mut assign.payloads);

        let mut view = self.view.clone();
        let mut applied = view.apply(assign)?;
        self.schedule_flush(self.records.save_view(&self.view, &view));
        self.view = view;
        self.payloads.send_if_modified(|held| held.apply(complete, payloads));

        // Comes before any actor starts, so that the networks exist when a container needs them.
        self.publish_networks(complete || applied.changes_tasks());
        if complete || has_claims || applied.changes_tasks() {
            self.publish_claims();
        }
        self.generation.send_replace(self.view.generation);

        if !complete && !applied.changes_tasks() {
            return Ok(());
        }

        // A sidecar must know that its primary stops before it gets its own goal.
        self.update_group_roles();
        for id in &applied.removed {
            self.update_goal(*id, TaskGoal::Removed, TaskState::New);
        }

        applied.changed.sort_by_key(|id| self.view.tasks.get(id).map(|task| task.start_priority));
        let (known, new): (Vec<TaskId>, Vec<TaskId>) =
            applied.changed.into_iter().partition(|id| self.tasks.contains_key(id));
        for id in known {
            let Some(task) = self.view.tasks.get(&id) else {
                continue;
            };
            let desired = task.desired_state;
            let recorded = task.recorded_state;
            if let Some(entry) = self.tasks.get(&id) {
                entry.directives.send_modify(|directive| {
                    directive.spec = self.view.specs.get(&task.spec).cloned();
                    directive.volumes = Some((task.awaits_volumes, task.existing_volumes.clone()));
                    directive.keeps_unhealthy = task.keeps_unhealthy;
                    directive.port_rule.clone_from(&task.port_rule);
                    directive.restart.clone_from(&task.restart);
                    directive.pre_stop.clone_from(&task.pre_stop);
                });
            }
            if let Some(entry) = self.tasks.get_mut(&id) {
                let has_other_health = entry.update_recorded_check(task);
                let has_other_role = entry.update_probe(Some(task), &self.context);
                if has_other_health || has_other_role {
                    self.report_again(id);
                }
            }
            self.update_goal(id, TaskGoal::from_desired(desired), recorded);
        }

        let added: Vec<(TaskId, Observation)> =
            new.into_iter().filter_map(|id| Some((id, self.add_assigned(id)?))).collect();
        self.has_full_assignment |= complete;
        self.has_stood_down = false;
        self.update_group_roles();
        self.update_start_permissions();

        for (id, observed) in added {
            self.start_actor(id, observed);
        }
        if complete {
            self.list_now.notify_one();
        }
        Ok(())
    }

    /// Adds a task of the assignment. Returns the initial observation for its actor.
    fn add_assigned(&mut self, id: TaskId) -> Option<Observation> {
        let task = self.view.tasks.get(&id).cloned()?;
        let shared = self.view.specs.get(&task.spec).cloned()?;
        let record = self.new_record(&task, &shared);
        let goal = TaskGoal::from_desired(task.desired_state);
        let recorded = task.recorded_state;

        let is_unreported = recorded <= TaskState::Assigned;
        self.add(id, record, Some((task, shared)), goal, recorded);
        Some(if is_unreported { Observation::PresumedMissing } else { Observation::Unknown })
    }

    fn new_record(&self, task: &AssignedTask, shared: &SharedSpec) -> TaskRecord {
        TaskRecord {
            written_data: written_data(task, shared, &self.view),
            ..TaskRecord::new(task, shared, self.context.node_id)
        }
    }

    fn add(
        &mut self,
        id: TaskId,
        record: TaskRecord,
        template: Template,
        goal: TaskGoal,
        recorded: TaskState,
    ) {
        self.has_sidecars |= record.primary.is_some();

        let mut entry = TaskEntry::new(record, template, goal, recorded);
        entry.watch_process(&*self.context.executor, &mut self.process_exits);
        entry.update_probe(self.view.tasks.get(&id), &self.context);
        self.tasks.insert(id, entry);
    }

    fn start_actor(&mut self, id: TaskId, observed: Observation) {
        let Some(entry) = self.tasks.get_mut(&id) else {
            return;
        };
        if self.halting {
            return;
        }

        entry.directives.send_modify(|directive| directive.halt = false);
        let actor = Actor {
            id,
            template: entry.template.clone(),
            record: entry.record.clone(),
            observed,
            directives: entry.directives.subscribe(),
            running_tx: entry.running_tx.clone(),
            context: self.context.clone(),
        };

        let started = self.actors.spawn(actor.run()).id();
        entry.actor = Some(started);
        self.actor_tasks.insert(started, id);
    }

    /// The goal and the recorded state only go forward.
    fn update_goal(&mut self, id: TaskId, goal: TaskGoal, recorded: TaskState) {
        let Some(entry) = self.tasks.get(&id) else {
            return;
        };
        entry.directives.send_modify(|directive| {
            directive.goal = directive.goal.max(goal);
            directive.recorded = directive.recorded.max(recorded);
        });
    }

    fn on_actor_report(&mut self, report: Report) {
        match report {
            Report::Changed(id, record) => {
                let Some(entry) = self.tasks.get_mut(&id) else {
                    return;
                };

                entry.record = *record;
                entry.runs_tx.send_replace(ContainerRuns::of(&entry.record));
                entry.watch_process(&*self.context.executor, &mut self.process_exits);
                entry.update_probe(self.view.tasks.get(&id), &self.context);
                let is_interim = entry.has_interim_status();
                entry.reporting = if is_interim { Reporting::Delayed } else { Reporting::Due };
                let has_ended = entry.record.status.state.is_terminal();
                let has_exited = entry.record.status.has_exited();

                let saved = self.records.save_record(id, &entry.record);
                self.schedule_flush(saved);
                if has_ended {
                    self.publish_claims();
                }
                if has_ended || has_exited {
                    self.update_start_permissions();
                }

                if is_interim {
                    self.interim_statuses_due
                        .get_or_insert_with(|| Instant::now() + INTERIM_STATUS_DELAY);
                } else {
                    self.notify_reports_changed();
                }
            }
            Report::RoleChanged(id) => self.report_again(id),
            Report::Forgotten(id) => {
                self.tasks.remove(&id);
                self.schedule_flush(self.records.delete_record(id));
                if let Some(running) = &mut self.listed_as_running {
                    running.remove(&id);
                }
                self.publish_claims();

                // The task may have been assigned again during its removal.
                if let Some(observed) = self.add_assigned(id) {
                    self.start_actor(id, observed);
                }
                self.update_start_permissions();
            }
        }

        self.update_group_roles();
        self.publish_restarted_tasks();
    }

    fn report_again(&mut self, id: TaskId) {
        if let Some(entry) = self.tasks.get_mut(&id) {
            entry.reporting = Reporting::Due;
            self.notify_reports_changed();
        }
    }

    /// Takes the task out of service. Its state waits for the engine, which knows the exit code.
    fn on_process_exit(&mut self, task: TaskId, pid: i64) {
        if let Some(entry) = self.tasks.get_mut(&task)
            && entry.goal() == TaskGoal::Running
        {
            entry.exited_pid = Some(pid);
            entry.update_probe(self.view.tasks.get(&task), &self.context);
            entry.reporting = Reporting::Due;
            self.notify_reports_changed();
        }
    }

    fn release_interim_statuses(&mut self) {
        self.interim_statuses_due = None;
        for entry in self.tasks.values_mut().filter(|entry| entry.reporting == Reporting::Delayed) {
            entry.reporting = Reporting::Due;
            self.changed.send_modify(|count| *count += 1);
        }
    }

    fn on_engine_update(&mut self, update: EngineUpdate) {
        match update {
            EngineUpdate::Event(ContainerEvent { task, kind }) => {
                if matches!(kind, ContainerEventKind::Died { .. }) {
                    self.on_container_ended(task);
                }
                let Some(entry) = self.tasks.get(&task) else {
                    return;
                };

                // The managers may give up the task and reassign its devices or its data before the
                // next list. An ended task may have a successor here.
                let state = entry.record.status.state;
                let has_data = !entry.record.written_data.is_empty();
                if matches!(kind, ContainerEventKind::Started)
                    && (has_data || !entry.record.devices.is_empty() || state.is_terminal())
                    && let Some(running) = &mut self.listed_as_running
                {
                    running.insert(task);
                }

                match kind {
                    ContainerEventKind::Died { exit_code } => entry.wake(Some(exit_code)),
                    ContainerEventKind::Health | ContainerEventKind::Removed => entry.wake(None),
                    ContainerEventKind::Started if state.is_terminal() => {
                        // Only a list shows whether this is a second container of the task.
                        self.list_now.notify_one();
                        self.update_start_permissions();
                        self.publish_claims();
                        entry.wake(None);
                    }
                    // Another client may have started it while the actor waits.
                    ContainerEventKind::Started if entry.record.status.has_exited() => {
                        entry.wake(None)
                    }
                    // The actor started the container and inspects it anyway.
                    ContainerEventKind::Started
                        if matches!(state, TaskState::Starting | TaskState::Running) => {}
                    ContainerEventKind::Started => entry.wake(None),
                }
            }
            EngineUpdate::Listed(list) => {
                let running = list.iter().filter(|container| container.running);
                self.listed_as_running = Some(running.map(|container| container.task).collect());

                self.reconcile_containers(&list);
                self.update_start_permissions();
                self.publish_claims();
                self.remove_stale_files(&list);
            }
        }
    }

    /// Wakes the actors whose container contradicts their record, removes orphans, and replaces
    /// panicked actors.
    fn reconcile_containers(&mut self, list: &[ListedContainer]) {
        self.running_duplicates.clear();
        let mut unlisted: BTreeSet<TaskId> = self.tasks.keys().copied().collect();
        for container in list {
            unlisted.remove(&container.task);
            let Some(entry) = self.tasks.get(&container.task) else {
                self.remove_orphan(container);
                continue;
            };

            let is_duplicate =
                entry.record.container.as_ref().is_some_and(|id| *id != container.id);
            if is_duplicate && container.running {
                self.running_duplicates.insert(container.id.clone(), container.task);
                if entry.must_stay_stopped() {
                    self.stop_unowned(container);
                    continue;
                }
            }

            let matches_record = match entry.record.status.state {
                TaskState::Running if entry.record.is_between_runs() => false,
                TaskState::Running if entry.record.status.is_unready() => false,
                TaskState::Running => container.running && !container.unhealthy,
                TaskState::Starting => false, // A health event may have been lost.
                state if state.is_terminal() => !container.running,
                _ => true,
            };
            if !matches_record {
                entry.wake(None);
            }
        }

        for id in unlisted {
            let Some(entry) = self.tasks.get(&id) else {
                continue;
            };
            let should_exist =
                (TaskState::Ready..=TaskState::Running).contains(&entry.record.status.state);
            if should_exist && entry.record.container.is_some() {
                entry.wake(None);
            }
        }

        let lost: Vec<TaskId> = self
            .tasks
            .iter()
            .filter(|(_, entry)| entry.actor.is_none())
            .map(|(id, _)| *id)
            .collect();
        for id in lost {
            self.start_actor(id, Observation::Unknown);
        }
    }

    /// A crash can leave the secret and config files of finished tasks behind.
    fn remove_stale_files(&mut self, list: &[ListedContainer]) {
        if !self.has_full_assignment {
            return;
        }

        let live = self
            .tasks
            .iter()
            .filter(|(_, entry)| !entry.record.status.state.is_terminal())
            .map(|(id, _)| *id);
        let running =
            list.iter().filter(|container| container.running).map(|container| container.task);
        let known: BTreeSet<TaskId> = live.chain(running).collect();

        let executor = Arc::clone(&self.context.executor);
        self.cleanups.spawn(async move {
            if let Err(error) = executor.remove_stale_files(&known).await {
                tracing::warn!(error = %chain(&error), "could not remove stale task files");
            }
        });
    }

    fn remove_orphan(&mut self, container: &ListedContainer) {
        // The operator may still choose this host, or need the container's files.
        if self.has_stood_down {
            if container.running {
                self.stop_unowned(container);
            }
            return;
        }
        if !self.has_full_assignment || !self.removing.insert(container.id.clone()) {
            return;
        }

        tracing::warn!(
            task = %container.task,
            container = ?container.id,
            "removing a container of a task that this node does not have"
        );
        let executor = Arc::clone(&self.context.executor);
        let container = container.clone();
        self.removals.spawn(async move {
            let removed = stop_and_remove(&*executor, &container).await;
            if let Err(error) = &removed {
                tracing::warn!(
                    container = ?container.id,
                    error = %chain(error),
                    "could not remove a container"
                );
            }
            (container, removed.is_ok())
        });
    }

    /// Stops a container that no actor knows, and keeps it.
    fn stop_unowned(&mut self, container: &ListedContainer) {
        if !self.removing.insert(container.id.clone()) {
            return;
        }

        tracing::warn!(
            task = %container.task,
            container = ?container.id,
            "stopping a container that belongs to no running task"
        );
        let executor = Arc::clone(&self.context.executor);
        let container = container.clone();
        self.removals.spawn(async move {
            let stopped = stop_listed(&*executor, &container).await;
            if let Err(error) = &stopped {
                tracing::warn!(
                    container = ?container.id,
                    error = %chain(error),
                    "could not stop a container"
                );
            }
            (container, stopped.is_ok())
        });
    }

    fn unreported(&self) -> Vec<StatusReport> {
        let due = self.tasks.iter().filter(|(_, entry)| {
            entry.reporting == Reporting::Due
                && entry.record.is_reportable()
                && !entry.probe.withholds_report()
                && entry.goal() != TaskGoal::Removed
        });
        due.map(|(id, entry)| StatusReport { task_id: *id, status: entry.status() }).collect()
    }

    fn on_actor_exit(&mut self, id: LoopId, panic: Option<tokio::task::JoinError>) {
        let Some(task) = self.actor_tasks.remove(&id) else {
            return;
        };

        if let Some(panic) = panic {
            // The next container list replaces the actor. An immediate restart could panic in a
            // busy loop.
            tracing::error!(%task, error = %panic, "the loop of a task panicked");
        }

        if let Some(entry) = self.tasks.get_mut(&task)
            && entry.actor == Some(id)
        {
            entry.actor = None;
        }
    }

    /// Publishes nothing before the first assignment, so that the network module leaves the kernel
    /// unchanged.
    fn publish_networks(&self, tasks_changed: bool) {
        if self.view.generation == Generation::default() {
            return;
        }

        self.networks.send_modify(|config| match config {
            NetworkConfig::Member(member) if !tasks_changed => member.update_networks(&self.view),
            config => {
                *config =
                    NetworkConfig::Member(MemberConfig::from_view(self.context.node_id, &self.view))
            }
        });
    }

    fn notify_reports_changed(&self) {
        self.changed.send_modify(|count| *count += 1);
    }
}

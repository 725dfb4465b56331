//! Drives one task: performs the action that [`GroupRole::step`] returns, and reports the result to
//! the reconciler.
//!
//! An actor exits when its task is removed or the reconciler halts it. A halt never interrupts a
//! create or a start, so the reconciler knows which containers exist.

mod ports;
mod pre_stop;
mod reload;
mod restart;

use super::{
    copies::NodeCopies,
    kept_health::RecoveryDelay,
    port_watch::PortWatch,
    record::TaskRecord,
    request_drain::{wait_for_requests, wait_for_withdrawal},
    sidecars::GroupRole,
    step::{Action, Observation, StepInput, TaskGoal, after_fatal_error},
    watcher::ENGINE_BACKOFF,
};
use crate::executor::{
    ContainerConfig, ContainerId, Executor, ExecutorError, FilesError, NodeContext, Phase,
    RunningStatus, TaskError, TaskFile,
    option_quotes::{mark_exit, mark_start},
    task_files,
};
use pre_stop::HookProgress;
use restart::RestartTimers;
use std::{collections::BTreeMap, sync::Arc};
use swarm_network::NetworkConfig;
use swarm_protocol::{AssignedHooks, AssignedTask, PayloadCache, SharedSpec};
use swarm_types::{
    Backoff, CheckState, NodeId, RegistryAuth, SpecId, TaskId, TaskState, Timestamp,
    limits::truncate_status_text,
    readiness::PortRule,
    restart::{RestartPermit, RestartRules},
};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

/// Each report of an image's progress is a write to the Raft log.
const PROGRESS_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// The reconciler's input to an actor. Lost, merged or repeated notifications cost time, never
/// correctness.
#[derive(Debug, Clone)]
pub(super) struct Directive {
    pub(super) goal: TaskGoal,
    pub(super) role: GroupRole,
    /// The task state that the managers have stored.
    pub(super) recorded: TaskState,
    /// Increases when the container may have changed.
    pub(super) change_count: u64,
    /// Comes from the container's `die` event.
    pub(super) reported_exit_code: Option<i64>,
    /// False while a container that must stop first may still run.
    pub(super) may_start: bool,
    pub(super) keeps_unhealthy: bool,
    pub(super) port_rule: Option<Arc<PortRule>>,
    pub(super) restart: Option<RestartPermit>,
    pub(super) pre_stop: Option<Arc<AssignedHooks>>,
    /// The task has ended, and its successor waits on this node for the restart delay.
    pub(super) is_tolerated: bool,
    /// Makes the actor exit after its current action.
    pub(super) halt: bool,
    /// Replaces the task's first template. A reload changes the versions of its secrets and configs
    /// this way.
    pub(super) spec: Option<Arc<SharedSpec>>,
    /// Replaces `awaits_volumes` and `existing_volumes` of the first assignment. A move changes
    /// them.
    pub(super) volumes: Option<(bool, BTreeMap<String, Timestamp>)>,
}

#[derive(Debug)]
pub(super) enum Report {
    Changed(TaskId, Box<TaskRecord>),
    /// The task's container and files are removed.
    Forgotten(TaskId),
    /// Comes from the probe of the task, and not from its actor.
    RoleChanged(TaskId),
}

#[derive(Clone)]
pub(super) struct ActorContext {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) copies: NodeCopies,
    pub(super) node_id: NodeId,
    pub(super) prefer_offline_images: bool,
    pub(super) node: watch::Receiver<NodeContext>,
    pub(super) networks: watch::Receiver<NetworkConfig>,
    /// Increases with each new connection to the engine.
    pub(super) engine: watch::Receiver<u64>,
    /// False once the node has had no session for some seconds.
    pub(super) has_manager_rx: watch::Receiver<bool>,
    /// The secrets, configs and registry credentials received so far.
    pub(super) payloads: watch::Receiver<PayloadCache>,
    pub(super) reports: mpsc::Sender<Report>,
}

/// `None` for a task that left the assignment before the agent restarted.
pub(super) type Template = Option<(AssignedTask, Arc<SharedSpec>)>;

pub(super) struct Actor {
    pub(super) id: TaskId,
    pub(super) template: Template,
    pub(super) record: TaskRecord,
    pub(super) observed: Observation,
    pub(super) directives: watch::Receiver<Directive>,
    /// The result of the last inspection, if the container ran then.
    pub(super) running_tx: watch::Sender<Option<RunningStatus>>,
    pub(super) context: ActorContext,
}

struct LoopState {
    backoff: Backoff,
    jitter_seed: u64,
    change_count: u64,
    image: ImageState,
    pull_failure: Option<crate::executor::PullFailure>,
    /// Whether this actor has written or removed the files of its exited container. `None` before
    /// either.
    has_restart_files: Option<bool>,
    /// A repeated stop does not extend the time for the hooks and the open requests.
    first_stop_at: Option<Instant>,
    hooks: HookProgress,
    /// The template whose reload this actor has finished.
    reloaded: Option<SpecId>,
    restart: RestartTimers,
    recovery: RecoveryDelay,
}

#[derive(PartialEq)]
enum ImageState {
    Unknown,
    /// A pull was attempted with these credentials. A restarted agent has none until its first
    /// assignment.
    EnsuredWith(Option<Arc<RegistryAuth>>),
}

impl Actor {
    pub(super) async fn run(mut self) {
        let change_count = self.directives.borrow().change_count;
        let seed = self
            .id
            .as_str()
            .bytes()
            .fold(0_u64, |sum, b| sum.wrapping_mul(36).wrapping_add(b.into()));
        let mut progress = LoopState {
            backoff: ENGINE_BACKOFF,
            jitter_seed: seed,
            change_count,
            image: ImageState::Unknown,
            pull_failure: None,
            has_restart_files: None,
            first_stop_at: None,
            hooks: HookProgress::Pending,
            reloaded: None,
            restart: RestartTimers::default(),
            recovery: RecoveryDelay::default(),
        };
        let mut port_watch = None;

        loop {
            let mut directive = self.directives.borrow_and_update().clone();
            if directive.halt || self.directives.has_changed().is_err() {
                return;
            }

            if let Some((task, spec)) = &mut self.template {
                if let Some(assigned) = directive.spec.take() {
                    *spec = assigned;
                }
                if let Some(volumes) = directive.volumes.take() {
                    (task.awaits_volumes, task.existing_volumes) = volumes;
                }
            }
            if self.record.catch_up(directive.recorded) {
                self.report_record().await;
            }
            if directive.change_count != progress.change_count {
                progress.change_count = directive.change_count;
                self.observed = Observation::Stale;
            }
            if self.record.primary_pid.is_none()
                && let Some(primary) = directive.role.primary()
            {
                let has_started = self.record.status.state >= TaskState::Running
                    || self.observed.running().is_some();
                self.record.primary_pid = primary.infer_joined_pid(has_started);
            }

            if let Some(running) = self.observed.running() {
                progress.recovery.observe(running.health, Instant::now());
            }
            self.update_port_watch(&directive, &mut port_watch).await;
            progress.restart.observe(&self.observed);
            let has_manager = *self.context.has_manager_rx.borrow_and_update();
            let mut restart = None;
            if let (Some(permit), Some((_, spec))) = (&directive.restart, &self.template) {
                let rules = RestartRules::of(&spec.template);
                self.record.update_attempts(permit, &rules, now());
                restart = Some(progress.restart.input(permit, rules, has_manager));
            }

            let has_assignment = self.context.payloads.borrow().complete;
            let input = StepInput {
                goal: directive.goal,
                observed: &self.observed,
                reported_exit_code: directive.reported_exit_code,
                awaits_volumes: self.awaits_volumes(),
                image_ready: progress.image == ImageState::EnsuredWith(self.registry_auth()),
                start_blocked: !directive.may_start,
                has_assignment,
                is_job: self.template.as_ref().is_some_and(|(task, _)| task.is_job),
                keeps_unhealthy: directive.keeps_unhealthy,
                is_tolerated: directive.is_tolerated,
                restart,
            };

            match directive.role.step(&self.record, &input) {
                Action::Wait if self.is_reload_due(&progress) => self.reload(&mut progress).await,
                Action::Wait => {
                    self.sync_restart_files(&mut progress).await;
                    self.wait_for_change(has_assignment, &mut port_watch).await;
                }
                Action::Forget => {
                    self.remove_files().await;
                    self.report(Report::Forgotten(self.id)).await;
                    return;
                }
                Action::Stop if self.are_hooks_due(&progress) => {
                    Box::pin(self.run_pre_stop(&mut progress)).await;
                }
                Action::Transition(mut step) => {
                    progress.hooks.add_failure(&mut step);
                    if let Some((_, spec)) = &self.template {
                        step.error = step.error.map(|error| mark_exit(error, &spec.template));
                    }
                    progress.backoff.reset();
                    self.record.apply(step, self.observed.container(), now());
                    self.log_state();
                    self.remove_files_if_terminal().await;
                    self.report_record().await;
                }
                Action::MarkUnhealthy => {
                    self.record.mark_unhealthy(self.observed.container());
                    self.report_record().await;
                }
                Action::ReportCheck(check) => self.report_check(check, &mut progress).await,
                // Few tasks restart, so the future does not enlarge every actor.
                Action::Restart(step) => Box::pin(self.advance_restart(step, &mut progress)).await,
                effect => self.perform(effect, &mut progress).await,
            }
        }
    }

    async fn report_check(&mut self, check: Option<CheckState>, progress: &mut LoopState) {
        if check.is_none() && self.record.status.is_failing_check() {
            let remaining = progress.recovery.advance_recovery(Instant::now());
            if !remaining.is_zero() {
                return self.wait_to_retry(remaining).await;
            }
            tracing::info!(task = %self.id, name = %self.record.name, "task is healthy again");
        } else if check == Some(CheckState::Failing) {
            tracing::warn!(task = %self.id, name = %self.record.name, "task is unhealthy");
        }

        let running = self.observed.running().expect("only a running container has a health");
        self.record.set_check(check, running, now());
        self.report_record().await;
    }

    async fn perform(&mut self, effect: Action, progress: &mut LoopState) {
        let is_inspection = effect == Action::Inspect;
        let container = self.record.container.clone();
        let result = match (effect, container) {
            (Action::EnsureImage, _) => self.ensure_image(progress).await,
            (Action::Create, _) => self.create(progress).await,
            (Action::Start, Some(id)) => self.start(id).await,
            (Action::Stop, Some(id)) => {
                let since = *progress.first_stop_at.get_or_insert_with(Instant::now);
                let stopped = self.stop(id, since).await;
                // The report follows the stop, so that no successor runs beside the container.
                // A halt of the agent also returns `Ok`, and leaves the observation as it was.
                let has_stopped = stopped.is_ok() && self.observed == Observation::Stale;
                if has_stopped && self.record.mark_started_by_client(now()) {
                    self.report_record().await;
                }
                stopped
            }
            (Action::Remove, Some(id)) => self.remove(id).await,
            (Action::Start | Action::Stop | Action::Remove, None) => {
                self.observed = Observation::Stale;
                Ok(())
            }
            _ => self.inspect().await,
        };

        // Every retry starts with an inspection, so a successful one must not reset the back-off.
        if is_inspection && result.is_ok() {
            return self.compare_boots().await;
        }
        self.handle_result(result, progress).await;
    }

    async fn handle_result(&mut self, result: Result<(), StepError>, progress: &mut LoopState) {
        match result {
            Ok(()) => progress.backoff.reset(),
            Err(StepError::Final { message, error }) => {
                self.observed = Observation::Stale;
                let step = after_fatal_error(&self.record, message, error);
                self.record.apply(step, None, now());
                self.log_state();
                self.remove_files_if_terminal().await;
                self.report_record().await;
            }
            Err(StepError::Temporary { error, is_reported }) => {
                tracing::debug!(
                    task = %self.id,
                    error = %swarm_types::error_chain::chain(&error),
                    "retrying a container operation"
                );
                self.observed = Observation::Stale;
                if is_reported {
                    self.report_transient_error(TaskError::from(&error)).await;
                }
                self.wait_to_retry(progress.backoff.next_seeded_delay(progress.jitter_seed)).await;
            }
            Err(StepError::Delayed(error)) => {
                tracing::debug!(task = %self.id, error = %error.text, "retrying a refused operation");
                self.observed = Observation::Stale;
                self.report_transient_error(error).await;
                self.wait_to_retry(progress.backoff.next_seeded_delay(progress.jitter_seed)).await;
            }
        }
    }

    /// Cancels the pull and succeeds if the task is stopped in the meantime.
    async fn ensure_image(&mut self, progress: &mut LoopState) -> Result<(), StepError> {
        let config = self.container_config()?;
        let executor = Arc::clone(&self.context.executor);
        let mut ensured = executor.ensure_image(&config);

        loop {
            let cancelled = wait_for_directive(&mut self.directives, |directive| {
                directive.halt || directive.goal >= TaskGoal::Stopped
            });
            // All are cancel-safe.
            tokio::select! {
                biased;
                () = cancelled => return Ok(()),
                ensured = &mut ensured => {
                    progress.pull_failure = ensured.map_err(StepError::classify)?;
                    progress.image = ImageState::EnsuredWith(config.registry_auth.clone());
                    break;
                }
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
            }

            if let Some(message) = executor.image_progress(&config)
                && message != self.record.status.message
            {
                self.record.status.message = message;
                self.report_record().await;
            }
        }

        if !self.awaits_volumes() {
            return Ok(());
        }

        let checked = self.check_before_move(progress, &config).await;
        // A temporary error must repeat the checks.
        checked.inspect_err(|_| progress.image = ImageState::Unknown)
    }

    fn awaits_volumes(&self) -> bool {
        self.template.as_ref().is_some_and(|(task, _)| task.awaits_volumes)
    }

    /// The creation of the container would reveal these faults only after the move has stopped the
    /// previous task.
    async fn check_before_move(
        &mut self,
        progress: &LoopState,
        config: &ContainerConfig,
    ) -> Result<(), StepError> {
        if let Some(failure) = &progress.pull_failure
            && !failure.has_local_copy
            && !self.credentials_may_help(progress)
        {
            let missing = ExecutorError::NoImage(format!("No such image: {}", config.spec.image));
            return Err(StepError::Final { message: None, error: failure.explain(&missing) });
        }

        self.files(config)?;
        self.context.executor.check_host(config).await.map_err(StepError::classify)
    }

    async fn require_volumes(&self) -> Result<(), StepError> {
        let Some((task, spec)) = &self.template else { return Ok(()) };
        let host = self.context.node.borrow().hostname.clone();
        self.context.copies.require_volumes(task, spec, &host).await.map_err(StepError::classify)
    }

    async fn create(&mut self, progress: &LoopState) -> Result<(), StepError> {
        let mut config = self.container_config()?;
        if self.record.primary.is_some() && config.primary.is_none() {
            return Ok(()); // The primary has been removed since the step.
        }

        config.files = self.files(&config)?;
        self.require_volumes().await?;

        let created = self.context.executor.create(&config).await;
        let created = created.map_err(|error| match error {
            ExecutorError::NoImage(_) | ExecutorError::ForbiddenCopy { .. } => {
                self.explain_missing_image(&error, progress)
            }
            error => StepError::classify(error),
        })?;

        self.record.set_container(Some(&created));
        // An adopted container that has already run needs an inspection of its ports and health.
        self.observed = match created.phase {
            Phase::Created => Observation::Present(created),
            Phase::Running(_) | Phase::Exited(_) => Observation::Stale,
        };
        Ok(())
    }

    fn explain_missing_image(&self, missing: &ExecutorError, progress: &LoopState) -> StepError {
        let mut error = match &progress.pull_failure {
            Some(failure) => failure.explain(missing),
            None => TaskError::from(missing),
        };

        if self.credentials_may_help(progress) {
            error.text += " (waiting for a manager, which may have credentials for its registry)";
            StepError::Delayed(error)
        } else {
            StepError::Final { message: None, error }
        }
    }

    async fn start(&mut self, id: ContainerId) -> Result<(), StepError> {
        self.require_volumes().await?;
        self.ensure_files().await?;
        self.reload_before_start().await?;

        let priority =
            self.template.as_ref().map(|(task, _)| task.start_priority).unwrap_or_default();
        let primary_pid = self.directives.borrow().role.primary().and_then(|primary| primary.pid);
        let started = self.context.executor.start(self.id, &id, priority).await;
        self.observed = Observation::Stale;
        if started.is_ok() {
            self.record.boot_id = self.context.executor.boot_id();
            self.record.primary_pid = primary_pid.or(self.record.primary_pid);
        }

        started.map_err(|error| match error {
            ExecutorError::Rejected(text) => {
                let refusal = TaskError::of_refusal(format!("starting container failed: {text}"));
                let error = match &self.template {
                    Some((_, spec)) => mark_start(refusal, &spec.template),
                    None => refusal,
                };
                StepError::Final { message: None, error }
            }
            temporary => StepError::classify(temporary),
        })
    }

    /// Restores the files that a reboot removed. Existing files are kept, so that a start needs no
    /// manager.
    async fn ensure_files(&mut self) -> Result<(), StepError> {
        if !self.needs_files()
            || self.context.executor.has_files(self.id).await.map_err(StepError::classify)?
        {
            return Ok(());
        }

        let config = self.config_with_files()?;
        self.context.executor.write_files(&config).await.map_err(StepError::classify)
    }

    fn config_with_files(&mut self) -> Result<ContainerConfig, StepError> {
        let mut config = self.container_config()?;
        config.files = self.files(&config)?;
        Ok(config)
    }

    async fn stop(&mut self, id: ContainerId, since: Instant) -> Result<(), StepError> {
        let executor = Arc::clone(&self.context.executor);
        let grace = self.record.grace;
        let primary_stays =
            self.directives.borrow().role.primary().is_some_and(|primary| !primary.has_ended);
        let is_cut_off = self.directives.borrow().role.has_lost_namespace(&self.record);

        let stop = async {
            if is_cut_off {
                return executor.stop(&id, grace).await;
            }

            if self.record.unhealthy {
                wait_for_withdrawal(&self.context.networks, self.id, since).await;
            }

            // A hung task finishes no request, so the wait would only delay its successor.
            let may_be_hung = self.record.unhealthy && !self.record.stale_socket;
            if !may_be_hung {
                wait_for_requests(
                    &*executor,
                    &self.context.networks,
                    self.id,
                    self.record.primary,
                    since,
                    grace,
                )
                .await;
            }
            if primary_stays && !self.record.unhealthy {
                executor.stop_sidecar(&id, grace).await
            } else {
                executor.stop(&id, grace).await
            }
        };

        tokio::select! {
            biased;
            () = wait_for_directive(&mut self.directives, |directive| directive.halt) => Ok(()),
            stopped = stop => {
                self.observed = Observation::Stale;
                stopped.map_err(|error| StepError::Temporary { error, is_reported: true })
            }
        }
    }

    async fn remove(&mut self, id: ContainerId) -> Result<(), StepError> {
        let executor = Arc::clone(&self.context.executor);
        tokio::select! {
            biased;
            () = wait_for_directive(&mut self.directives, |directive| directive.halt) => Ok(()),
            removed = executor.remove(&id) => {
                removed.map_err(|error| StepError::Temporary { error, is_reported: false })?;
                self.observed = Observation::Missing;
                Ok(())
            }
        }
    }

    async fn inspect(&mut self) -> Result<(), StepError> {
        let executor = Arc::clone(&self.context.executor);
        let id = self.record.container.clone();
        let inspection = async {
            match &id {
                Some(id) => executor.inspect(id).await,
                None => executor.find(self.id).await,
            }
        };

        tokio::select! {
            biased;
            () = wait_for_directive(&mut self.directives, |directive| directive.halt) => Ok(()),
            observed = inspection => {
                let observed = observed
                    .map_err(|error| StepError::Temporary { error, is_reported: false })?;
                let running = match observed.as_ref().map(|container| &container.phase) {
                    Some(Phase::Running(running)) => Some(running.clone()),
                    _ => None,
                };

                // Another client or a previous agent process has started the container.
                if running.is_some() && self.record.counted_exit.is_some() {
                    self.record.mark_restarted();
                }
                self.record.set_container(observed.as_ref());
                self.running_tx.send_replace(running);
                self.observed = observed.map_or(Observation::Missing, Observation::Present);

                // The report makes the reconciler hold back the successor.
                let is_running = self.running_tx.borrow().is_some();
                if is_running && self.record.status.state.is_terminal() {
                    self.report_record().await;
                }
                Ok(())
            }
        }
    }

    fn container_config(&self) -> Result<ContainerConfig, StepError> {
        let unresolved = |text: String| StepError::Final {
            message: Some("resolving controller failed"),
            error: TaskError::other(text),
        };
        let Some((task, shared)) = &self.template else {
            return Err(unresolved("the task's template is gone".into()));
        };

        let node = self.context.node.borrow().clone();
        let offline = self.context.prefer_offline_images;
        let network_config = self.context.networks.borrow().clone();
        let networks =
            network_config.member().map(|member| member.view.clone()).unwrap_or_default();
        // The restriction of a task changes with the policy of its stack.
        let current =
            network_config.member().and_then(|member| member.tasks.get(&self.id)).unwrap_or(task);

        let config =
            ContainerConfig::new(task, shared, self.context.node_id, &node, &networks, offline);
        let mut config = config.map_err(|error| unresolved(error.to_string()))?;
        if let Some((primary, template)) =
            self.directives.borrow().role.primary().and_then(|primary| primary.template.as_ref())
        {
            config
                .join_primary(shared, primary, template, &node)
                .map_err(|error| unresolved(error.to_string()))?;
        }

        Ok(ContainerConfig {
            registry_auth: self.registry_auth(),
            restriction: current.restriction.clone(),
            slot_volumes: current.slot_volumes.clone(),
            // The label that names the volumes after the slot may have been removed meanwhile.
            image_volumes: config.image_volumes.or_else(|| current.image_volumes.clone()),
            ..config
        })
    }

    fn registry_auth(&self) -> Option<Arc<RegistryAuth>> {
        let (_, shared) = self.template.as_ref()?;
        self.context.payloads.borrow().registry_auths.get(&shared.id).cloned()
    }

    /// Whether credentials arrived after the last pull, or may still arrive.
    fn credentials_may_help(&self, progress: &LoopState) -> bool {
        !self.context.payloads.borrow().complete
            || progress.image != ImageState::EnsuredWith(self.registry_auth())
    }

    /// A payload that has not arrived is a temporary error.
    fn files(&mut self, config: &ContainerConfig) -> Result<Vec<TaskFile>, StepError> {
        let Some((task, shared)) = &self.template else { return Ok(Vec::new()) };
        let node = self.context.node.borrow().clone();

        // Marks the value as seen, so that only new payloads end the retry delay.
        let held = self.context.payloads.borrow_and_update();
        task_files(task, shared, &config.spec, self.context.node_id, &node, &held).map_err(
            |error| match error {
                FilesError::NotReceived { .. } => StepError::Temporary {
                    error: ExecutorError::Transient { what: error.to_string(), source: None },
                    is_reported: true,
                },
                error => {
                    StepError::Final { message: None, error: TaskError::other(error.to_string()) }
                }
            },
        )
    }

    fn needs_files(&self) -> bool {
        let spec =
            self.template.as_ref().and_then(|(_, shared)| shared.template.container_spec.as_ref());
        spec.is_some_and(|spec| {
            spec.secrets.iter().any(|secret| secret.file.is_some())
                || spec.configs.iter().any(|config| config.file.is_some())
        })
    }

    /// Whether another client may have stopped the container, and needs its files to start it
    /// again.
    fn needs_restart_files(&self) -> bool {
        matches!(self.record.status.state, TaskState::Complete | TaskState::Failed)
            && self.needs_files()
    }

    /// Keeps the files of an exited container exactly as long as this node holds their payloads for
    /// other tasks.
    async fn sync_restart_files(&mut self, progress: &mut LoopState) {
        if !self.needs_restart_files() || !self.context.payloads.borrow_and_update().complete {
            return;
        }

        let config = self.config_with_files().ok();
        let has_payloads = config.is_some();
        if progress.has_restart_files == Some(has_payloads) {
            return;
        }
        progress.has_restart_files = Some(has_payloads);

        let Some(config) = config else { return self.remove_files().await };
        if let Err(error) = self.context.executor.write_files(&config).await {
            tracing::warn!(
                task = %self.id,
                error = %swarm_types::error_chain::chain(&error),
                "could not write the files of an ended task"
            );
            progress.has_restart_files = None;
        }
    }

    async fn remove_files_if_terminal(&self) {
        if self.record.status.state.is_terminal() && !self.needs_restart_files() {
            self.remove_files().await;
        }
    }

    /// After a failure, the next agent start removes the files.
    async fn remove_files(&self) {
        if let Err(error) = self.context.executor.remove_files(self.id).await {
            tracing::warn!(
                task = %self.id,
                error = %swarm_types::error_chain::chain(&error),
                "could not remove the files of a task"
            );
        }
    }

    async fn wait_for_change(&mut self, had_assignment: bool, port_watch: &mut Option<PortWatch>) {
        let follows_payloads = !had_assignment || self.needs_restart_files();
        tokio::select! {
            _ = self.context.payloads.changed(), if follows_payloads => {}
            _ = self.directives.changed() => {}
            sockets = PortWatch::read_next(port_watch) => {
                self.judge_sockets(sockets, port_watch).await;
            }
        }
    }

    async fn wait_to_retry(&mut self, wait: std::time::Duration) {
        tokio::select! {
            _ = self.directives.changed() => {}
            _ = self.context.engine.changed() => {}
            _ = self.context.has_manager_rx.changed() => {}
            _ = self.context.payloads.changed() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }

    /// Shows the error in the task's status, unless it is already there.
    async fn report_transient_error(&mut self, mut error: TaskError) {
        truncate_status_text(&mut error.text);
        if self.record.status.err != error.text && !self.record.status.state.is_terminal() {
            self.record.status.set_error(error.kind, error.text);
            self.record.status.truncate_texts();
            self.record.status.timestamp = now();
            self.report_record().await;
        }
    }

    fn log_state(&self) {
        let task = self.id;
        let name = &self.record.name;
        let status = &self.record.status;
        let state = status.state;

        match state {
            TaskState::Failed | TaskState::Rejected => {
                tracing::warn!(%task, %name, %state, error = %status.err, "task ended");
            }
            state if state.is_terminal() => tracing::info!(%task, %name, %state, "task ended"),
            TaskState::Running => tracing::info!(%task, %name, "task runs"),
            state => tracing::debug!(%task, %name, %state, "task changed state"),
        }
    }

    async fn report_record(&self) {
        self.report(Report::Changed(self.id, Box::new(self.record.clone()))).await;
    }

    async fn report(&self, report: Report) {
        if self.context.reports.send(report).await.is_err() {
            tracing::debug!(
                task = %self.id,
                "dropped a task report because the reconciler has exited"
            );
        }
    }
}

/// Also returns when the reconciler has exited.
async fn wait_for_directive(
    directives: &mut watch::Receiver<Directive>,
    predicate: impl FnMut(&Directive) -> bool,
) {
    drop(directives.wait_for(predicate).await);
}

enum StepError {
    Final {
        message: Option<&'static str>,
        error: TaskError,
    },
    /// A refusal that does not end the task yet. The task's status shows it during the retries.
    Delayed(TaskError),
    /// `is_reported` shows the error in the task's status during the retries.
    Temporary {
        error: ExecutorError,
        is_reported: bool,
    },
}

impl StepError {
    fn classify(error: ExecutorError) -> Self {
        if error.is_temporary() {
            Self::Temporary { error, is_reported: true }
        } else {
            Self::Final { message: None, error: TaskError::from(&error) }
        }
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(std::time::SystemTime::now())
}

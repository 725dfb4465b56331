//! Polls the API until a service has converged.

use super::canary::observe_canary;
use super::clean_exit::{has_exited_as_intended, may_exit};
use super::failures::{FailureCounter, NOT_RESTARTED, describe_failure, is_updating};
use super::message::ProgressMessage;
use super::obstacles::{read_obstacles, wait_for_dependencies};
use super::screen::Screen;
use super::sidecars::wait_for_sidecars;
use super::slots::{is_running, may_have_old_files};
use super::tracker::{PollOutcome, Tracker};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print, print_raw};
use crate::query::{Filters, escape};
use crate::render::canary::read_canary;
use crate::service::extensions::schedule::{describe_next_run, read_schedule};
use crate::service::flags::WaitFlags;
use crate::service::logs::read_tail;
use crate::service::update_message::describe_update;
use crate::wait::outlast_outage;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_types::{
    Node, NodeState, Service, Task, TaskId, TaskState, UpdateState,
    deploy::{CanaryStatus, ServiceObstacles},
    members::{MemberSettings, PRIMARY_LABEL, PrimaryProbe},
    sidecar::is_sidecar,
};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait ends when one slot has failed this often.
const FAILURES_MAX: u64 = 3;
/// Services that start together often fail until their database runs. With the default restart
/// delay this allows about a minute.
const GROUP_FAILURES_MAX: u64 = 12;
/// In this time an agent clears the error of an earlier reload.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The doctor allows an election the same time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const LOG_LINES: usize = 10;
const LOG_TIMEOUT: Duration = Duration::from_secs(20);
const NO_HISTORY: &str = "The cluster keeps no failed task. Run `swarm update \
                          --task-history-limit 5` to see exit codes and logs.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitGoal {
    /// All replicas run. During a canary these are the stable tasks.
    Convergence,
    /// A manual canary runs, or the whole update has succeeded. A rollback fails the wait.
    Verdict,
}

enum WaitOutcome {
    Converged,
    Interrupted,
}

/// Waits until the service has converged, unless `flags` detach. Fails if the update is paused,
/// tasks keep failing, or a dependency or a sidecar does not work.
///
/// SIGINT stops the wait, but the update continues in the cluster.
pub(crate) async fn wait(name: &str, flags: WaitFlags, cli: &Cli) -> CliResult {
    wait_for(WaitGoal::Convergence, name, flags, cli).await
}

pub(crate) async fn wait_for(goal: WaitGoal, name: &str, flags: WaitFlags, cli: &Cli) -> CliResult {
    if flags.detach.detach.unwrap_or_default() {
        return Ok(());
    }

    let quiet = flags.quiet.unwrap_or_default();
    let wait = ServiceWait { goal, ..ServiceWait::new(name, Instant::now(), FAILURES_MAX, cli) };
    let mut interrupt = signal(SignalKind::interrupt())?;
    match wait.run(quiet, &mut interrupt).await? {
        WaitOutcome::Converged => confirm_related_services(&[name], &mut interrupt, cli).await,
        WaitOutcome::Interrupted => Ok(()),
    }
}

/// Like [`wait_for`] for each service in turn, and collects the errors. SIGINT stops the wait for
/// all services.
pub(crate) async fn wait_for_all(
    goal: WaitGoal,
    names: &[impl AsRef<str>],
    quiet: bool,
    cli: &Cli,
) -> CliResult {
    // The services share one listener, so that a signal between two services is not lost.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut failures = Vec::new();
    let mut converged = Vec::new();
    let start = Instant::now();
    let failures_max = if names.len() > 1 { GROUP_FAILURES_MAX } else { FAILURES_MAX };

    for name in names.iter().map(AsRef::as_ref) {
        let wait = ServiceWait { goal, ..ServiceWait::new(name, start, failures_max, cli) };
        match wait.run(quiet, &mut interrupt).await {
            Ok(WaitOutcome::Converged) => converged.push(name),
            Ok(WaitOutcome::Interrupted) => return CliError::join(failures),
            Err(failure) => failures.push(failure.context(name)),
        }
    }

    failures.extend(confirm_related_services(&converged, &mut interrupt, cli).await.err());
    CliError::join(failures)
}

async fn confirm_related_services(names: &[&str], interrupt: &mut Signal, cli: &Cli) -> CliResult {
    let confirmation = async {
        wait_for_dependencies(names, cli).await?;
        wait_for_sidecars(names, cli).await
    };

    tokio::select! {
        result = Box::pin(confirmation) => result,
        _ = interrupt.recv() => Ok(()),
    }
}

struct ServiceWait<'a> {
    name: &'a str,
    cli: &'a Cli,
    goal: WaitGoal,
    /// The start of the wait for all services of the command.
    start: Instant,
    failures_max: u64,
    tracker: Tracker,
    failures: FailureCounter,
    /// The task that `failure_report` describes.
    reported_task: Option<TaskId>,
    failure_report: String,
    /// Whether the last poll has shown the wait of a member.
    was_held: bool,
    /// The last poll has shown old replicas above the count.
    has_surplus: bool,
    /// The service has `swarm.primary`, and the last poll has shown a running task.
    needs_primary: bool,
}

impl<'a> ServiceWait<'a> {
    fn new(name: &'a str, start: Instant, failures_max: u64, cli: &'a Cli) -> Self {
        Self {
            name,
            cli,
            goal: WaitGoal::Convergence,
            start,
            failures_max,
            tracker: Tracker::default(),
            failures: FailureCounter::default(),
            reported_task: None,
            failure_report: String::new(),
            was_held: false,
            has_surplus: false,
            needs_primary: false,
        }
    }

    async fn run(mut self, quiet: bool, interrupt: &mut Signal) -> CliResult<WaitOutcome> {
        let mut screen = Screen::for_stdout();
        let mut draw = |messages: &[ProgressMessage], footer: &str| {
            if quiet { Ok(()) } else { print_raw(&screen.draw_with_footer(messages, footer)) }
        };

        loop {
            let mut messages = Vec::new();
            let step = tokio::select! {
                step = outlast_outage(async || self.poll(&mut messages).await) => step,
                _ = interrupt.recv() => break,
            };

            let is_pending = matches!(step, Ok(PollOutcome::Pending));
            draw(&messages, if is_pending { &self.failure_report } else { "" })?;
            match step? {
                PollOutcome::Pending => {}
                PollOutcome::Finished => {
                    if self.needs_primary {
                        self.confirm_primary().await?;
                    }
                    return Ok(WaitOutcome::Converged);
                }
                PollOutcome::Failed(failure) => {
                    return Err(CliError::new(
                        format!("{failure}\n{}", self.failure_report).trim_end(),
                    ));
                }
            }

            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                _ = interrupt.recv() => break,
            }
        }

        draw(&[], "")?;
        if !self.tracker.has_converged() && !quiet {
            print(&format!(
                "Operation continuing in background.\n\
                 Use `swarm service ps {}` to check progress.\n",
                self.name
            ))?;
        }
        Ok(WaitOutcome::Interrupted)
    }

    /// Fails if the service elects no primary, because its name then leads to no task.
    async fn confirm_primary(&self) -> CliResult {
        let api = &self.cli.api;
        let path = format!("/services/{}", escape(self.name));
        let service: Service = outlast_outage(async || api.get(&path).await).await?;

        // Another client may have removed the label meanwhile.
        let Some(probe) = PrimaryProbe::from_label(&service.spec.labels) else { return Ok(()) };

        let mut filters = Filters::default();
        filters.add("service", service.id.as_str());
        let path = filters.url("/tasks", &[]);

        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while Instant::now() < deadline {
            let tasks: Vec<Task> = outlast_outage(async || api.get(&path).await).await?;
            if tasks.iter().any(|task| task.is_primary && probe.has_passed(&task.status)) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let name = &service.spec.name;
        Err(CliError::new(format!(
            "no task passes the probe of {PRIMARY_LABEL}, so the name {name} leads to none; \
             correct the probe, or initiate the database"
        )))
    }

    async fn poll(&mut self, messages: &mut Vec<ProgressMessage>) -> CliResult<PollOutcome> {
        let api = &self.cli.api;
        let service: Service = api.get(&format!("/services/{}", escape(self.name))).await?;

        // The update that removes a schedule starts no run either.
        let mut specs = service.previous_spec.iter().chain([&service.spec]);
        if specs.any(swarm_types::schedule::is_scheduled) {
            let next = describe_next_run(&read_schedule(service.id.as_str(), self.cli).await?);
            messages.push(ProgressMessage::Text(format!("Next run: {next}")));
            return Ok(PollOutcome::Finished);
        }

        // The history may no longer hold the task that stopped an update. The update's message
        // still has the reason.
        if let Some(status) = &service.update_status
            && let Some(id) = status.failed_task
            && let Ok(task) = api.get::<Task>(&format!("/tasks/{id}")).await
        {
            self.failures.latest = Some(task);
        }

        let earlier_messages = messages.len();
        let mut outcome =
            self.tracker.observe_service(self.name, &service, self.start.elapsed(), messages);
        if self.goal == WaitGoal::Verdict
            && let Some(status) = &service.update_status
            && matches!(status.state, UpdateState::RollbackStarted | UpdateState::RollbackCompleted)
        {
            outcome = PollOutcome::Failed(CliError::new(format!(
                "service {} was not updated: {}",
                self.name,
                describe_update(status)
            )));
        } else if let Some(canary) = read_canary(&service, self.cli).await? {
            outcome = self.poll_canary(&service, &canary, messages).await?;
        } else if outcome == PollOutcome::Pending {
            outcome = self.poll_tasks(&service, messages).await?;
            self.report_held_stop(&service, messages).await?;
        }

        // The tracker sees only the new tasks. Their crash also ends a surplus, so their
        // verification begins only after it.
        self.has_surplus = match outcome {
            PollOutcome::Failed(_) => false,
            PollOutcome::Pending if !self.has_surplus => false,
            _ => self.keeps_surplus_slots(&service).await?,
        };
        if self.has_surplus {
            self.tracker.restart_verification();
            messages.truncate(earlier_messages);
            let text = "Waiting for the update's delay before the last old tasks stop...";
            messages.push(ProgressMessage::line("verify", text));
            outcome = PollOutcome::Pending;
        }

        if let Some(task) = &self.failures.latest
            && self.reported_task != Some(task.id)
        {
            self.failure_report = fetch_failure_report(&service.spec.name, task, self.cli).await;
            self.reported_task = Some(task.id);
        }
        Ok(outcome)
    }

    /// Whether a service that has shrunk during its update still has old replicas above its count.
    async fn keeps_surplus_slots(&self, service: &Service) -> CliResult<bool> {
        let Some(replicas) = service.spec.mode.replicated.as_ref().and_then(|mode| mode.replicas)
        else {
            return Ok(false);
        };
        // The tasks of a canary are additional by design.
        if !is_updating(service) || read_canary(service, self.cli).await?.is_some() {
            return Ok(false);
        }

        let mut filters = Filters::default();
        filters.add("service", service.id.as_str());
        filters.add("desired-state", "running");
        let tasks: Vec<Task> = self.cli.api.get(&filters.url("/tasks", &[])).await?;

        let slots = BTreeSet::from_iter(tasks.iter().map(|task| task.slot));
        Ok(slots.len() as u64 > replicas)
    }

    async fn report_held_stop(
        &mut self,
        service: &Service,
        messages: &mut Vec<ProgressMessage>,
    ) -> CliResult {
        let labels = &service.spec.labels;
        if !is_sidecar(labels) && !MemberSettings::from_labels(labels).has_members() {
            return Ok(());
        }

        let obstacles = read_obstacles(service.id.as_str(), self.cli).await?.unwrap_or_default();
        let was_held = std::mem::replace(&mut self.was_held, obstacles.held_stop.is_some());
        match obstacles.held_stop {
            Some(reason) => messages.push(ProgressMessage::line("members", reason)),
            None if was_held => messages.push(ProgressMessage::line("members", "the wait is over")),
            None => {}
        }
        Ok(())
    }

    async fn poll_canary(
        &mut self,
        service: &Service,
        canary: &CanaryStatus,
        messages: &mut Vec<ProgressMessage>,
    ) -> CliResult<PollOutcome> {
        let awaits_canary = self.goal == WaitGoal::Verdict;
        let obstacles = read_obstacles(service.id.as_str(), self.cli).await?;
        let mut filters = Filters::default();
        filters.add("service", service.id.as_str());
        let mut tasks: Vec<Task> = self.cli.api.get(&filters.url("/tasks", &[])).await?;
        tasks.retain(|task| canary.tasks.contains(&task.id) == awaits_canary);

        // The cluster keeps restarting these tasks, as it does outside of an update.
        let service = Service { update_status: None, ..service.clone() };
        let running = tasks.iter().filter(|task| is_running(task));
        let nodes = running.clone().filter_map(|task| Some(task.node_id?.to_string())).collect();
        let desired = if awaits_canary { canary.canary.desired } else { canary.stable.desired };
        let are_verified = running.count() as u64 >= desired
            && self.tracker.are_tasks_stable(&service, &tasks, &nodes, self.start.elapsed());

        if let Some(reason) = self.failures.observe_tasks(&service, &tasks, self.failures_max) {
            return Ok(PollOutcome::Failed(CliError::new(format!(
                "service {} did not converge during its canary: {reason}",
                self.name
            ))));
        }
        if let Some(failure) = self.report_unhealthy_task(obstacles.as_ref(), &tasks) {
            return Ok(failure);
        }
        if let Some(failure) = self.report_dead_slot(obstacles, awaits_canary).await? {
            return Ok(failure);
        }

        Ok(observe_canary(self.name, canary, awaits_canary, &tasks, are_verified, messages))
    }

    async fn poll_tasks(
        &mut self,
        service: &Service,
        messages: &mut Vec<ProgressMessage>,
    ) -> CliResult<PollOutcome> {
        let api = &self.cli.api;
        let now = self.start.elapsed();
        let mut filters = Filters::default();
        filters.add("service", service.id.as_str());
        filters.add("_up-to-date", "true");
        let path = filters.url("/tasks", &[]);

        let obstacles = if is_updating(service) {
            None
        } else {
            read_obstacles(service.id.as_str(), self.cli).await?
        };
        let (mut tasks, nodes) = futures_util::future::try_join(
            api.get::<Vec<Task>>(&path),
            api.get::<Vec<Node>>("/nodes"),
        )
        .await?;
        let active: BTreeSet<String> = nodes
            .into_iter()
            .filter(|node| node.status.state != NodeState::Down)
            .map(|node| node.id.to_string())
            .collect();

        self.needs_primary = MemberSettings::from_labels(&service.spec.labels).primary.is_some()
            && tasks.iter().any(is_running);

        let has_exited = has_exited_as_intended(service, &tasks, obstacles.as_ref());
        // A node that a global service has left keeps its last task. The manager tells it from a
        // dead slot.
        let skips_stopped = service.spec.mode.global.is_some() && obstacles.is_some();
        let tracked = if skips_stopped {
            &Vec::from_iter(tasks.iter().filter(|task| task.desired_state.is_desired()).cloned())
        } else {
            &tasks
        };
        let outcome = if has_exited {
            PollOutcome::Finished
        } else {
            self.tracker.observe_tasks(self.name, service, tracked, &active, now, messages)
        };

        if now >= RELOAD_TIMEOUT
            && let Some(task) = tasks.iter().find(|task| may_have_old_files(task))
        {
            return Ok(PollOutcome::Failed(CliError::new(format!(
                "service {} did not converge: {}",
                service.spec.name, task.status.err
            ))));
        }

        // A task that was meant to exit has not failed, and its slot is not dead.
        if has_exited {
            messages.push(ProgressMessage::line("verify", "Tasks have exited with 0, as intended"));
            return Ok(outcome);
        }

        // A running update judges its tasks itself, and an intended exit needs no report meanwhile.
        let is_complete = |task: &Task| task.status.has_exited_cleanly();
        if is_updating(service) && tasks.iter().any(is_complete) {
            let answer = read_obstacles(service.id.as_str(), self.cli).await?;
            if may_exit(service, answer.as_ref()) {
                tasks.retain(|task| !is_complete(task));
            }
        }

        if let Some(failure) = self.report_unhealthy_task(obstacles.as_ref(), &tasks) {
            return Ok(failure);
        }
        if let Some(failure) = self.report_task_apart_from_data(service, &tasks).await? {
            return Ok(failure);
        }
        let Some(reason) = self.failures.observe_tasks(service, &tasks, self.failures_max) else {
            return Ok(self.report_dead_slot(obstacles, false).await?.unwrap_or(outcome));
        };

        if self.failures.latest.is_none() {
            NO_HISTORY.clone_into(&mut self.failure_report);
        }
        Ok(PollOutcome::Failed(CliError::new(format!(
            "service {} did not converge: {reason}",
            service.spec.name
        ))))
    }

    fn report_unhealthy_task(
        &mut self,
        obstacles: Option<&ServiceObstacles>,
        tasks: &[Task],
    ) -> Option<PollOutcome> {
        let unhealthy = &obstacles?.unhealthy_tasks;
        let task = tasks.iter().find(|task| unhealthy.contains(&task.id))?;

        self.failures.latest = Some(task.clone());
        self.reported_task = None;
        Some(PollOutcome::Failed(CliError::new(format!(
            "service {} did not converge: a task stays unhealthy, and keeps running",
            self.name
        ))))
    }

    /// The change stays, so that the operator can move the data to a node that it allows.
    async fn report_task_apart_from_data(
        &self,
        service: &Service,
        tasks: &[Task],
    ) -> CliResult<Option<PollOutcome>> {
        let lacks_node =
            |task: &Task| task.status.state == TaskState::Pending && !task.status.err.is_empty();
        if !tasks.iter().any(lacks_node) {
            return Ok(None);
        }

        let obstacles = read_obstacles(service.id.as_str(), self.cli).await?.unwrap_or_default();
        let mut pending = tasks.iter().filter(|task| lacks_node(task));
        let Some(task) = pending.find(|task| Some(task.id) == obstacles.task_apart_from_data)
        else {
            return Ok(None);
        };

        Ok(Some(PollOutcome::Failed(CliError::new(format!(
            "service {} did not converge: {}",
            service.spec.name, task.status.err
        )))))
    }

    async fn report_dead_slot(
        &mut self,
        obstacles: Option<ServiceObstacles>,
        is_canary: bool,
    ) -> CliResult<Option<PollOutcome>> {
        let dead_slots = obstacles.unwrap_or_default().dead_slots;
        let Some(slot) = dead_slots.into_iter().find(|slot| slot.is_canary == is_canary) else {
            return Ok(None);
        };
        let Some(mut task) =
            self.cli.api.find::<Task>(&format!("/tasks/{}", slot.last_task)).await?
        else {
            return Ok(None);
        };

        // A crash that was healed does not explain a dead slot.
        task.status.restarts = None;
        self.failure_report = fetch_failure_report(&slot.service, &task, self.cli).await;
        self.failures.latest = None;
        let advice = format!("`swarm service update --force {}` starts it again.", slot.service);
        Ok(Some(PollOutcome::Failed(CliError::new(format!(
            "service {} did not converge: {NOT_RESTARTED}. {advice}",
            self.name
        )))))
    }
}

/// Returns the node, the cause and the last log lines of a failed task.
pub(crate) async fn fetch_failure_report(service: &str, task: &Task, cli: &Cli) -> String {
    // The report omits the host name of a removed node.
    let node = match task.node_id {
        Some(id) => cli.api.get::<Node>(&format!("/nodes/{id}")).await.ok(),
        None => None,
    };
    let log = if task.status.container_status.is_some() {
        let log = tokio::time::timeout(LOG_TIMEOUT, read_tail(task, LOG_LINES, cli)).await;
        log.unwrap_or_else(|_| Err("the node does not respond".into()))
            .unwrap_or_else(|error| format!("(could not read the log: {error})"))
    } else {
        String::new()
    };

    let hostname = node.as_ref().map(|node| node.description.hostname.as_str());
    describe_failure(service, task, hostname, &log)
}

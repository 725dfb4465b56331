//! Polls the API until a service has its verdict.

use super::bars::Bars;
use super::canary::draw_canary;
use super::failures::fetch_failure_report;
use super::message::ProgressMessage;
use super::plain_verdict::is_rolled_back;
use super::screen::Screen;
use super::verdict::{Subject, VerdictReader, read_tasks};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print, print_raw};
use crate::query::escape;
use crate::render::canary::read_canary;
use crate::service::extensions::schedule::{describe_next_run, read_schedule};
use crate::service::flags::WaitFlags;
use crate::service::update_message::describe_update;
use crate::wait::outlast_outage;
use std::time::{Duration, Instant};
use swarm_types::{
    Service, Task, TaskId, UpdateState,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
    schedule::is_scheduled,
};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Services that start together often crash until their database runs.
const GROUP_WARM_UP: Duration = Duration::from_secs(60);
const NO_HISTORY: &str = "The cluster keeps no failed task. Run `swarm update \
                          --task-history-limit 5` to see exit codes and logs.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitGoal {
    /// All replicas are ready. During a canary these are the stable tasks.
    Convergence,
    /// A manual canary runs, or the whole update has succeeded. A rollback fails the wait when it
    /// has ended.
    Verdict,
}

enum PollOutcome {
    Pending,
    /// The service converged, or there is nothing to wait for.
    Finished,
    /// The service will not converge.
    Failed(CliError),
}

/// Waits until the service has converged, unless `flags` detach.
///
/// SIGINT fails the wait, but the update continues in the cluster.
pub(crate) async fn wait(name: &str, flags: WaitFlags, cli: &Cli) -> CliResult {
    wait_for(WaitGoal::Convergence, name, flags, cli).await
}

pub(crate) async fn wait_for(goal: WaitGoal, name: &str, flags: WaitFlags, cli: &Cli) -> CliResult {
    if flags.detach.detach.unwrap_or_default() {
        return Ok(());
    }

    let quiet = flags.quiet.unwrap_or_default();
    let mut interrupt = signal(SignalKind::interrupt())?;
    ServiceWait::new(name, goal, None, cli).run(quiet, &mut interrupt).await?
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
    let warm_up_end = if names.len() > 1 { Some(Instant::now() + GROUP_WARM_UP) } else { None };

    let mut failures = Vec::new();
    for name in names.iter().map(AsRef::as_ref) {
        let wait = ServiceWait::new(name, goal, warm_up_end, cli);
        if let Err(failure) = wait.run(quiet, &mut interrupt).await? {
            failures.push(failure.context(name));
        }
    }
    CliError::join(failures)
}

struct ServiceWait<'a> {
    name: &'a str,
    cli: &'a Cli,
    goal: WaitGoal,
    /// A crash loop ends the wait only from then on.
    warm_up_end: Option<Instant>,
    verdicts: VerdictReader,
    bars: Bars,
    has_polled: bool,
    /// The cause that the last poll has shown.
    cause: Option<ProgressCause>,
    /// The status of the update has it only until the rollback completes.
    rollback_reason: Option<String>,
    /// The task that `failure_report` describes, with its restarts.
    reported_task: Option<(TaskId, u64)>,
    failure_report: String,
}

impl<'a> ServiceWait<'a> {
    fn new(name: &'a str, goal: WaitGoal, warm_up_end: Option<Instant>, cli: &'a Cli) -> Self {
        let subject = if goal == WaitGoal::Verdict { Subject::Update } else { Subject::Replicas };
        Self {
            name,
            cli,
            goal,
            warm_up_end,
            verdicts: VerdictReader::new(subject),
            bars: Bars::default(),
            has_polled: false,
            cause: None,
            rollback_reason: None,
            reported_task: None,
            failure_report: String::new(),
        }
    }

    /// The inner result is that of the service. The outer error ends the command.
    async fn run(mut self, quiet: bool, interrupt: &mut Signal) -> CliResult<CliResult> {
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
            match step {
                Ok(PollOutcome::Pending) => {}
                Ok(PollOutcome::Finished) => return Ok(Ok(())),
                Ok(PollOutcome::Failed(failure)) => {
                    let text = format!("{failure}\n{}", self.failure_report);
                    return Ok(Err(CliError::new(text.trim_end())));
                }
                Err(error) => return Ok(Err(error)),
            }

            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                _ = interrupt.recv() => break,
            }
        }

        draw(&[], "")?;
        if !quiet {
            print(&format!(
                "Operation continuing in background.\n\
                 Use `swarm service ps {}` to check progress.\n",
                self.name
            ))?;
        }
        Err(CliError::interrupted())
    }

    async fn poll(&mut self, messages: &mut Vec<ProgressMessage>) -> CliResult<PollOutcome> {
        let path = format!("/services/{}", escape(self.name));
        let service: Service = self.cli.api.get(&path).await?;

        // The update that removes a schedule starts no run either.
        if service.previous_spec.iter().chain([&service.spec]).any(is_scheduled) {
            let next = describe_next_run(&read_schedule(service.id.as_str(), self.cli).await?);
            messages.push(ProgressMessage::Text(format!("Next run: {next}")));
            return Ok(PollOutcome::Finished);
        }

        // The verdict comes first, so that the bars are never behind it.
        let progress = self.verdicts.read(&service, self.cli).await?;
        let has_ended = matches!(progress.phase, ServicePhase::Failed | ServicePhase::RolledBack);
        let service = if has_ended { self.cli.api.get(&path).await? } else { service };
        self.remember_rollback(&service);
        self.fetch_report(&service, &progress).await?;

        // A change that replaces no task needs a moment to reach the nodes and the proxies.
        let is_first_poll = !std::mem::replace(&mut self.has_polled, true);
        let is_warming_up = progress.cause == Some(ProgressCause::Crashing)
            && self.warm_up_end.is_some_and(|end| Instant::now() < end);
        let has_canary_ended = self.draw_tasks(&service, &progress, messages).await?;

        Ok(match progress.phase {
            ServicePhase::Failed if !is_warming_up => {
                PollOutcome::Failed(self.describe_failure(&service, &progress))
            }
            ServicePhase::RolledBack if self.goal == WaitGoal::Verdict => {
                PollOutcome::Failed(CliError::new(self.describe_rollback()))
            }
            ServicePhase::Done | ServicePhase::RolledBack if !is_first_poll => {
                self.draw_success(&service, &progress, messages);
                PollOutcome::Finished
            }
            ServicePhase::Canary if has_canary_ended => PollOutcome::Finished,
            _ => {
                self.draw_cause(&progress, messages);
                PollOutcome::Pending
            }
        })
    }

    fn remember_rollback(&mut self, service: &Service) {
        match &service.update_status {
            Some(status) if is_rolled_back(service) => {
                self.rollback_reason.get_or_insert_with(|| describe_update(status));
            }
            _ => self.rollback_reason = None,
        }
    }

    /// Keeps the last report if the history no longer holds the task.
    async fn fetch_report(&mut self, service: &Service, progress: &ServiceProgress) -> CliResult {
        let task = match progress.failed_task {
            Some(id) => self.cli.api.find::<Task>(&format!("/tasks/{id}")).await?,
            None => None,
        };
        let Some(mut task) = task else {
            let is_loop = progress.phase == ServicePhase::Failed
                && progress.cause == Some(ProgressCause::Crashing);
            if is_loop && self.failure_report.is_empty() {
                NO_HISTORY.clone_into(&mut self.failure_report);
            }
            return Ok(());
        };

        // The progress already says so, and the program may still open its port. It may even have
        // done so since the verdict.
        let lacks_port =
            task.status.awaits_port() || progress.cause == Some(ProgressCause::NotListening);
        if lacks_port && progress.phase != ServicePhase::Failed {
            return Ok(());
        }

        let run = Some((task.id, task.status.restart_count()));
        if self.reported_task == run && progress.phase != ServicePhase::Failed {
            return Ok(());
        }
        self.reported_task = run;

        // A crash that was healed does not explain a dead slot.
        if progress.cause == Some(ProgressCause::NotRestarted) {
            task.status.restarts = None;
        }

        // The task may be that of a sidecar, or of a sidecar's primary.
        let owner = match task.service_id {
            Some(id) if id != service.id => self.cli.api.find(&format!("/services/{id}")).await?,
            _ => None,
        };
        let name = &owner.as_ref().unwrap_or(service).spec.name;
        self.failure_report = fetch_failure_report(name, &task, self.cli).await;
        Ok(())
    }

    /// Returns whether the service has a canary for which the command need not wait any longer.
    async fn draw_tasks(
        &mut self,
        service: &Service,
        progress: &ServiceProgress,
        messages: &mut Vec<ProgressMessage>,
    ) -> CliResult<bool> {
        let canary = read_canary(service, self.cli).await?;
        let (mut tasks, active) = read_tasks(service, canary.is_none(), self.cli).await?;
        let Some(canary) = canary else {
            self.bars.draw(service, &tasks, &active, messages);
            return Ok(false);
        };

        let awaits_canary = self.goal == WaitGoal::Verdict;
        tasks.retain(|task| canary.tasks.contains(&task.id) == awaits_canary);
        let are_verified = progress.phase == ServicePhase::Canary;
        Ok(draw_canary(self.name, &canary, awaits_canary, &tasks, are_verified, messages))
    }

    /// The bars show the other causes.
    fn draw_cause(&mut self, progress: &ServiceProgress, messages: &mut Vec<ProgressMessage>) {
        use ProgressCause::*;

        let earlier = std::mem::replace(&mut self.cause, progress.cause);
        if earlier == Some(HeldStop) && progress.cause != earlier {
            messages.push(ProgressMessage::line("members", "the wait is over"));
        }

        let (id, text) = match progress.cause {
            Some(HeldStop) => ("members", progress.message.as_str()),
            Some(Verifying | Stopping | NotListening | NoPrimary | Sidecar | Dependency) => {
                ("verify", progress.message.as_str())
            }
            Some(NoNode) if progress.desired == 0 => ("verify", progress.message.as_str()),
            // A new route makes a running task wait for its port.
            Some(Starting) if earlier == Some(Verifying) && progress.failed_task.is_none() => {
                ("verify", progress.message.as_str())
            }
            Some(_) if earlier == Some(Verifying) => ("verify", "Detected task failure"),
            _ => return,
        };
        messages.push(ProgressMessage::line(id, text.replace('\n', " ")));
    }

    fn draw_success(
        &self,
        service: &Service,
        progress: &ServiceProgress,
        messages: &mut Vec<ProgressMessage>,
    ) {
        messages.push(if service.spec.mode.is_job() {
            ProgressMessage::Text("job complete".into())
        } else if progress.message.is_empty() {
            ProgressMessage::line("verify", format!("Service {} converged", self.name))
        } else {
            ProgressMessage::line("verify", progress.message.clone())
        });
    }

    fn describe_rollback(&self) -> String {
        let reason = self.rollback_reason.as_deref().unwrap_or("it was rolled back");
        format!("service {} was not updated: {reason}", self.name)
    }

    fn describe_failure(&self, service: &Service, progress: &ServiceProgress) -> CliError {
        let ServiceProgress { name, message, repair, .. } = progress;
        let text = match (progress.cause, &service.update_status) {
            (Some(ProgressCause::UpdatePaused), Some(status)) => {
                let is_rollback = status.state == UpdateState::RollbackPaused;
                let action = if is_rollback { "rollback" } else { "update" };
                format!("service {action} paused: {}", describe_update(status))
            }
            (Some(ProgressCause::Dependency), _) => message.clone(),
            (Some(ProgressCause::Sidecar), _) => format!("a sidecar does not work: {message}"),
            _ => format!("service {name} did not converge: {message}"),
        };

        let text = if repair.is_empty() { text } else { format!("{text}. {repair}") };
        if self.goal == WaitGoal::Verdict && self.rollback_reason.is_some() {
            CliError::new(format!("{}\n{text}", self.describe_rollback()))
        } else {
            CliError::new(text)
        }
    }
}

//! Follows a deployment until it ends. The leader decides the outcome, and does not depend on this
//! client.

use super::progress::DeploymentScreen;
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, terminal_size, warn};
use crate::service::progress::fetch_failure_report;
use crate::wait::OUTAGE_MAX;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_types::deploy::{Deployment, Outcome, ProgressCause, ServicePhase};
use swarm_types::{Task, TaskId};
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A request to a host that has lost its power gets no response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The logs of more services would hide the verdict.
const FAILURE_REPORTS_MAX: usize = 5;

/// Fails unless the deployment succeeds.
pub(super) async fn wait(stack: &str, number: u64, is_quiet: bool, cli: &Cli) -> CliResult {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let screen = if is_quiet { None } else { Some(DeploymentScreen::for_stdout()) };
    let wait = DeploymentWait {
        stack,
        number,
        cli,
        screen,
        deployment: Deployment::default(),
        failure_reports: BTreeMap::new(),
    };

    tokio::select! {
        verdict = wait.run() => verdict,
        _ = interrupt.recv() => {
            warn(&format!("\nThe deployment continues in the cluster. {}", history_hint(stack)));
            Err(CliError::interrupted())
        }
    }
}

fn history_hint(stack: &str) -> String {
    format!("Run 'swarm stack history {stack}' to see its outcome.")
}

struct DeploymentWait<'a> {
    stack: &'a str,
    number: u64,
    cli: &'a Cli,
    screen: Option<DeploymentScreen>,
    deployment: Deployment,
    /// By the name of a service.
    failure_reports: BTreeMap<String, FailureReport>,
}

struct FailureReport {
    task: TaskId,
    text: String,
}

impl DeploymentWait<'_> {
    async fn run(mut self) -> CliResult {
        loop {
            self.deployment = self.fetch_deployment().await?;
            self.draw()?;
            self.fetch_failure_reports().await;

            if self.deployment.outcome.is_final() {
                return self.report_verdict();
            }
            self.require_reachable_data()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if a service waits for a move of its data, which only the operator can start.
    fn require_reachable_data(&self) -> CliResult {
        let mut services = self.deployment.services.iter();
        let Some(service) =
            services.find(|service| service.cause == Some(ProgressCause::ApartFromData))
        else {
            return Ok(());
        };

        Err(format!(
            "service {} cannot start: {}\nThe deployment continues if the data moves before its \
             timeout. {}",
            service.name,
            service.message,
            history_hint(self.stack)
        )
        .into())
    }

    /// Repeats the request during an outage.
    async fn fetch_deployment(&mut self) -> CliResult<Deployment> {
        let path = format!("{}?number={}", paths::inspect_deployment(self.stack), self.number);
        let start = Instant::now();
        loop {
            let response = self.cli.api.client().get(&path).unversioned().fetch();
            let failure = match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
                Ok(Ok(deployment)) => return Ok(deployment),
                Ok(Err(error)) if error.is_not_found() => {
                    return Err(
                        format!("stack {} was removed during its deployment", self.stack).into()
                    );
                }
                Ok(Err(error))
                    if error
                        .status()
                        .is_some_and(|status| status.is_client_error() && status != 429) =>
                {
                    return Err(error.into());
                }
                Ok(Err(error)) => CliError::from(error),
                Err(_) => CliError::new("the manager does not respond"),
            };

            if start.elapsed() > OUTAGE_MAX {
                return Err(format!(
                    "{failure}\nThe deployment continues when the cluster has a leader. {}",
                    history_hint(self.stack)
                )
                .into());
            }

            self.deployment.message = format!("waiting for the managers: {failure}");
            self.draw()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn draw(&mut self) -> CliResult {
        let Some(screen) = &mut self.screen else { return Ok(()) };
        print_raw(&screen.draw(&self.deployment, terminal_size()))
    }

    /// Reads each log as soon as its task has failed, because a rollback may remove the task.
    async fn fetch_failure_reports(&mut self) {
        let failures = self
            .deployment
            .services
            .iter()
            .filter_map(|service| Some((&service.name, service.failed_task?)));
        for (service, id) in failures.take(FAILURE_REPORTS_MAX) {
            if self.failure_reports.get(service).is_some_and(|report| report.task == id) {
                continue;
            }

            // If the task history no longer has the task, the message of the deployment still gives
            // the reason.
            let path = format!("/tasks/{id}");
            let response =
                tokio::time::timeout(REQUEST_TIMEOUT, self.cli.api.get::<Task>(&path)).await;
            if let Ok(Ok(task)) = response {
                let text = fetch_failure_report(service, &task, self.cli).await;
                self.failure_reports.insert(service.clone(), FailureReport { task: id, text });
            }
        }
    }

    fn report_verdict(self) -> CliResult {
        let Self {
            stack,
            deployment: Deployment { revision, outcome, message, services, .. },
            mut failure_reports,
            ..
        } = self;

        // The earlier failure of a service that has recovered is not reported.
        for service in services
            .iter()
            .filter(|service| service.phase == ServicePhase::Done && service.failed_task.is_none())
        {
            failure_reports.remove(&service.name);
        }
        let reports = failure_reports.into_values().map(|report| report.text);

        let verdict = match outcome {
            Outcome::Succeeded => {
                // A dependency with `required: false` may have failed.
                reports.for_each(|report| warn(&report));
                if self.screen.is_some() {
                    print_line(&format!("Stack {stack} runs revision {revision}."))?;
                }
                return Ok(());
            }
            Outcome::RolledBack => "was rolled back",
            Outcome::Superseded => "was superseded",
            Outcome::Failed | Outcome::Deploying | Outcome::RollingBack => "failed",
        };

        let reason = if message.is_empty() { message } else { format!(": {message}") };
        let summary = format!("the deployment of stack {stack} {verdict}{reason}");
        CliError::join([summary].into_iter().chain(reports).map(CliError::new).collect())
    }
}

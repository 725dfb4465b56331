//! Waits until the services of a group run in the target swarm.

use super::orchestrator::{Orchestrator, is_live, is_running};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use swarm_adopt::DockerTask;
use swarm_adopt::transfer::{ServiceRecord, Side};
use swarm_console::error::{CliError, CliResult};
use swarm_console::wait::{REQUEST_TIMEOUT, poll};
use swarm_types::{TaskId, TaskState};
use tokio::time::Instant;

/// A task without a health check counts as running until it fails, so it must last this long.
const UPTIME_MIN: Duration = Duration::from_secs(2);
/// A task that takes twice its earlier time to start, plus this margin, probably waits for another
/// service.
const START_MARGIN: Duration = Duration::from_secs(10);

/// Waits until the service is healthy, or its program has started and does not become healthy. It
/// may need a service that moves later.
pub(super) async fn await_start(
    target: Orchestrator<'_>,
    service: &ServiceRecord,
    timeout: Duration,
) -> CliResult {
    let old_tasks = target.opposite().tasks_by_name(&service.name).await?;
    let start_times = old_tasks
        .iter()
        .filter(|task| is_running(task))
        .map(|task| task.status.timestamp.since(task.created_at));
    let patience = (start_times.min().unwrap_or_default() * 2 + START_MARGIN).min(timeout / 2);

    let stored = target.require(&service.name).await?;
    let required = required_tasks(service, target.side);
    let mut started_at = None;
    poll(timeout, async || {
        let mut tasks = target.tasks(&stored).await?;
        tasks.retain(|task| is_live(task) || task.created_at >= stored.updated_at);

        let has_enough = |state| {
            let reached = tasks.iter().filter(|task| is_live(task) && task.status.state >= state);
            reached.count() as u64 >= required
        };
        let has_exited = tasks
            .iter()
            .any(|task| matches!(task.status.state, TaskState::Failed | TaskState::Complete));
        let is_overdue = has_enough(TaskState::Starting)
            && started_at.get_or_insert_with(Instant::now).elapsed() >= patience;

        if has_enough(TaskState::Running) || has_exited || is_overdue {
            Ok(())
        } else {
            Err(explain(service, target.side, &tasks))
        }
    })
    .await
}

/// Waits until all services are healthy at the same time.
pub(super) async fn await_health(
    target: Orchestrator<'_>,
    services: &[&ServiceRecord],
    running_since: &mut BTreeMap<TaskId, Instant>,
    timeout: Duration,
) -> CliResult {
    poll(timeout + UPTIME_MIN, async || {
        let reads = services.iter().map(|service| target.tasks_by_name(&service.name));
        let task_lists = join_all(reads).await;

        let mut failures = Vec::new();
        for (service, tasks) in services.iter().zip(task_lists) {
            let tasks = tasks?;
            let running = tasks.iter().filter(|task| is_running(task));
            let stable = running.filter(|task| {
                running_since.entry(task.id).or_insert_with(Instant::now).elapsed() >= UPTIME_MIN
            });
            if (stable.count() as u64) < required_tasks(service, target.side) {
                failures.push(explain(service, target.side, &tasks));
            }
        }
        CliError::join(failures)
    })
    .await
}

/// Whether a restart policy has given up on a task that the service needs.
pub(super) async fn has_given_up(
    target: Orchestrator<'_>,
    service: &ServiceRecord,
) -> CliResult<bool> {
    let tasks = poll(REQUEST_TIMEOUT, async || target.tasks_by_name(&service.name).await).await?;
    let remaining = tasks.iter().filter(|task| task.desired_state.is_desired()).count() as u64;

    // A program that has completed must not run again.
    let has_failed = tasks
        .iter()
        .max_by_key(|task| (task.status.state.is_terminal(), task.created_at))
        .is_some_and(|task| task.status.state == TaskState::Failed);
    Ok(has_failed && remaining < required_tasks(service, target.side))
}

fn required_tasks(service: &ServiceRecord, target: Side) -> u64 {
    if target == Side::Swarm { service.running_tasks } else { service.returning_tasks }
}

fn explain(service: &ServiceRecord, target: Side, tasks: &[DockerTask]) -> CliError {
    let telling = tasks
        .iter()
        .filter(|task| !is_running(task))
        .max_by_key(|task| (!task.status.err.is_empty(), task.created_at));
    let reason = match telling.map(|task| &task.status) {
        Some(status) if !status.err.is_empty() => status.err.clone(),
        Some(status) if status.state == TaskState::Starting => {
            "its health check has not passed".to_owned()
        }
        Some(status) => format!("a task is in the state {}", status.state),
        None => format!("it needs {} running tasks", required_tasks(service, target)),
    };

    format!("service {} did not become healthy in {target}: {reason}", service.name).into()
}

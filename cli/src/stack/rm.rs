//! `stack rm`: removes all objects of a stack.

use super::deploy::print_actions;
use super::{endpoint, nothing_found};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::query::{Filters, with_stack_filter};
use std::time::Duration;
use swarm_client::paths;
use swarm_types::deploy::ObjectChange;
use swarm_types::{Task, TaskState};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Removes the stacks in turn and continues after errors.
pub(super) async fn rm(stacks: &[String], detach: bool, cli: &Cli) -> CliResult {
    let mut failures = Vec::new();
    for stack in stacks {
        failures.extend(remove(stack, detach, cli).await.err());
    }
    CliError::join(failures)
}

async fn remove(stack: &str, detach: bool, cli: &Cli) -> CliResult {
    let removed: Vec<ObjectChange> = endpoint::post(&paths::remove_stack(stack), &(), cli).await?;
    if removed.is_empty() {
        warn(&nothing_found(stack));
        return Ok(());
    }

    print_actions(&removed)?;
    if detach { Ok(()) } else { wait_for_tasks(stack, cli).await }
}

/// Waits until all tasks of the stack have stopped.
async fn wait_for_tasks(stack: &str, cli: &Cli) -> CliResult {
    loop {
        let tasks: Vec<Task> =
            cli.api.get(&with_stack_filter(Filters::default(), stack).url("/tasks", &[])).await?;
        if tasks.iter().all(|task| task.status.state > TaskState::Running) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

//! `stack rm`: removes all objects of a stack.

use super::{nothing_found, with_stack_filter};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::query::{Filters, escape};
use serde::Deserialize;
use std::time::Duration;
use swarm_types::{Config, Secret, Service, Task, TaskState};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Deserialize)]
pub(super) struct NamedNetwork {
    #[serde(rename = "Id")]
    pub(super) id: String,
    #[serde(rename = "Name")]
    pub(super) name: String,
}

struct StackObject {
    kind: &'static str,
    name: String,
    path: String,
}

/// Removes the stacks in turn and continues after errors.
pub(super) async fn rm(stacks: &[String], detach: bool, cli: &Cli) -> CliResult {
    let mut failures = Vec::new();
    for stack in stacks {
        failures.extend(remove(stack, detach, cli).await.err());
    }
    CliError::join(failures)
}

async fn remove(stack: &str, detach: bool, cli: &Cli) -> CliResult {
    let objects = list_objects(stack, cli).await?;
    if objects.is_empty() {
        warn(&nothing_found(stack));
        return Ok(());
    }
    let mut failed = false;
    for StackObject { kind, name, path } in &objects {
        print_line(&format!("Removing {kind} {name}"))?;
        if let Err(failure) = cli.api.delete(path).await {
            warn(&format!("Failed to remove {kind} {name}: {failure}"));
            failed = true;
        }
    }
    if failed {
        return Err(CliError::new(format!("failed to remove some resources from stack: {stack}")));
    }
    if detach { Ok(()) } else { wait_for_tasks(stack, cli).await }
}

/// Lists the objects of a stack in removal order. Services come first because they use the others.
async fn list_objects(stack: &str, cli: &Cli) -> CliResult<Vec<StackObject>> {
    let list = |path: &str| with_stack_filter(Filters::default(), stack).url(path, &[]);
    let mut services: Vec<Service> = cli.api.get(&list("/services")).await?;
    services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    let secrets: Vec<Secret> = cli.api.get(&list("/secrets")).await?;
    let configs: Vec<Config> = cli.api.get(&list("/configs")).await?;
    let networks: Vec<NamedNetwork> = cli.api.get(&list("/networks")).await?;
    let object = |kind: &'static str, name: String, id: &str| StackObject { kind, name, path: format!("/{kind}s/{}", escape(id)) };
    let mut all: Vec<StackObject> = services.into_iter().map(|s| object("service", s.spec.name, s.id.as_str())).collect();
    all.extend(secrets.into_iter().map(|s| object("secret", s.spec.name, s.id.as_str())));
    all.extend(configs.into_iter().map(|c| object("config", c.spec.name, c.id.as_str())));
    all.extend(networks.into_iter().map(|n| object("network", n.name, &n.id)));
    Ok(all)
}

/// Waits until all tasks of the stack have stopped.
async fn wait_for_tasks(stack: &str, cli: &Cli) -> CliResult {
    loop {
        let tasks: Vec<Task> = cli.api.get(&with_stack_filter(Filters::default(), stack).url("/tasks", &[])).await?;
        if tasks.iter().all(|task| task.status.state > TaskState::Running) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

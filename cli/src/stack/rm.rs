//! `stack rm`: removes all objects of a stack.

use super::deploy::print_actions;
use super::{endpoint, nothing_found};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::query::{Filters, with_stack_filter};
use crate::removal::{ServiceNames, wait_until_all_stopped, wait_until_stopped};
use swarm_client::paths;
use swarm_types::deploy::{ObjectChange, ObjectKind};

/// Continues after errors. The waits come last, so that all stacks stop together.
pub(super) async fn rm(stacks: &[String], detach: bool, cli: &Cli) -> CliResult {
    let mut removals = Vec::new();
    let mut failures = Vec::new();
    for stack in stacks {
        match remove(stack, cli).await {
            Ok(removed) => removals.push((stack, removed)),
            Err(failure) => failures.push(failure),
        }
    }

    if !detach {
        for (stack, removed) in removals {
            // An interrupted `stack rm` leaves tasks, but no service to remove.
            let services = name_services(&removed);
            let filters = with_stack_filter(Filters::default(), stack);
            failures.extend(wait_until_all_stopped(&services, &filters, cli).await.err());
        }
    }
    CliError::join(failures)
}

async fn remove(stack: &str, cli: &Cli) -> CliResult<Vec<ObjectChange>> {
    let removed: Vec<ObjectChange> = endpoint::post(&paths::remove_stack(stack), &(), cli).await?;
    if removed.is_empty() {
        warn(&nothing_found(stack));
    }

    print_actions(&removed)?;
    Ok(removed)
}

/// Waits until the tasks of the services among the `removed` objects have stopped.
pub(super) async fn wait_for_removed(
    stack: &str,
    removed: &[ObjectChange],
    cli: &Cli,
) -> CliResult {
    let services = name_services(removed);
    wait_until_stopped(&services, &with_stack_filter(Filters::default(), stack), cli).await
}

fn name_services(removed: &[ObjectChange]) -> ServiceNames {
    removed
        .iter()
        .filter(|change| change.kind == ObjectKind::Service)
        .map(|change| (change.id.clone(), change.name.clone()))
        .collect()
}

//! `node update --wait`: waits until a drained node runs no task.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::Filters;
use crate::service::progress::{POLL_INTERVAL, ProgressMessage, Screen};
use std::collections::BTreeSet;
use swarm_types::{Availability, Node, NodeId, NodeState, Service, ServiceId, Task, TaskState};

/// Succeeds only when the node has reported the end of all its tasks, so that a script may power the host off. SIGINT therefore keeps its
/// default action.
pub(super) async fn wait_until_empty(id: NodeId, name: &str, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&[format!("node={id}")]).url("/tasks", &[]);
    let mut screen = Screen::for_stdout();
    let mut slots = BTreeSet::new();
    loop {
        let tasks: Vec<Task> = cli.api.get(&path).await?;
        slots.extend(tasks.iter().filter_map(|task| Some((task.service_id?, task.slot))));
        // A task without a service is the network attachment of a standalone container, which a drain does not move.
        let remaining = tasks.iter().filter(|task| task.service_id.is_some() && !task.status.state.is_terminal());
        let (waiting, stopping): (Vec<&Task>, Vec<&Task>) = remaining.partition(|task| task.desired_state < TaskState::Shutdown);
        let text = format!("{} waiting for a replacement, {} stopping", waiting.len(), stopping.len());
        print_raw(&screen.draw(&ProgressMessage::Line { id: "tasks".to_owned(), text, bar: None }))?;
        let node: Node = cli.api.get(&format!("/nodes/{id}")).await?;
        if node.spec.availability != Availability::Drain {
            return Err(CliError::new(format!("the availability of node {name} changed to {}", node.spec.availability)));
        }
        if waiting.is_empty() && stopping.is_empty() {
            warn_of_pending_replacements(&slots, cli).await?;
            return print_line(&format!("Node {name} is drained."));
        }
        if node.status.state == NodeState::Down {
            return Err(CliError::new(format!("node {name} is down and cannot confirm that its tasks have stopped")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn warn_of_pending_replacements(slots: &BTreeSet<(ServiceId, u64)>, cli: &Cli) -> CliResult {
    let filters = Filters::from_flags(&["desired-state=ready".to_owned(), "desired-state=running".to_owned()]);
    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;
    let services: Vec<Service> = cli.api.get("/services").await?;
    for task in tasks.iter().filter(|task| task.node_id.is_none() && !task.status.err.is_empty()) {
        if let Some(service) =
            services.iter().find(|service| task.service_id == Some(service.id) && slots.contains(&(service.id, task.slot)))
        {
            warn(&format!("WARNING: {}.{} does not run: {}", service.spec.name, task.slot, task.status.err));
        }
    }
    Ok(())
}

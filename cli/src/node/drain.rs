//! `node drain` and `node update --wait`: warn of the volumes on a node, and wait until it runs no task.

use super::update::{read_node, write_node};
use crate::cli::Cli;
use crate::command_line::{Invocation, values};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::Filters;
use crate::service::progress::{POLL_INTERVAL, ProgressMessage, Screen};
use crate::volume::moves::{follow_move, start_move};
use crate::wait::outlast_outage;
use std::collections::BTreeSet;
use swarm_client::paths;
use swarm_types::volumes::{DrainWarning, VolumeUse};
use swarm_types::{Availability, Node, NodeId, NodeState, Service, ServiceId, Task, TaskState, claims::is_bind_path};

#[derive(clap::Args, Debug)]
pub(crate) struct DrainArgs {
    /// First move the local volumes of the node's tasks to other nodes
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::boolean)]
    move_volumes: Option<bool>,
    #[arg(hide = true)]
    nodes: Vec<String>,
}

/// The node keeps its availability during the moves, so that the tasks of a failed move continue on it.
pub(super) async fn drain(args: &DrainArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.nodes)?;
    let id = read_node(name, cli).await?.id;
    if args.move_volumes.unwrap_or_default() {
        move_volumes(id, cli).await.inspect_err(|_| warn(&format!("The availability of node {name} is unchanged.")))?;
    }
    warn_of_volumes(id, cli).await?;
    let mut node = read_node(id.as_str(), cli).await?;
    node.spec.insert("Availability".to_owned(), Availability::Drain.as_str().into());
    write_node(&node, cli).await?;
    wait_until_empty(id, name, cli).await
}

/// Skips the binds. The moves and the preview of the drain name them.
pub(crate) async fn move_volumes(node: NodeId, cli: &Cli) -> CliResult {
    let mut moved = BTreeSet::new();
    while let Some(next) =
        read_volume_uses(node, cli).await?.into_iter().find(|it| !is_bind_path(&it.volume) && !moved.contains(&it.volume))
    {
        let started = start_move(&next.volume, node.as_str(), "", cli).await?;
        moved.extend(started.status.volumes.iter().cloned());
        follow_move(started, cli).await?;
    }
    Ok(())
}

pub(super) async fn warn_of_volumes(node: NodeId, cli: &Cli) -> CliResult {
    let text = cli.api.find_permitted_text(&format!("{}?node={node}&limit=0&containers=1", paths::read_summary("drain"))).await?;
    let preview: serde_json::Value = crate::cli::decode(text.as_deref().unwrap_or("{}").as_bytes())?;
    let warnings: Vec<_> = match preview["Warnings"].as_array() {
        Some(warnings) => warnings.iter().filter_map(|warning| warning["Text"].as_str().map(str::to_owned)).collect(),
        None => describe_volume_uses(node, cli).await?.into_iter().map(|warning| warning.text).collect(),
    };
    warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    Ok(())
}

/// Replaces the warnings that the preview of 0.1 lacks.
pub(crate) async fn describe_volume_uses(node: NodeId, cli: &Cli) -> CliResult<Vec<DrainWarning>> {
    Ok(read_volume_uses(node, cli).await?.iter().map(|used| used.describe_drain(vec![used.slot_name()], Some(!used.sticky))).collect())
}

/// Docker lacks the endpoint.
async fn read_volume_uses(node: NodeId, cli: &Cli) -> CliResult<Vec<VolumeUse>> {
    Ok(cli.api.find(&format!("{}?node={node}", paths::LIST_VOLUME_USES)).await?.unwrap_or_default())
}

/// Succeeds only when the node has reported the end of all its tasks, so that a script may power the host off. SIGINT therefore keeps its
/// default action.
pub(crate) async fn wait_until_empty(id: NodeId, name: &str, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&[format!("node={id}")]).url("/tasks", &[]);
    let mut screen = Screen::for_stdout();
    let mut slots = BTreeSet::new();
    loop {
        let tasks: Vec<Task> = outlast_outage(async || Ok(cli.api.get(&path).await?)).await?;
        slots.extend(tasks.iter().filter_map(|task| Some((task.service_id?, task.slot))));
        // A task without a service is the network attachment of a standalone container, which a drain does not move.
        let remaining = tasks.iter().filter(|task| task.service_id.is_some() && !task.status.state.is_terminal());
        let (waiting, stopping): (Vec<&Task>, Vec<&Task>) = remaining.partition(|task| task.desired_state < TaskState::Shutdown);
        let text = format!("{} waiting for a replacement, {} stopping", waiting.len(), stopping.len());
        print_raw(&screen.draw(&ProgressMessage::Line { id: "tasks".to_owned(), text, bar: None }))?;
        let node: Node = outlast_outage(async || Ok(cli.api.get(&format!("/nodes/{id}")).await?)).await?;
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

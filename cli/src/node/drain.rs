//! `node drain` and the drain of `node update`: check the data on a node, and wait until it is
//! empty and its tasks run elsewhere.

use super::update::{make_drain_last, read_node, write_node};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::Filters;
use crate::quorum::QuorumFlag;
use crate::service::progress::{POLL_INTERVAL, ProgressMessage, Screen, Slots, wait_for_slots};
use crate::volume::moves::{follow_move, start_move};
use crate::wait::{outlast_outage, poll, require};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_hosts::maintenance::NodeData;
use swarm_types::volumes::{DrainWarning, VolumeUse};
use swarm_types::{
    Availability, Node, NodeId, NodeState, Service, Task, TaskId, TaskState, claims::is_bind_path,
};

/// The node is empty by then, so the scheduler needs only its next pass.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// A node reports on a new volume within six seconds. After this time, the command says that the
/// report is missing.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// An old task stops at the latest ten minutes after its replacement should have started. This
/// leaves time for that stop, and for the tasks that go one at a time.
const STOPS_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(clap::Args, Debug)]
pub(crate) struct DrainArgs {
    /// First move the local volumes of the node's tasks to other nodes
    #[arg(long, boolean_flag())]
    move_volumes: Option<bool>,
    /// Accept that tasks stop and wait for the node, because their data stays on it
    #[arg(long, boolean_flag())]
    leave_data: Option<bool>,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    nodes: Vec<String>,
}

/// The node keeps its availability during the moves, so that the tasks of a failed move continue on
/// it.
pub(super) async fn drain(args: &DrainArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.nodes)?;
    let id = read_node(name, cli).await?.id;
    let moves_volumes = args.move_volumes.unwrap_or_default();
    let leaves_data = args.leave_data.unwrap_or_default();

    let data = read_node_data(id, cli).await?;
    let data_refusal = if leaves_data { None } else { data.describe_refusal(moves_volumes) };
    // No flag for the data would help a drain that the quorum refuses, so that reason comes first.
    if (moves_volumes || data_refusal.is_some()) && !args.quorum.is_set() {
        require_spare_members(id, moves_volumes, cli).await?;
    }
    if let Some(refusal) = data_refusal {
        return Err(format!("{refusal}\nNode {name} is unchanged.").into());
    }

    if moves_volumes {
        move_awaited_data(id, &data, args, cli)
            .await
            .inspect_err(|_| warn(&format!("The availability of node {name} is unchanged.")))?;
    }
    warn_of_volumes(id, cli).await?;

    let mut node = read_node(id.as_str(), cli).await?;
    node.spec.insert("Availability".to_owned(), Availability::Drain.as_str().into());
    make_drain_last(&mut node.spec);
    let slots = read_slots(id, cli).await?;
    write_node(&node, Some(args.quorum), cli).await?;

    wait_until_empty(id, name, &[], cli).await?;

    // The replacements of other services may need the tasks that wait, so they are not judged.
    if leaves_data {
        let waits = read_node_data(id, cli).await?.describe_waits();
        if !waits.is_empty() {
            return print_waits(&waits);
        }
    }

    // A Redis fills its empty volume only at its stop, so the data is read again.
    let replaced = confirm_replacements(name, &slots, cli).await;
    let waits = read_node_data(id, cli).await?.describe_waits();
    if waits.is_empty() {
        replaced
    } else if leaves_data {
        print_waits(&waits)
    } else {
        Err(format!(
            "node {name} is empty, but tasks wait for data that it has gained meanwhile:\n{}\n\
             Run the command again with --move-volumes, or accept the wait with --leave-data.",
            waits.join("\n")
        )
        .into())
    }
}

fn print_waits(waits: &[String]) -> CliResult {
    waits.iter().try_for_each(|wait| print_line(&format!("{wait}, and waits.")))
}

/// Asks for all services at once, because each move only checks its own tasks.
async fn require_spare_members(node: NodeId, moves_volumes: bool, cli: &Cli) -> CliResult {
    let refusal = read_preview(node, moves_volumes, cli).await?.quorum_refusal;
    require(refusal.is_empty(), refusal)
}

async fn move_awaited_data(
    node: NodeId,
    data: &NodeData,
    args: &DrainArgs,
    cli: &Cli,
) -> CliResult {
    move_volumes(node, &data.list_staying_data(), args.quorum, cli).await?;
    if args.leave_data.unwrap_or_default() {
        return Ok(());
    }

    // A task may have filled a bind during the moves.
    match read_node_data(node, cli).await?.describe_refusal(false) {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

/// Returns the slots that run on the node, and those that an earlier attempt has stopped or moved.
pub(super) async fn read_slots(node: NodeId, cli: &Cli) -> CliResult<Slots> {
    let mut tasks: Vec<Task> = outlast_outage(async || Ok(cli.api.get("/tasks").await?)).await?;
    tasks.retain(|task| task.slot > 0 && task.node_id.is_some() && task.job_iteration.is_none());

    // The map keeps the last task of each slot: one that should run, or else the newest.
    tasks.sort_by_key(|task| (task.desired_state.is_desired(), task.created_at));
    let newest: BTreeMap<_, _> =
        tasks.iter().map(|task| ((task.service_id, task.slot), task)).collect();
    let is_moved = |task: &&Task| {
        task.node_id == Some(node)
            && (!task.status.state.is_terminal() || task.status.state == TaskState::Shutdown)
    };
    let moved = Vec::from_iter(newest.into_values().filter(is_moved));

    let services: Vec<Service> =
        outlast_outage(async || Ok(cli.api.get("/services").await?)).await?;
    let slots_of = |service: &Service| {
        moved
            .iter()
            .filter(|task| task.service_id == Some(service.id))
            .map(|task| task.slot)
            .collect()
    };
    let mut slots: Slots =
        services.iter().map(|service| (service.spec.name.clone(), slots_of(service))).collect();

    for (service, numbers) in read_preview(node, false, cli).await?.moved_slots {
        slots.entry(service).or_default().extend(numbers);
    }

    slots.retain(|_, numbers| !numbers.is_empty());
    Ok(slots)
}

#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DrainPreview {
    moved_slots: Slots,
    immovable_data: BTreeSet<String>,
    quorum_refusal: String,
}

async fn read_preview(node: NodeId, moves_volumes: bool, cli: &Cli) -> CliResult<DrainPreview> {
    let moves = u8::from(moves_volumes);
    let path = format!("{}?node={node}&limit=0&moves={moves}", paths::read_summary("drain"));

    let text = outlast_outage(async || cli.api.find_permitted_text(&path).await).await?;
    crate::cli::decode(text.as_deref().unwrap_or("{}").as_bytes())
}

/// Waits for the node's first report on each new volume, because an empty one holds up no drain.
async fn read_node_data(node: NodeId, cli: &Cli) -> CliResult<NodeData> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let data = poll_node_data(node, cli).await?;
        if !data.awaits_report() || Instant::now() >= deadline {
            return Ok(data);
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn poll_node_data(node: NodeId, cli: &Cli) -> CliResult<NodeData> {
    let uses = outlast_outage(async || read_volume_uses(node, cli).await).await?;
    let immovable = read_preview(node, false, cli).await?.immovable_data;
    let status = outlast_outage(async || read_node(node.as_str(), cli).await).await?.status;

    Ok(NodeData { uses, immovable, is_down: status.state == NodeState::Down })
}

/// Succeeds only when the node is empty and its slots run again.
pub(super) async fn wait_until_moved(
    id: NodeId,
    name: &str,
    slots: &Slots,
    cli: &Cli,
) -> CliResult {
    wait_until_empty(id, name, &[], cli).await?;
    confirm_replacements(name, slots, cli).await
}

async fn confirm_replacements(name: &str, slots: &Slots, cli: &Cli) -> CliResult {
    let result = wait_for_slots(slots, &[], PLACEMENT_TIMEOUT, cli).await;
    result.map_err(|error| {
        CliError::new(format!(
            "node {name} is empty, but not all of its tasks work elsewhere:\n{error}"
        ))
    })
}

/// Skips the binds and the `staying` volumes. The moves and the preview of the drain name them.
pub(crate) async fn move_volumes(
    node: NodeId,
    staying: &BTreeSet<&str>,
    quorum: QuorumFlag,
    cli: &Cli,
) -> CliResult {
    let mut skipped = BTreeSet::from_iter(staying.iter().map(|name| (*name).to_owned()));
    while let Some(next) = read_volume_uses(node, cli)
        .await?
        .into_iter()
        .find(|used| !is_bind_path(&used.volume) && !skipped.contains(&used.volume))
    {
        let started = start_move(&next.volume, node.as_str(), "", quorum, cli).await?;
        skipped.extend(started.status.volumes.iter().cloned());
        follow_move(started, cli).await?;
    }
    Ok(())
}

pub(super) async fn warn_of_volumes(node: NodeId, cli: &Cli) -> CliResult {
    let path = format!("{}?node={node}&limit=0&containers=1", paths::read_summary("drain"));
    let text = cli.api.find_permitted_text(&path).await?;
    let preview: serde_json::Value =
        crate::cli::decode(text.as_deref().unwrap_or("{}").as_bytes())?;

    let warnings: Vec<_> = match preview["Warnings"].as_array() {
        Some(warnings) => warnings
            .iter()
            .filter_map(|warning| warning["Text"].as_str().map(str::to_owned))
            .collect(),
        None => {
            describe_volume_uses(node, cli).await?.into_iter().map(|warning| warning.text).collect()
        }
    };
    warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    Ok(())
}

/// Replaces the warnings for a client that gets no preview.
async fn describe_volume_uses(node: NodeId, cli: &Cli) -> CliResult<Vec<DrainWarning>> {
    let uses = read_volume_uses(node, cli).await?;
    let warnings =
        uses.iter().map(|used| used.describe_drain(vec![used.slot_name()], Some(!used.sticky)));
    Ok(warnings.collect())
}

/// Docker lacks the endpoint.
async fn read_volume_uses(node: NodeId, cli: &Cli) -> CliResult<Vec<VolumeUse>> {
    Ok(cli.api.find(&format!("{}?node={node}", paths::LIST_VOLUME_USES)).await?.unwrap_or_default())
}

/// Succeeds only when the node has reported the end of all its tasks, so that a script may power
/// the host off. SIGINT therefore keeps its default action. The `staying` tasks may keep running.
pub(crate) async fn wait_until_empty(
    id: NodeId,
    name: &str,
    staying: &[TaskId],
    cli: &Cli,
) -> CliResult {
    let mut screen = Screen::for_stdout();
    loop {
        let (progress, text) = outlast_outage(async || read_drain(id, staying, cli).await).await?;
        let line = ProgressMessage::Line { id: "tasks".to_owned(), text, bar: None };
        print_raw(&screen.draw(&line))?;

        match progress {
            DrainProgress::Pending => tokio::time::sleep(POLL_INTERVAL).await,
            DrainProgress::Empty => return print_line(&format!("Node {name} is drained.")),
            DrainProgress::NodeDown => return Err(describe_down_node(name).into()),
            DrainProgress::Ended(availability) => return Err(describe_end(name, availability)),
        }
    }
}

/// Like [`wait_until_empty`], for a command whose output is only the name of the node. It only
/// warns of a node that is down, because an operator drains a dead host before its removal.
pub(super) async fn wait_for_stops(id: NodeId, name: &str, cli: &Cli) -> CliResult {
    let result = poll(STOPS_TIMEOUT, async || {
        match outlast_outage(async || read_drain(id, &[], cli).await).await {
            Ok((DrainProgress::Pending, text)) => {
                Err(CliError::new(format!("node {name} still has tasks: {text}")))
            }
            // A failed read is final too, because a client may have removed the node.
            last_read => Ok(last_read),
        }
    })
    .await;

    let last_read =
        result.map_err(|error| format!("{error}\nThe drain is stored, and goes on."))?;
    let (progress, _) = last_read?;
    match progress {
        DrainProgress::NodeDown => warn(&format!("WARNING: {}", describe_down_node(name))),
        DrainProgress::Ended(availability) => return Err(describe_end(name, availability)),
        DrainProgress::Pending | DrainProgress::Empty => {}
    }
    Ok(())
}

enum DrainProgress {
    Pending,
    Empty,
    /// The node has not reported the end of all its tasks.
    NodeDown,
    /// Another client has given the node this availability.
    Ended(Availability),
}

/// Also returns a line that counts the remaining tasks.
async fn read_drain(
    id: NodeId,
    staying: &[TaskId],
    cli: &Cli,
) -> CliResult<(DrainProgress, String)> {
    let path = Filters::from_flags(&[format!("node={id}")]).url("/tasks", &[]);
    let tasks: Vec<Task> = cli.api.get(&path).await?;

    // A task without a service is the network attachment of a standalone container, which a drain
    // does not move.
    let remaining =
        tasks.iter().filter(|task| task.service_id.is_some() && !task.status.state.is_terminal());
    let (mut waiting, stopping): (Vec<&Task>, Vec<&Task>) =
        remaining.partition(|task| task.desired_state.is_desired());
    waiting.retain(|task| !staying.contains(&task.id));

    let mut text =
        format!("{} waiting for a replacement, {} stopping", waiting.len(), stopping.len());
    // A member whose stop is held has the reason as its error.
    if let Some(held) = waiting.iter().find(|task| !task.status.err.is_empty()) {
        text = format!("{text}: {}", held.status.err);
    }

    let node: Node = cli.api.get(&format!("/nodes/{id}")).await?;
    let progress = if node.spec.availability != Availability::Drain {
        DrainProgress::Ended(node.spec.availability)
    } else if waiting.is_empty() && stopping.is_empty() {
        DrainProgress::Empty
    } else if node.status.state == NodeState::Down {
        DrainProgress::NodeDown
    } else {
        DrainProgress::Pending
    };
    Ok((progress, text))
}

fn describe_down_node(name: &str) -> String {
    format!("node {name} is down and cannot confirm that its tasks have stopped")
}

fn describe_end(name: &str, availability: Availability) -> CliError {
    CliError::new(format!("the availability of node {name} changed to {availability}"))
}

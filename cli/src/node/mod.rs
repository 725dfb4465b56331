//! The `node` commands.

pub(crate) mod drain;
mod ls;
mod pretty;
mod rebalance;
mod role;
pub(crate) mod update;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::{CliError, CliResult};
use crate::output::print;
use crate::query::{Filters, escape};
use crate::render::inspect::{InspectArgs, InspectFormat, InspectOutput};
use crate::render::list::ListArgs;
use crate::render::task_table::{PsArgs, print_tasks};
use swarm_client::paths;
use swarm_template::ObjectKind;
use swarm_types::{Node, Task};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum NodeCommand {
    /// List nodes in the swarm
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more nodes
    #[command(override_usage = "[OPTIONS] self|NODE [NODE...]")]
    Inspect(InspectArgs),
    /// List tasks running on one or more nodes, defaults to current node
    #[command(override_usage = "[OPTIONS] [NODE...]")]
    Ps(PsArgs),
    /// Move all tasks off a node, and wait until it runs none
    #[command(override_usage = "[OPTIONS] NODE")]
    Drain(drain::DrainArgs),
    /// Update a node
    #[command(override_usage = "[OPTIONS] NODE")]
    Update(update::UpdateArgs),
    /// Move tasks to other nodes where that improves their spread
    #[command(override_usage = "[OPTIONS]")]
    Rebalance(rebalance::RebalanceArgs),
    /// Remove one or more nodes from the swarm
    #[command(override_usage = "[OPTIONS] NODE [NODE...]", alias = "remove")]
    Rm(RmArgs),
    /// Promote one or more nodes to manager in the swarm
    #[command(override_usage = "NODE [NODE...]")]
    Promote(PositionalArgs),
    /// Demote one or more nodes from manager in the swarm
    #[command(override_usage = "NODE [NODE...]")]
    Demote(PositionalArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Force remove a node from the swarm
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    nodes: Vec<String>,
}

pub(crate) async fn run(command: NodeCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        NodeCommand::Ls(args) => {
            invocation.no_args(&args.args)?;
            ls::ls(&args.list, cli).await
        }
        NodeCommand::Inspect(args) => inspect(&args, invocation, cli).await,
        NodeCommand::Ps(args) => ps(&args, cli).await,
        NodeCommand::Drain(args) => drain::drain(&args, invocation, cli).await,
        NodeCommand::Update(args) => update::update(&args, invocation, cli).await,
        NodeCommand::Rebalance(args) => rebalance::rebalance(&args, invocation, cli).await,
        NodeCommand::Rm(args) => rm(&args, invocation, cli).await,
        NodeCommand::Promote(args) => {
            invocation.at_least_one_arg(&args.args)?;
            role::promote(&args.args, cli).await
        }
        NodeCommand::Demote(args) => {
            invocation.at_least_one_arg(&args.args)?;
            role::demote(&args.args, cli).await
        }
    }
}

async fn inspect(args: &InspectArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.args)?;
    let format = if args.inspect.pretty.unwrap_or_default() {
        "pretty"
    } else {
        args.inspect.format.as_deref().unwrap_or_default()
    };
    let form = InspectFormat::parse(format)?;

    if matches!(form, InspectFormat::Pretty) {
        let mut text = String::new();
        for name_or_id in &args.args {
            let reference = cli.api.resolve_self(name_or_id).await?;
            let node: Node = cli.api.get(&format!("/nodes/{}", escape(&reference))).await?;
            text.push_str(&pretty::pretty(&node));

            let path = paths::list_node_devices(node.id.as_str());
            let devices: Vec<_> = cli.api.find(&path).await?.unwrap_or_default();
            text.push_str(&pretty::describe_devices(&devices));
        }
        return print(&text);
    }

    let mut output = InspectOutput::new(form);
    for name_or_id in &args.args {
        let json = match cli.api.resolve_self(name_or_id).await {
            Ok(reference) => cli.api.get_text(&format!("/nodes/{}", escape(&reference))).await,
            Err(failure) => Err(failure),
        };
        output.add(ObjectKind::Node, json);
    }
    output.finish()
}

async fn ps(args: &PsArgs, cli: &Cli) -> CliResult {
    let me = ["self".to_owned()];
    let nodes = if args.args.is_empty() { &me[..] } else { &args.args };

    let mut tasks: Vec<Task> = Vec::new();
    let mut failures = Vec::new();
    for name_or_id in nodes {
        match node_tasks(name_or_id, args, cli).await {
            Ok(more) => tasks.extend(more),
            Err(failure) => failures.push(failure),
        }
    }

    if failures.is_empty() || !tasks.is_empty() {
        failures.extend(print_tasks(&args.tasks, tasks, cli).await.err());
    }
    CliError::join(failures)
}

async fn node_tasks(name_or_id: &str, args: &PsArgs, cli: &Cli) -> CliResult<Vec<Task>> {
    let reference = cli.api.resolve_self(name_or_id).await?;
    let node: Node = cli.api.get(&format!("/nodes/{}", escape(&reference))).await?;

    let mut filters = Filters::from_flags(&args.tasks.filter);
    filters.add("node", node.id.as_str());
    cli.api.get(&filters.url("/tasks", &[])).await
}

async fn rm(args: &RmArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.nodes)?;
    let force = if args.force.unwrap_or_default() { "?force=1" } else { "" };
    cli.api.delete_each(&args.nodes, |node| format!("/nodes/{}{force}", escape(node))).await
}

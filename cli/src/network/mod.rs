//! The `network` commands. The agent presents cluster networks and the host's local networks
//! together.

mod connect;
mod create;
mod diagnose;
mod ls;
mod remove;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::prune::PruneFlags;
use crate::query::escape;
use crate::render::inspect::{InspectFormat, InspectOutput};
use crate::render::list::INSPECT_FORMAT_HELP;
use connect::{ConnectArgs, DisconnectArgs};
use create::CreateArgs;
use diagnose::DiagnoseArgs;
use ls::LsArgs;
use remove::RmArgs;
use swarm_template::ObjectKind;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum NetworkCommand {
    /// Connect a container to a network
    #[command(override_usage = "[OPTIONS] NETWORK CONTAINER")]
    Connect(Box<ConnectArgs>),
    /// Disconnect a container from a network
    #[command(override_usage = "[OPTIONS] NETWORK CONTAINER")]
    Disconnect(DisconnectArgs),
    /// Create a network
    #[command(override_usage = "[OPTIONS] NETWORK")]
    Create(Box<CreateArgs>),
    /// List networks
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(LsArgs),
    /// Display detailed information on one or more networks
    #[command(override_usage = "[OPTIONS] NETWORK [NETWORK...]")]
    Inspect(InspectArgs),
    /// Remove one or more networks
    #[command(override_usage = "NETWORK [NETWORK...]", alias = "remove")]
    Rm(RmArgs),
    /// Compare the observed and desired network state of each node
    #[command(override_usage = "[OPTIONS] [NETWORK]")]
    Diagnose(DiagnoseArgs),
    /// Remove all unused networks
    #[command(override_usage = "[OPTIONS]")]
    Prune(PruneFlags),
}

#[derive(clap::Args, Debug)]
pub(crate) struct InspectArgs {
    #[arg(short = 'f', long, value_name = "string", help = INSPECT_FORMAT_HELP)]
    format: Option<String>,
    /// Verbose output for diagnostics
    #[arg(short = 'v', long, boolean_flag())]
    verbose: Option<bool>,
    #[arg(hide = true)]
    networks: Vec<String>,
}

pub(crate) async fn run(command: NetworkCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        NetworkCommand::Connect(args) => connect::connect(&args, invocation, cli).await,
        NetworkCommand::Disconnect(args) => connect::disconnect(&args, invocation, cli).await,
        NetworkCommand::Create(args) => create::create(&args, invocation, cli).await,
        NetworkCommand::Ls(args) => ls::ls(&args, invocation, cli).await,
        NetworkCommand::Inspect(args) => inspect(&args, invocation, cli).await,
        NetworkCommand::Rm(args) => remove::rm(&args, invocation, cli).await,
        NetworkCommand::Diagnose(args) => diagnose::diagnose(&args, invocation, cli).await,
        NetworkCommand::Prune(args) => remove::prune(&args, invocation, cli).await,
    }
}

async fn inspect(args: &InspectArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.networks)?;
    let form = InspectFormat::parse(args.format.as_deref().unwrap_or_default())?;
    if matches!(form, InspectFormat::Pretty) {
        return Err("networks have no pretty format".into());
    }

    let verbose = if args.verbose.unwrap_or_default() { "?verbose=true" } else { "" };
    let mut output = InspectOutput::new(form);
    for name_or_id in &args.networks {
        let path = format!("/networks/{}{verbose}", escape(name_or_id));
        output.add(ObjectKind::Network, cli.api.get_text(&path).await);
    }
    output.finish()
}

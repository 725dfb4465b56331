//! The `system` commands, `version`, `completion` and `man`.

mod df;
mod dial_stdio;
mod events;
mod generated;
mod info;
mod prune;
mod reference;
mod version;

pub(crate) use events::{EventsArgs, events};
pub(crate) use generated::{completion, man};
pub(crate) use info::{info, list_proxy_settings};
pub(crate) use reference::render_reference;
pub(crate) use version::version;

use crate::cli::Cli;
use crate::command_line::{Invocation, PositionalArgs};
use crate::error::CliResult;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(clap::Subcommand, Debug)]
pub(crate) enum SystemCommand {
    /// Proxy the stdio stream to the daemon connection. Should not be invoked manually
    #[command(hide = true, override_usage = " ")]
    DialStdio(PositionalArgs),
    /// Get real time events from the server
    #[command(override_usage = "[OPTIONS]")]
    Events(EventsArgs),
    /// Display system-wide information
    #[command(override_usage = "[OPTIONS]")]
    Info(FormatArgs),
    /// Show the disk usage of this host's engine
    #[command(override_usage = "[OPTIONS]")]
    Df(df::DfArgs),
    /// Remove unused data
    #[command(override_usage = "[OPTIONS]")]
    Prune(prune::PruneArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct FormatArgs {
    #[arg(short = 'f', long, value_name = "string", help = crate::render::list::INSPECT_FORMAT_HELP)]
    format: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(command: SystemCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        SystemCommand::DialStdio(args) => {
            invocation.no_args(&args.args)?;
            dial_stdio::dial_stdio(cli).await
        }
        SystemCommand::Df(args) => df::df(&args, invocation, cli).await,
        SystemCommand::Prune(args) => prune::prune(&args, invocation, cli).await,
        SystemCommand::Events(args) => events(&args, invocation, cli).await,
        SystemCommand::Info(args) => info(&args, invocation, cli).await,
    }
}

//! The `host` commands, which reach the hosts over SSH.
//!
//! Invariants:
//! - `host add` plans from the state of the hosts, and first writes the context that names the
//!   first manager, so another run creates no second swarm.

mod add;
mod context;
mod maintenance;

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum HostCommand {
    /// Install Swarm on hosts, and create or join a swarm
    #[command(override_usage = "[OPTIONS] [USER@]HOST[:PORT]...", after_help = add::EXAMPLES)]
    Add(add::AddArgs),
    #[command(flatten)]
    Maintenance(maintenance::MaintenanceCommand),
    /// Test ports for "host add". Should not be invoked manually
    #[command(hide = true, override_usage = " ")]
    Probe,
}

pub(crate) async fn run(command: HostCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        HostCommand::Add(args) => add::run(&args, invocation, cli).await,
        HostCommand::Maintenance(command) => maintenance::run(&command, invocation, cli).await,
        HostCommand::Probe => Ok(swarm_hosts::serve_probe().await?),
    }
}

//! The commands for hosts that are in the swarm. Each checks all hosts first, then changes one at a
//! time, and stops at the first fault.

mod cluster;
mod drain;
mod flags;
mod leave;
mod login;
mod ls;
mod programs;
mod quorum;
mod reboot;
mod rm;
mod upgrade;

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum MaintenanceCommand {
    /// List the hosts with their SSH destinations and versions
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(crate::render::list::ListArgs),
    /// Drain hosts and remove them from the swarm
    #[command(override_usage = "[OPTIONS] HOST [HOST...]", alias = "remove")]
    Rm(rm::RmArgs),
    /// Install another build on one host at a time, without restarting containers
    #[command(override_usage = "[OPTIONS] [HOST...]")]
    Upgrade(upgrade::UpgradeArgs),
    /// Drain and reboot one host at a time
    #[command(override_usage = "[OPTIONS] --all | HOST [HOST...]")]
    Reboot(reboot::RebootArgs),
}

pub(super) async fn run(
    command: &MaintenanceCommand,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    match command {
        MaintenanceCommand::Ls(args) => ls::run(args, invocation, cli).await,
        MaintenanceCommand::Rm(args) => rm::run(args, invocation, cli).await,
        MaintenanceCommand::Upgrade(args) => upgrade::run(args, cli).await,
        MaintenanceCommand::Reboot(args) => reboot::run(args, cli).await,
    }
}

//! `backup accept` and `backup forget` give up snapshots.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::print_line;
use swarm_client::paths;
use swarm_types::backups::status::BackupSelection;

#[derive(clap::Args, Debug)]
pub(super) struct LossArgs {
    /// Select only the data of this node; required if several nodes have such a loss
    #[arg(long, value_name = "string")]
    node: Option<String>,
    #[arg(hide = true)]
    names: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct ForgetArgs {
    /// Give up all snapshots of retired data whose verification has failed, also the intact ones
    #[arg(long, boolean_flag())]
    all: Option<bool>,
    #[command(flatten)]
    loss: LossArgs,
}

pub(super) async fn accept(args: &LossArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    give_up(paths::ACCEPT_BACKUP_LOSS, args, invocation, cli).await
}

pub(super) async fn forget(args: &ForgetArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let path = format!("{}?all={}", paths::FORGET_BACKUPS, args.all.unwrap_or_default());
    give_up(&path, &args.loss, invocation, cli).await
}

async fn give_up(path: &str, args: &LossArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.names)?;

    let selection = BackupSelection {
        names: args.names.iter().cloned().collect(),
        stack: String::new(),
        node: args.node.clone(),
    };
    cli.api.post_empty(path, Some(&selection)).await?;

    print_line(&args.names.join("\n"))
}

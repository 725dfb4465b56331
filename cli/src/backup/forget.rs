//! `swarm backup forget` drops the records of backups that the target has lost.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::print_line;
use swarm_client::paths;
use swarm_types::backups::status::BackupSelection;

#[derive(clap::Args, Debug)]
pub(super) struct ForgetArgs {
    /// Give up all snapshots of retired data whose verification has failed, also the intact ones
    #[arg(long, boolean_flag())]
    all: Option<bool>,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(super) async fn run(args: &ForgetArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.names)?;

    let selection =
        BackupSelection { names: args.names.iter().cloned().collect(), stack: String::new() };
    let all = args.all.unwrap_or_default().to_string();
    let request = cli.api.client().post(paths::FORGET_BACKUPS).query("all", &all);
    request.json(&selection).finish().await?;

    print_line(&args.names.join("\n"))
}

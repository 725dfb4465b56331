//! `backup` and `backup inspect`, and the format of backup files.
//!
//! A file holds the stream of [`swarm_types::backup`], compressed with zstd and then encrypted with age. `age -d | zstd -d` opens it. The
//! stream contains secrets, so the CLI never writes it to disk unencrypted.

mod chunk_reader;
mod destination;
mod file;
mod inspect;
mod keys;
mod save;

pub(crate) use file::load_file;
pub(crate) use keys::DecryptionFlags;

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;

#[derive(clap::Args, Debug)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    save: save::SaveArgs,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(clap::Subcommand, Debug)]
enum BackupCommand {
    /// Verify a backup and display its contents
    #[command(override_usage = "[OPTIONS] FILE")]
    Inspect(inspect::InspectArgs),
}

pub(crate) async fn run(args: &BackupArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    match &args.command {
        Some(BackupCommand::Inspect(args)) => inspect::run(args, invocation),
        None => save::run(&args.save, invocation, cli).await,
    }
}

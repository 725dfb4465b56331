//! The `backup` commands, and the format of backup files. The managers take the backups to a bucket
//! or a directory.
//!
//! A file holds the stream of [`swarm_types::backups`], compressed with zstd and then encrypted
//! with age. `age -d | zstd -d` opens it. The stream contains secrets, so the CLI never writes it
//! to disk unencrypted.

mod chunk_reader;
mod destination;
mod encryption;
mod file;
mod inspect;
mod key_file;
mod keys;
mod list;
mod losses;
mod recovery;
mod restored;
mod runs;
mod save;
mod settings;
mod target;

pub(crate) use file::load_file;
pub(crate) use key_file::read_key;
pub(crate) use keys::DecryptionFlags;
pub(crate) use recovery::{wait_for_data, warn_of_awaited_managers};
pub(crate) use restored::{parse_restore_time, report_restored_state};
pub(crate) use target::{is_target_url, resolve_target};

use crate::cli::Cli;
use crate::command_line::{Invocation, PositionalArgs};
use crate::error::CliResult;
use crate::render::list::ListFormatArgs;
use swarm_client::paths;

const ENABLE_EXAMPLES: &str = "swarm backup enable s3://bucket/prod --key-file prod.key
AWS_PROFILE=garage swarm backup enable s3://bucket/prod --key-file prod.key --schedule @hourly
swarm backup enable file:///mnt/backups --key-file prod.key --keep daily=30";

#[derive(clap::Args, Debug)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    save: save::SaveArgs,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(clap::Subcommand, Debug)]
enum BackupCommand {
    /// Accept that data has shrunk, has left its mount or has a shorter retention
    #[command(override_usage = "[OPTIONS] NAME [NAME...]")]
    Accept(losses::LossArgs),
    /// Stop the backups; the existing ones stay
    #[command(override_usage = "")]
    Disable(PositionalArgs),
    /// Back up the state, the volumes and the local images on a schedule
    #[command(override_usage = "[OPTIONS] s3://BUCKET[/PREFIX]|file:///DIRECTORY", after_help = ENABLE_EXAMPLES)]
    Enable(settings::EnableArgs),
    /// Give up the snapshots that are missing in the target
    #[command(override_usage = "[OPTIONS] NAME [NAME...]")]
    Forget(losses::ForgetArgs),
    /// Verify a backup file and display its contents
    #[command(override_usage = "[OPTIONS] FILE")]
    Inspect(inspect::InspectArgs),
    /// List the data with and without backups, or the snapshots of one name
    #[command(override_usage = "[OPTIONS] [NAME]", alias = "list")]
    Ls(ListFormatArgs),
    /// Take a backup now
    #[command(override_usage = "[OPTIONS] [NAME...]")]
    Run(runs::RunArgs),
    /// Read the backups back from their target
    #[command(override_usage = "[OPTIONS] [NAME...]")]
    Verify(runs::RunArgs),
}

pub(crate) async fn run(args: &BackupArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    // A script that saves to a file named `ls` must not seem to succeed.
    if args.command.is_some() && args.save.has_flags() {
        return Err(invocation.flag_error(
            "the flags before the subcommand belong to a backup to a file; write such a file \
             name as ./NAME",
        ));
    }

    match &args.command {
        Some(BackupCommand::Accept(args)) => losses::accept(args, invocation, cli).await,
        Some(BackupCommand::Disable(PositionalArgs { args })) => {
            invocation.no_args(args)?;
            settings::disable(cli).await
        }
        Some(BackupCommand::Enable(args)) => settings::enable(args, invocation, cli).await,
        Some(BackupCommand::Forget(args)) => losses::forget(args, invocation, cli).await,
        Some(BackupCommand::Inspect(args)) => inspect::run(args, invocation),
        Some(BackupCommand::Ls(args)) => list::run(args, invocation, cli).await,
        Some(BackupCommand::Run(args)) => runs::start(paths::START_BACKUP, args, cli).await,
        Some(BackupCommand::Verify(args)) => runs::start(paths::VERIFY_BACKUPS, args, cli).await,
        None => save::run(&args.save, invocation, cli).await,
    }
}

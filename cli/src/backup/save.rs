//! `backup`: saves the state of the swarm, once or periodically.

use super::chunk_reader::ChunkReader;
use super::destination::{Destination, OpenDestination};
use super::encryption::Recipients;
use super::file::write_file;
use super::keys::EncryptionFlags;
use super::target::is_target_url;
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::service::flags::parse::duration;
use bytes::Bytes;
use futures_util::StreamExt as _;
use rustix::process::{getpriority_process, setpriority_process};
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use swarm_client::paths;
use swarm_types::ClusterId;
use tokio::time::{MissedTickBehavior, timeout};

/// Compression and encryption yield the CPU to the manager and to the tasks.
const NICENESS: i32 = 10;
/// A periodic backup that failed, for example before the first election after a boot, does not wait
/// for a whole period.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Much longer than an election. A backup fails if the daemon sends nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args, Debug)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    encryption: EncryptionFlags,
    /// Number of backups of this swarm to keep in the directory (default all)
    #[arg(long, value_name = "uint", value_parser = parse_keep)]
    keep: Option<NonZeroUsize>,
    /// Keep running and save a backup at this interval (ms|s|m|h)
    #[arg(long, value_name = "duration", value_parser = parse_interval)]
    every: Option<Duration>,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl SaveArgs {
    pub(super) fn has_flags(&self) -> bool {
        self.keep.is_some() || self.every.is_some() || self.encryption != EncryptionFlags::default()
    }
}

fn parse_keep(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a number of at least 1")
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let nanos = duration(text)?;
    if nanos > 0 {
        Ok(Duration::from_nanos(nanos.unsigned_abs()))
    } else {
        Err("duration must be positive".into())
    }
}

pub(super) async fn run(args: &SaveArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let target = invocation.one_arg(&args.args)?;
    if is_target_url(target) {
        return Err(CliError::new(format!(
            "{target} is not a file: run `swarm backup enable {target} --key-file FILE`"
        )));
    }

    let failed = |error: CliError| error.context(&format!("could not save the swarm to {target}"));
    let destination = Destination::resolve(target).map_err(|error| failed(error.into()))?;
    if args.keep.is_some() && !destination.is_directory() {
        return Err(CliError::new(format!("--keep requires a directory, and {target} is not one")));
    }
    let recipients = Recipients::load(&args.encryption)?;

    // New threads inherit the priority. The backup also works if the change fails.
    let _ = getpriority_process(None)
        .and_then(|niceness| setpriority_process(None, niceness.max(NICENESS)));

    let save_and_prune = async || {
        let destination = destination.open().map_err(|error| failed(error.into()))?;
        let (path, cluster) = save_backup(cli, &recipients, &destination).await.map_err(failed)?;
        let removal =
            args.keep.map_or(Ok(()), |keep| destination.remove_old_backups(&cluster, &path, keep));

        print_line(&format!("Saved the swarm to {}.", path.display()))?;
        if let Err(error) = cli.api.post_empty(paths::RECORD_BACKUP, None::<&()>).await {
            warn(&format!(
                "WARNING: The backup is complete, but the swarm could not record its time for the metrics: {error}"
            ));
        }
        removal.map_err(|error| {
            CliError::new(format!("could not remove old backups from {target}: {error}"))
        })
    };

    let Some(period) = args.every else {
        return save_and_prune().await;
    };

    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        if let Err(error) = save_and_prune().await {
            warn(&error.to_string());
            interval.reset_after(period.min(RETRY_DELAY));
        }
    }
}

/// Receives the stream on this thread while a second thread writes the file.
async fn save_backup(
    cli: &Cli,
    recipients: &Recipients,
    destination: &OpenDestination<'_>,
) -> CliResult<(PathBuf, ClusterId)> {
    let encryptor = recipients.new_encryptor()?;
    let partial = destination.create_partial_file()?;
    let file = partial.file().try_clone()?;

    let (chunks_tx, stream) = ChunkReader::channel();
    let writer = tokio::task::spawn_blocking(move || write_file(stream, encryptor, &file));
    receive_stream(cli, chunks_tx).await?;

    let header = writer.await.map_err(|error| error.to_string())??;
    Ok((destination.publish_file(partial, &header.cluster_id)?, header.cluster_id))
}

async fn receive_stream(cli: &Cli, chunks_tx: SyncSender<io::Result<Bytes>>) -> CliResult {
    let stalled = |_| format!("the daemon sent no data for {STALL_TIMEOUT:?}");
    let mut body =
        timeout(STALL_TIMEOUT, cli.api.post_stream(paths::BACKUP)).await.map_err(stalled)??;
    while let Some(chunk) = timeout(STALL_TIMEOUT, body.next()).await.map_err(stalled)? {
        // A full queue blocks the runtime, which has no other work. A closed queue means that the
        // writer has an error to report.
        if chunks_tx.send(Ok(chunk?)).is_err() {
            break;
        }
    }
    Ok(())
}

//! `backup`: saves the state of the swarm to one file.

use super::chunk_reader::ChunkReader;
use super::destination::Destination;
use super::encryption::Recipients;
use super::file::write_file;
use super::keys::EncryptionFlags;
use super::target::is_target_url;
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use bytes::Bytes;
use futures_util::StreamExt as _;
use nix::libc::{PRIO_PROCESS, getpriority, setpriority};
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use swarm_client::paths;
use tokio::time::timeout;

/// Compression and encryption yield the CPU to the manager and to the tasks.
const NICENESS: i32 = 10;
/// Much longer than an election. A backup fails if the daemon sends nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args, Debug)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    encryption: EncryptionFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl SaveArgs {
    pub(super) fn has_flags(&self) -> bool {
        self.encryption != EncryptionFlags::default()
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
    let recipients = Recipients::load(&args.encryption)?;

    // New threads inherit the priority. The backup also works if the change fails.
    // SAFETY: the calls take no pointer.
    unsafe { setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0).max(NICENESS)) };

    let path = save_backup(cli, &recipients, &destination).await.map_err(failed)?;
    print_line(&format!("Saved the swarm to {}.", path.display()))?;
    if let Err(error) = cli.api.post_empty(paths::RECORD_BACKUP, None::<&()>).await {
        warn(&format!(
            "WARNING: The backup is complete, but the swarm could not record its time for the \
             metrics: {error}"
        ));
    }
    Ok(())
}

/// Receives the stream on this thread while a second thread writes the file.
async fn save_backup(
    cli: &Cli,
    recipients: &Recipients,
    destination: &Destination,
) -> CliResult<PathBuf> {
    let encryptor = recipients.new_encryptor()?;
    let partial = destination.create_partial_file()?;
    let file = partial.file().try_clone()?;

    let (chunks_tx, stream) = ChunkReader::channel();
    let writer = tokio::task::spawn_blocking(move || write_file(stream, encryptor, &file));
    receive_stream(cli, chunks_tx).await?;

    let header = writer.await.map_err(|error| error.to_string())??;
    Ok(destination.publish_file(partial, &header.cluster_id)?)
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

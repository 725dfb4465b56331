//! `volume export` and `volume import`.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn, write_bytes};
use crate::service::flags::parse;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use std::io::{self, IsTerminal as _, Read, Write as _};
use std::path::PathBuf;
use swarm_client::{RequestBuilder, paths};
use swarm_files::beneath::{OutputFile, input_status, open_input};
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 256 << 10;

#[derive(clap::Args, Debug)]
pub(crate) struct ExportArgs {
    /// Node of the volume (default: the only one that has it)
    #[arg(long, value_name = "string")]
    node: Option<String>,
    /// Write to a file, instead of STDOUT
    #[arg(short = 'o', long, value_name = "string")]
    output: Option<PathBuf>,
    #[arg(hide = true)]
    volumes: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ImportArgs {
    /// Read from a file, instead of STDIN
    #[arg(short = 'i', long, value_name = "string")]
    input: Option<PathBuf>,
    /// Set metadata for a new volume
    #[arg(long, value_name = "list", value_parser = parse::label)]
    label: Vec<String>,
    /// Node of the volume (default: the only one that has it, or else this node)
    #[arg(long, value_name = "string")]
    node: Option<String>,
    #[arg(hide = true)]
    volumes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImportResponse {
    node: String,
    warnings: Vec<String>,
}

pub(super) async fn export(args: &ExportArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [volume] = &args.volumes[..] else {
        return Err(invocation.wrong_args("requires 1 argument"));
    };
    let request = new_request(&paths::export_volume(volume), args.node.as_deref(), cli).await?;

    let Some(path) = args.output.as_deref().filter(|path| *path != "-") else {
        if io::stdout().is_terminal() {
            return Err("the archive is binary; use -o or redirect the output".into());
        }
        return download(request, |part| write_bytes(false, part)).await;
    };

    let failed =
        |error: io::Error| CliError::new(format!("could not write {}: {error}", path.display()));
    let output = OutputFile::create(path).map_err(failed)?;
    download(request, |part| output.file().write_all(part).map_err(failed)).await?;
    output.finish().map_err(failed)
}

async fn download(request: RequestBuilder, mut write: impl FnMut(&[u8]) -> CliResult) -> CliResult {
    let response = request.send().await?;
    if response.headers().get("swarm-volume-in-use").is_some_and(|value| value == "true") {
        warn(
            "WARNING: a container runs with the volume, so the files in the archive may not be \
             consistent",
        );
    }

    let mut parts = response.stream();
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| {
            CliError::new(format!("the archive is incomplete: {error}; see the log of the manager"))
        })?;
        write(&part)?;
    }
    Ok(())
}

pub(super) async fn import(args: &ImportArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [volume] = &args.volumes[..] else {
        return Err(invocation.wrong_args("requires 1 argument"));
    };

    let input: Box<dyn Read + Send> = match args.input.as_deref().filter(|path| *path != "-") {
        Some(path) if input_status(path).is_ok_and(|status| status.is_dir()) => {
            return Err(CliError::new(format!(
                "{} is a directory, not a tar archive",
                path.display()
            )));
        }
        Some(path) => Box::new(open_input(path).map_err(|error| {
            CliError::new(format!("could not read {}: {error}", path.display()))
        })?),
        None if io::stdin().is_terminal() => {
            return Err("the archive is missing; use -i or redirect the input".into());
        }
        None => Box::new(io::stdin()),
    };

    let request = new_request(&paths::import_volume(volume), args.node.as_deref(), cli).await?;
    let request = request.query("labels", serde_json::json!(parse::pairs(&args.label)).to_string());
    let mut chunks_rx = read_in_background(input);
    let chunks = stream::poll_fn(move |context| chunks_rx.poll_recv(context));
    let response: ImportResponse = request.body_stream("application/x-tar", chunks).fetch().await?;

    response.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    print_line(&format!("Imported volume {volume} on node {}", response.node))
}

/// Uses a plain thread, because the runtime would wait for a blocked read after a refusal.
fn read_in_background(mut input: Box<dyn Read + Send>) -> mpsc::Receiver<io::Result<bytes::Bytes>> {
    let (chunks_tx, chunks_rx) = mpsc::channel(2);
    std::thread::spawn(move || {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let read = input.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            if matches!(read, Ok(0)) || chunks_tx.blocking_send(read.map(|_| chunk.into())).is_err()
            {
                return;
            }
        }
    });
    chunks_rx
}

async fn new_request(path: &str, node: Option<&str>, cli: &Cli) -> CliResult<RequestBuilder> {
    let node = cli.api.resolve_self(node.unwrap_or_default()).await?;
    Ok(cli.api.client().post(path).query("node", node))
}

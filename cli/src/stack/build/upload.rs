//! Sends one build to the manager, and prints its output.

use super::context::BuildContext;
use crate::cli::Cli;
use crate::error::CliResult;
use crate::output::{print_to_stderr, warn};
use crate::service::credentials;
use anstyle::Style;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::VecDeque;
use std::io::{self, BufWriter, Write as _};
use swarm_client::RequestBuilder;
use swarm_types::deploy::{BUILD_PATH, BuildEvent, BuildRequest, BuiltImage};
use tokio::io::AsyncBufReadExt as _;
use tokio::{sync::oneshot, task::spawn_blocking};
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};

const BUFFER_BYTES: usize = 256 << 10;
/// A quiet build prints this many of its last lines if it fails.
const QUIET_LINES_MAX: usize = 30;

pub(super) async fn build_image(
    tags: &[&str],
    options: &BuildRequest,
    context: BuildContext,
    is_quiet: bool,
    cli: &Cli,
) -> CliResult<BuiltImage> {
    let dockerfile = String::from_utf8_lossy(&context.dockerfile);
    let is_named = |domain: &str| {
        dockerfile.contains(domain)
            || options.args.values().chain(&options.cache_from).any(|text| text.contains(domain))
    };
    let request = BuildRequest {
        dockerfile: context.dockerfile_name.clone(),
        logins: credentials::for_build(is_named, cli),
        ..options.clone()
    };

    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, SyncIoBridge::new(writer));
    let (complete_tx, complete_rx) = oneshot::channel();
    let packing = spawn_blocking(move || {
        writeln!(output, "{}", serde_json::json!(request))?;
        context.write_archive(&mut output)?;
        output.flush()?;
        complete_tx
            .send(bytes::Bytes::new())
            .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    });

    // The request breaks after an unreadable file, so that the engine never builds a part of the
    // context.
    let body = ReaderStream::with_capacity(reader, BUFFER_BYTES)
        .chain(stream::once(complete_rx).map_err(io::Error::other));
    let request = cli
        .api
        .client()
        .post(BUILD_PATH)
        .query("images", tags.join(","))
        .body_stream("application/octet-stream", body);
    let built = follow_events(request, is_quiet).await;

    match packing.await.map_err(io::Error::other)? {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.to_string().into()),
        _ => built,
    }
}

async fn follow_events(request: RequestBuilder, is_quiet: bool) -> CliResult<BuiltImage> {
    let mut lines =
        StreamReader::new(request.send().await?.stream().map_err(io::Error::other)).lines();
    let mut withheld = VecDeque::new();

    while let Some(line) = lines.next_line().await? {
        match serde_json::from_str(&line).map_err(|error| format!("Error reading JSON: {error}"))? {
            BuildEvent::Log(text) if is_quiet => {
                withheld.extend(text.lines().map(str::to_owned));
                withheld.drain(..withheld.len().saturating_sub(QUIET_LINES_MAX));
            }
            BuildEvent::Log(text) => {
                text.lines().for_each(|line| print_to_stderr(Style::new(), line))
            }
            BuildEvent::Warning(text) => warn(&text),
            BuildEvent::Error(text) => {
                withheld.iter().for_each(|line| print_to_stderr(Style::new(), line));
                return Err(text.into());
            }
            BuildEvent::Built(image) => return Ok(image),
        }
    }

    Err("the manager ended the build without a result".into())
}

//! Runs a command that a label of a service names in the container of a task.
//!
//! The command is an exec of the engine, so it has the limits and the namespaces of the container.
//! The manager has checked the rights of the label's author, apart from the volumes.

use crate::executor::{ContainerId, ExecutorError};
use bytes::BytesMut;
use futures_util::StreamExt as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::{io, time::Duration};
use swarm_engine::Engine;
use swarm_rpc::EngineOutputDecoder;
use swarm_types::{access::PlainVolumes, framing::Framing, hooks::StopHook};
use tokio::io::AsyncWriteExt as _;
use tokio_util::codec::FramedRead;

/// The engine's frames have at most 32 KiB. A larger one is an error.
const FRAMING: Framing = Framing::with_max(1 << 20);
const STDOUT: u8 = 1;
/// The engine has no request that waits for an exec.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The limits of a container do not cover the agent and the engine, which carry its output. A pause
/// after each burst slows a command such as `yes` to 2.5 MiB per second.
const BURST_BYTES: usize = 256 << 10;
const BURST_PAUSE: Duration = Duration::from_millis(100);

/// Dropping it closes the input of the command, and does not kill it.
pub(super) struct TaskCommand {
    pub(super) exec_id: String,
    frames: FramedRead<TokioIo<Upgraded>, EngineOutputDecoder>,
    bytes_since_pause: usize,
}

impl TaskCommand {
    pub(super) async fn start(
        engine: &Engine,
        container: &ContainerId,
        plain_volumes: &PlainVolumes,
        arguments: &[&str],
    ) -> Result<Self, ExecutorError> {
        confirm_volumes(engine, plain_volumes).await?;

        let exec = engine.create_exec(container.as_str(), arguments).await?;
        Self::attach(engine, &exec.id).await
    }

    async fn attach(engine: &Engine, exec_id: &str) -> Result<Self, ExecutorError> {
        let stream = engine.start_exec(exec_id).await?;
        let frames = FramedRead::new(TokioIo::new(stream), EngineOutputDecoder(FRAMING));
        Ok(Self { exec_id: exec_id.to_owned(), frames, bytes_since_pause: 0 })
    }

    pub(super) async fn send(&mut self, input: &[u8]) -> io::Result<()> {
        let stream = self.frames.get_mut();
        stream.write_all(input).await?;
        stream.flush().await
    }

    /// Returns the next part of the standard output, or `None` at its end. It is cancel-safe.
    pub(super) async fn next_output(&mut self) -> io::Result<Option<BytesMut>> {
        loop {
            if self.bytes_since_pause >= BURST_BYTES {
                tokio::time::sleep(BURST_PAUSE).await;
                self.bytes_since_pause = 0;
            }

            let Some((output, body)) = self.frames.next().await.transpose()? else {
                return Ok(None);
            };
            self.bytes_since_pause += body.len();
            if output == STDOUT {
                return Ok(Some(body));
            }
        }
    }
}

/// Returns the exit code. The output is discarded, because it may hold secrets.
pub(super) async fn run_hook(
    engine: &Engine,
    container: &ContainerId,
    plain_volumes: &PlainVolumes,
    hook: &StopHook,
) -> Result<i64, ExecutorError> {
    confirm_volumes(engine, plain_volumes).await?;

    let exec = engine.create_hook_exec(container.as_str(), hook).await?;
    let mut command = TaskCommand::attach(engine, &exec.id).await?;
    let lost_output = |error: io::Error| ExecutorError::Transient {
        what: "lost the connection to the command".into(),
        source: Some(error.into()),
    };
    while command.next_output().await.map_err(lost_output)?.is_some() {}

    // A command may close its output before it exits.
    loop {
        let inspected = engine.inspect_exec(&exec.id).await?;
        if let (Some(false), Some(code)) = (inspected.running, inspected.exit_code) {
            return Ok(code);
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
}

/// Checks that the volumes of a task are what the manager has taken them for. No volume changes
/// while a container has it.
pub(super) async fn confirm_volumes(
    engine: &Engine,
    expected: &PlainVolumes,
) -> Result<(), ExecutorError> {
    let names = expected.name_starts();
    if names.is_empty() {
        return Ok(());
    }

    let filters = serde_json::json!({"name": names}).to_string();
    let listed = engine.list_volumes(&filters).await?;
    for volume in listed.volumes.unwrap_or_default() {
        let has_options = !volume.options.is_empty();
        expected
            .check(&volume.name, &volume.driver, has_options)
            .map_err(ExecutorError::Rejected)?;
    }
    Ok(())
}

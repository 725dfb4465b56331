//! Reads the output of a dump command from its container.
//!
//! The end of the engine's stream proves nothing, and the engine waits only briefly for a slow
//! reader after a process has exited. So a shell prints a random marker and the exit code after the
//! command, and then waits until the agent closes its input. The engine cannot kill a command, so
//! that shell also ends one that still runs then (`end_command.sh`).

use super::pipelines::guard_pipelines;
use bytes::{Buf as _, BytesMut};
use futures_util::StreamExt as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::{
    io::{self, Read},
    time::Duration,
};
use swarm_engine::Engine;
use swarm_protocol::volumes::VolumeError;
use swarm_rpc::EngineOutputDecoder;
use swarm_types::{error_chain::chain, framing::Framing};
use tokio::{io::AsyncWriteExt as _, runtime::Handle, time::timeout};
use tokio_util::codec::FramedRead;

const SCRIPT: &str = concat!(include_str!("run_dump.sh"), include_str!("../../end_command.sh"));
/// The marker and the exit code.
const TRAILER_BYTES: usize = 32 + 3;
/// The engine's frames are far smaller.
const FRAMING: Framing = Framing::with_max(8 << 20);
const STDOUT: u8 = 1;
/// The error quotes this much of the end of the standard error.
const QUOTED_BYTES_MAX: usize = 300;
/// A read returns after this much silence, so that its caller notices a cancelled backup.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::volumes) struct CommandOutput {
    frames: FramedRead<TokioIo<Upgraded>, EngineOutputDecoder>,
    marker: String,
    /// Its end may be the trailer.
    unread: BytesMut,
    errors: Vec<u8>,
    /// The exit code of a command that has failed.
    failure: Option<u8>,
}

impl CommandOutput {
    /// `create_exec` returns the ID of a new exec with the given arguments. Blocks.
    pub(in crate::volumes) fn start(
        engine: &Engine,
        command: &str,
        create_exec: impl FnOnce(&[&str]) -> Result<String, VolumeError>,
    ) -> Result<Self, VolumeError> {
        let marker = format!("{:032x}", rand::random::<u128>());
        let guarded = guard_pipelines(command).unwrap_or_default();
        let arguments = ["sh", "-c", SCRIPT, "sh", command, &marker, &guarded];
        let id = create_exec(&arguments)?;

        let stream = Handle::current().block_on(engine.start_exec(&id).into_future());
        let stream = stream.map_err(|error| {
            VolumeError::Interrupted(format!("could not start the dump command: {}", chain(&error)))
        })?;

        let frames = FramedRead::new(TokioIo::new(stream), EngineOutputDecoder(FRAMING));
        Ok(Self { frames, marker, unread: BytesMut::new(), errors: Vec::new(), failure: None })
    }

    /// Returns when `unread` has output, or only the trailer of a success. It is cancel-safe.
    async fn fill(&mut self) -> io::Result<()> {
        loop {
            if let Some(code) = self.failure {
                return Err(self.describe_failure(code).await?);
            }
            if self.unread.len() > TRAILER_BYTES {
                return Ok(());
            }

            match self.exit_code() {
                Some(0) => return Ok(()),
                Some(code) => {
                    self.frames.get_mut().shutdown().await?;
                    self.failure = Some(code);
                }
                None if self.receive_frame().await? => {}
                None => {
                    let reason = "the dump command did not finish: its container has stopped, or \
                                  has no \"sh\"";
                    return Err(io::Error::other(VolumeError::Interrupted(reason.to_owned())));
                }
            }
        }
    }

    /// Waits for the end of the stream, because the standard error may arrive after the trailer.
    async fn describe_failure(&mut self, code: u8) -> io::Result<io::Error> {
        while self.receive_frame().await? {
            self.unread.clear();
        }

        let errors = String::from_utf8_lossy(&self.errors);
        Ok(io::Error::other(
            format!("the dump command exited with {code}: {}", errors.trim())
                .trim_end_matches(": "),
        ))
    }

    fn exit_code(&self) -> Option<u8> {
        if self.unread.len() != TRAILER_BYTES {
            return None;
        }

        let digits = self.unread.strip_prefix(self.marker.as_bytes())?;
        str::from_utf8(digits).ok()?.parse().ok()
    }

    /// Returns `false` at the end of the stream.
    async fn receive_frame(&mut self) -> io::Result<bool> {
        let Some((output, body)) = self.frames.next().await.transpose()? else { return Ok(false) };

        if output == STDOUT {
            self.unread.extend_from_slice(&body);
        } else {
            self.errors.extend_from_slice(&body);
            self.errors.drain(..self.errors.len().saturating_sub(QUOTED_BYTES_MAX));
        }
        Ok(true)
    }
}

impl Read for CommandOutput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Handle::current()
            .block_on(async { timeout(READ_TIMEOUT, self.fill()).await })
            .map_err(|_| io::ErrorKind::WouldBlock)??;

        let length = buffer.len().min(self.unread.len() - TRAILER_BYTES);
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

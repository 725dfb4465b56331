//! The server's end of the stream to a node.

use crate::{
    error::Result,
    messages::{Request, Response, broken_stream},
};
use std::{os::unix::net::UnixStream, time::Duration};
use swarm_backup_job::{Progress, read_message, write_message};
use swarm_protocol::volumes::VolumeError;

/// A node sends a message each second, but its process has a low priority.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// The state stores the error of a node.
const ERROR_CHARACTERS_MAX: usize = 1000;

pub(crate) type ProgressReporter<'a> = &'a dyn Fn(Progress);

pub(super) struct NodeConnection<'a> {
    socket: UnixStream,
    report: ProgressReporter<'a>,
}

impl<'a> NodeConnection<'a> {
    pub(super) fn new(socket: UnixStream, report: ProgressReporter<'a>) -> Result<Self> {
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        socket.set_write_timeout(Some(SILENCE_MAX))?;
        Ok(Self { socket, report })
    }

    /// Passes progress on, and returns the node's failure as an error.
    pub(super) fn receive(&self) -> Result<Request> {
        loop {
            match read_message(&self.socket).map_err(broken_stream)? {
                Request::Progress(progress) => (self.report)(progress),
                Request::End(Err(mut error)) => {
                    let (VolumeError::Refused(text) | VolumeError::Interrupted(text)) = &mut error;
                    *text = text
                        .chars()
                        .filter(|character| !character.is_control())
                        .take(ERROR_CHARACTERS_MAX)
                        .collect();
                    return Err(error);
                }
                request => return Ok(request),
            }
        }
    }

    pub(super) fn respond(&self, response: Result<Response>) -> Result {
        write_message(&self.socket, &response).map_err(|error| match error.kind() {
            // The node may have sent the reason before it closed the stream.
            std::io::ErrorKind::BrokenPipe => {
                self.receive().err().unwrap_or_else(|| broken_stream(error))
            }
            _ => broken_stream(error),
        })
    }
}

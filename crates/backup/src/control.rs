//! The end of the control socket in this process.

use crate::{job::run_job, node::Streams};
use serde_bytes::ByteBuf;
use std::{
    io::{self, Cursor, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    thread,
    time::{Duration, Instant},
};
use swarm_backup_job::{Event, Progress, read_message, write_message};

/// A progress report also detects that the daemon is gone.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// The walk of a snapshot recurses through the JSON parser for each level of directories.
const STACK_BYTES: usize = 32 << 20;

/// Runs one job. Returns while the job still runs if the daemon closes the socket.
pub fn run(control: UnixStream, peer: UnixStream) -> io::Result<()> {
    let job = read_message(&control)?;
    let (events_tx, events_rx) = sync_channel(2);
    let input =
        InputStream { control: control.try_clone()?, unread: Cursor::default(), has_ended: false };
    let streams =
        Streams { input: Box::new(input), output: Box::new(OutputStream(events_tx.clone())) };

    thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        // The daemon reads no event while it writes a stream, so progress must not wait for it.
        let outcome = run_job(job, peer, streams, &|progress| {
            _ = events_tx.try_send(Event::Progress(progress))
        });
        events_tx.send(Event::Outcome(outcome)).is_ok()
    })?;

    let mut progress = Progress::default();
    let mut reported_at = Instant::now();
    loop {
        match events_rx.recv_timeout(REPORT_INTERVAL) {
            Ok(Event::Progress(current)) => progress = current,
            Ok(outcome @ Event::Outcome(_)) => {
                // A daemon that still writes a stream gets an error, and then reads the outcome.
                control.shutdown(Shutdown::Read)?;
                return write_message(&control, &outcome);
            }
            Ok(event) => write_message(&control, &event)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(error) => return Err(io::Error::other(error)),
        }

        if reported_at.elapsed() >= REPORT_INTERVAL && !would_block(&control) {
            write_message(&control, &Event::Progress(progress))?;
            reported_at = Instant::now();
        }
    }
}

/// A write to a closed socket does not block.
fn would_block(socket: &UnixStream) -> bool {
    let mut request = libc::pollfd {
        fd: std::os::fd::AsRawFd::as_raw_fd(socket),
        events: libc::POLLOUT,
        revents: 0,
    };

    // SAFETY: the pointer leads to one initialized request.
    unsafe { libc::poll(&raw mut request, 1, 0) <= 0 }
}

/// Only an empty message ends the stream. A closed socket is an error.
struct InputStream {
    control: UnixStream,
    unread: Cursor<ByteBuf>,
    has_ended: bool,
}

impl Read for InputStream {
    /// Fills the buffer, because the chunker shrinks its buffer to the shortest read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = self.unread.read(buffer)?;
        while filled < buffer.len() && !self.has_ended {
            self.unread = Cursor::new(read_message(&self.control)?);
            self.has_ended = self.unread.get_ref().is_empty();
            filled += self.unread.read(&mut buffer[filled..])?;
        }
        Ok(filled)
    }
}

struct OutputStream(SyncSender<Event>);

impl Write for OutputStream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0
            .send(Event::Output(data.to_vec().into()))
            .map(|()| data.len())
            .map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

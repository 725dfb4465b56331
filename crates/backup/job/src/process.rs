//! Runs `swarm-backup` as a child process.
//!
//! Its standard input is the control socket, which carries the job, a stream and the events. The
//! process exits when that socket closes, so it never outlives its daemon. Its standard output is
//! the peer socket.

use crate::{
    encoding::{read_message, write_message},
    job::{Event, Job, Progress, Report, Result},
};
use serde_bytes::Bytes;
use std::{
    io::{self, Write},
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use swarm_protocol::volumes::VolumeError;

/// Bounds the memory for one message of a stream.
const INPUT_BYTES_MAX: usize = 1 << 20;

/// Dropping it kills the process, which damages no repository.
///
/// Writes supply a stream to save. Only [`Self::wait`] ends the stream, so a drop leaves no
/// snapshot of a partial stream. The error of a write converts to the [`VolumeError`] of the
/// process.
#[derive(Debug)]
pub struct BackupProcess {
    child: Child,
    control: UnixStream,
}

/// Dropping it ends the process, and makes the blocked calls on the process fail.
#[derive(Debug)]
pub struct CancelGuard(UnixStream);

/// Returns the path of `swarm-backup` beside the running program.
pub fn program_path() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("swarm-backup"))
}

impl BackupProcess {
    /// `peer` is one end of a socket pair, for a job that has a peer.
    pub fn start(program: &Path, job: &Job, peer: Option<UnixStream>) -> Result<Self> {
        let (control, child_control) = UnixStream::pair()?;
        if let Some(peer) = &peer {
            peer.set_nonblocking(false)?;
        }

        let child = build_command(program)
            .stdin(OwnedFd::from(child_control))
            .stdout(peer.map_or_else(Stdio::null, |peer| OwnedFd::from(peer).into()))
            .spawn()
            .map_err(|error| {
                VolumeError::Refused(format!("could not start {}: {error}", program.display()))
            })?;

        let process = Self { child, control };
        write_message(&process.control, job)?;
        Ok(process)
    }

    /// A future holds the guard while a blocking thread owns the process.
    pub fn cancel_guard(&self) -> Result<CancelGuard> {
        Ok(CancelGuard(self.control.try_clone()?))
    }

    /// Ends the input, and waits for the outcome. A restored stream goes to `output`, and is
    /// complete only after a success.
    pub fn wait(
        mut self,
        output: &mut dyn Write,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Report> {
        // The write fails if the process has already sent its outcome.
        _ = write_message(&self.control, &Bytes::new(&[]));
        self.read_events(output, on_progress)
    }

    /// Fails like a write if the process has ended or was cancelled.
    pub fn require_running(&mut self) -> io::Result<()> {
        // An empty write sends nothing, but still fails on a closed socket.
        let written_bytes =
            self.control.write(&[]).map_err(|error| self.explain_failed_write(error))?;
        debug_assert_eq!(written_bytes, 0);
        Ok(())
    }

    fn explain_failed_write(&mut self, error: io::Error) -> io::Error {
        self.read_events(&mut io::sink(), &mut |_| {}).err().map_or(error, io::Error::other)
    }

    fn read_events(
        &mut self,
        output: &mut dyn Write,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Report> {
        while let Ok(event) = read_message(&self.control) {
            match event {
                Event::Progress(progress) => on_progress(progress),
                Event::Output(data) => output.write_all(&data)?,
                Event::Outcome(outcome) => return outcome,
            }
        }

        self.child.kill()?;
        Err(VolumeError::Interrupted(format!(
            "swarm-backup ended without a result ({})",
            self.child.wait()?
        )))
    }
}

/// The units of the daemons have a high weight and protected memory, and niceness has no effect
/// between control groups. The process therefore gets a scope beside the containers, with a tenth
/// of the weight of one. `systemd-run` becomes the program.
fn build_command(program: &Path) -> Command {
    let is_in_daemon_unit = swarm_files::beneath::read_input_text("/proc/self/cgroup")
        .is_ok_and(|groups| groups.contains("/swarm.slice/"));
    if !is_in_daemon_unit {
        return Command::new(program);
    }

    let mut command = Command::new("systemd-run");
    command.args([
        "--scope",
        "--quiet",
        "--collect",
        "--slice=system.slice",
        "--property=CPUWeight=10",
        "--property=IOWeight=10",
    ]);
    command.arg(program);
    command
}

impl Write for BackupProcess {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let part = &data[..data.len().min(INPUT_BYTES_MAX)];
        if !part.is_empty()
            && let Err(error) = write_message(&self.control, &Bytes::new(part))
        {
            return Err(self.explain_failed_write(error));
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for BackupProcess {
    fn drop(&mut self) {
        // Both fail only if the process is already gone.
        _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        // It fails only if the socket is already closed.
        _ = self.0.shutdown(Shutdown::Both);
    }
}

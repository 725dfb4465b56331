//! The program `swarm-backup`. It lowers its priority, and serves the one job of its daemon.
//!
//! For example, the leader starts it with a socket as its standard input, and sends the job to list
//! the snapshots of one repository. The process responds on that socket, and exits.

use std::{io, os::fd::AsFd as _, process::ExitCode};

/// The process gets a tenth of a task's share on a busy processor, so it still ends.
const NICENESS: libc::c_int = 10;
/// The lowest level of the class "best effort". The class "idle" can starve.
const IO_PRIORITY: libc::c_int = (2 << 13) | 7;
const IOPRIO_WHO_PROCESS: libc::c_int = 1;

fn main() -> ExitCode {
    let about =
        "Saves and restores backups. The agent and the manager start it; use `swarm backup`.";
    clap::Command::new("swarm-backup")
        .version(env!("CARGO_PKG_VERSION"))
        .about(about)
        .get_matches();

    // `rustic_core` writes times in the local zone, so a listing would differ between two hosts.
    // SAFETY: no other thread exists yet.
    unsafe { std::env::set_var("TZ", "UTC0") };

    // The other threads would wait forever for one that has panicked.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("swarm-backup: {panic}");
        std::process::exit(101);
    }));

    if let Err(error) = lower_priority() {
        eprintln!("swarm-backup: could not lower the priority: {error}");
    }

    match serve_daemon() {
        Ok(()) => return ExitCode::SUCCESS,
        // The daemon has cancelled the job.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        Err(error) => {
            eprintln!("swarm-backup: the socket to the agent or the manager failed: {error}")
        }
    }
    ExitCode::FAILURE
}

fn serve_daemon() -> io::Result<()> {
    let control = io::stdin().as_fd().try_clone_to_owned()?;
    let peer = io::stdout().as_fd().try_clone_to_owned()?;
    swarm_backup::serve_job(control.into(), peer.into())
}

/// Later threads inherit the priorities. The kernel also ends this process first when memory runs
/// out.
#[expect(clippy::disallowed_methods, reason = "only the kernel names this file")]
fn lower_priority() -> io::Result<()> {
    // SAFETY: these calls take only integers.
    let is_lowered = unsafe {
        libc::setpriority(
            libc::PRIO_PROCESS,
            0,
            NICENESS.max(libc::getpriority(libc::PRIO_PROCESS, 0)),
        ) == 0
            && libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IO_PRIORITY) == 0
    };
    let outcome = if is_lowered { Ok(()) } else { Err(io::Error::last_os_error()) };

    outcome.and(std::fs::write("/proc/self/oom_score_adj", "1000"))
}

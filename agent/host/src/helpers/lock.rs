//! Finds a helper through the record lock that it holds, whether the agent or systemd started it.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{Helper, Process};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::{fs::OpenOptionsExt as _, process::CommandExt as _},
    path::Path,
    process::Command,
};

/// A record lock on a whole file.
#[expect(clippy::cast_possible_truncation, reason = "both are below 3")]
const WHOLE_FILE: libc::flock = libc::flock {
    l_type: libc::F_WRLCK as _,
    l_whence: libc::SEEK_SET as _,
    l_start: 0,
    l_len: 0,
    l_pid: 0,
};

/// Makes the new process hold the lock before its program runs, so that the next agent finds it
/// even if this agent is killed at once. The spawn fails if another process holds the lock.
pub fn lock_before_exec(command: &mut Command, lock: &Path) -> io::Result<()> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(lock)?;

    // `exec` keeps the lock as long as the file stays open.
    let take_lock = move || -> io::Result<()> {
        fcntl(&file, FcntlArg::F_SETLK(&WHOLE_FILE))?;
        fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
        Ok(())
    };
    // SAFETY: fcntl is async-signal-safe and touches no memory of the parent.
    unsafe { command.pre_exec(take_lock) };
    Ok(())
}

impl Helper {
    /// Only the owner of the state directory can take the lock.
    pub fn find_lock_holder(&self, lock: &Path) -> Option<Process> {
        match read_holder(lock) {
            // No process holds the lock, or a process of another PID namespace. In the second case
            // a new process cannot start.
            Ok(0) => None,
            Ok(pid) => Process::of(pid),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let name = self.name;
                tracing::warn!(
                    %error,
                    path = %lock.display(),
                    "could not check whether a {name} runs"
                );
                None
            }
        }
    }
}

fn read_holder(lock: &Path) -> io::Result<i32> {
    let mut held = WHOLE_FILE;
    fcntl(File::open(lock)?, FcntlArg::F_GETLK(&mut held))?;
    Ok(held.l_pid)
}

//! Ensures that one manager runs per private socket, and lets the agent find its process id.
//!
//! The kernel reports the holder of a POSIX record lock, and releases the lock when that process
//! exits. Only the owner can open the lock file, so no other user can take the lock.

use anyhow::{Context, Result, bail};
use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    libc,
};
use std::{
    fs::{File, OpenOptions},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

/// An operator needs longer than this to start an agent again, whose new manager needs the port.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Holds the lock until dropped. This process must not open the file a second time: closing any
/// descriptor of it releases the lock.
#[derive(Debug)]
pub(super) struct ProcessLock {
    file: File,
}

impl ProcessLock {
    /// Locks `manager.lock` next to `manager.sock`. Fails if another manager holds the lock.
    pub(super) fn take(socket: &Path) -> Result<Self> {
        let path = socket.with_extension("lock");
        let failed = || format!("could not lock {}", path.display());
        let options = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path);
        let file = options.with_context(failed)?;

        match fcntl(&file, FcntlArg::F_SETLK(&whole_file())) {
            Ok(_) => Ok(Self { file }),
            Err(Errno::EAGAIN | Errno::EACCES) => {
                let mut held = whole_file();
                fcntl(&file, FcntlArg::F_GETLK(&mut held)).with_context(failed)?;
                bail!("another manager (process {}) holds {}", held.l_pid, path.display())
            }
            Err(errno) => Err(errno).with_context(failed),
        }
    }

    /// Waits until the lock file is deleted, as it is with the agent's state directory. No agent
    /// can find this process any more, and its log is no longer durable.
    pub(super) async fn until_deleted(&self) {
        while !self.file.metadata().is_ok_and(|file| file.nlink() == 0) {
            tokio::time::sleep(DELETION_CHECK_INTERVAL).await;
        }
    }
}

fn whole_file() -> libc::flock {
    // Start and length zero mean the whole file.
    libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

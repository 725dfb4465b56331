//! Lets one process at a time freeze a container.
//!
//! The label `swarm.backup.max-freeze=10m` lets a freeze last ten minutes. With one lock for the
//! node, the backups of all other stacks would wait that long. So each container has its own lock:
//! one byte of a file, which needs no cleanup and which a crash releases.

use crate::tree::digest;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, ErrorKind},
    os::fd::AsRawFd as _,
};

/// Dropping it releases the locks.
pub(super) struct ContainerLocks {
    _file: File,
    containers: Vec<String>,
}

impl ContainerLocks {
    /// Waits for the other holders. `file` is newly opened for writing.
    pub(super) fn acquire(file: File, containers: Vec<String>) -> io::Result<Self> {
        Self::lock_all(file, containers, libc::F_OFD_SETLKW)
    }

    /// Returns `None` if one of the containers has a holder.
    pub(super) fn try_acquire(file: File, containers: Vec<String>) -> io::Result<Option<Self>> {
        match Self::lock_all(file, containers, libc::F_OFD_SETLK) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    pub(super) fn covers(&self, container: &str) -> bool {
        self.containers.iter().any(|own| own == container)
    }

    fn lock_all(file: File, containers: Vec<String>, command: libc::c_int) -> io::Result<Self> {
        // All processes lock in the same order, so no two wait for each other.
        let offsets = BTreeSet::from_iter(containers.iter().map(|container| offset_of(container)));
        for offset in offsets {
            lock_byte(&file, offset, command)?;
        }

        Ok(Self { _file: file, containers })
    }
}

fn offset_of(container: &str) -> libc::off_t {
    let hash = digest(container.as_bytes());
    let number = libc::off_t::from_be_bytes(*hash.first_chunk().expect("a digest has 32 bytes"));
    number & (libc::off_t::MAX >> 1)
}

fn lock_byte(file: &File, offset: libc::off_t, command: libc::c_int) -> io::Result<()> {
    let range = libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: offset,
        l_len: 1,
        l_pid: 0,
    };

    // SAFETY: the descriptor is open, and the pointer leads to an initialized description of a
    // lock.
    while unsafe { libc::fcntl(file.as_raw_fd(), command, &raw const range) } != 0 {
        let error = io::Error::last_os_error();
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(())
}

//! Detects the exit of a container's process without the engine. A stopping dockerd closes its API
//! before it stops its containers.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use futures_util::future::BoxFuture;
use std::{
    fs, io,
    os::fd::{FromRawFd as _, OwnedFd, RawFd},
};
use tokio::io::{Interest, unix::AsyncFd};

/// Returns a future that ends with the process. Fails before Linux 5.3, and if the engine runs in
/// another PID namespace.
pub(super) fn watch_process(container: &str, pid: i64) -> io::Result<BoxFuture<'static, ()>> {
    // SAFETY: the call takes no pointer.
    let fd = nix::errno::Errno::result(unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) })?;
    // SAFETY: the descriptor is new and has no other owner.
    let pidfd = unsafe { OwnedFd::from_raw_fd(RawFd::try_from(fd).map_err(io::Error::other)?) };

    confirm_process(container, pid)?;

    // SAFETY: an `OwnedFd` keeps the same open descriptor for its whole lifetime.
    let pidfd = unsafe { AsyncFd::register_with_interest(pidfd, Interest::READABLE) }?;
    // The wait fails only when the runtime shuts down.
    Ok(Box::pin(async move { drop(pidfd.readable().await) }))
}

/// Call it after opening a part of the process, because another process may have its id by then.
pub(super) fn confirm_process(container: &str, pid: i64) -> io::Result<()> {
    if !fs::read_to_string(format!("/proc/{pid}/cgroup"))?.contains(container) {
        return Err(io::Error::other("the process does not belong to the container"));
    }
    Ok(())
}

//! Replaces the socket in a running container. Needs Linux 5.2, and nothing of the engine.
//!
//! A bind mount refers to an inode, and no process can listen on the inode of a closed socket
//! again. A mounted directory would avoid that, but would hide the `/var/run` of the image.
//!
//! Invariant: the target is resolved inside the container's mount namespace, so a link in the
//! container leads to no path of the host.

#![expect(
    clippy::disallowed_methods,
    reason = "the target resolves in the container's namespace, and the other files are the kernel's"
)]

use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
    sched::{CloneFlags, setns, unshare},
};
use std::{
    ffi::CString,
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd as _, FromRawFd as _, RawFd},
        unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_protocol::node_stream::TASK_SOCKET_TARGET;
use tokio::{sync::oneshot, time::timeout};

/// The container may have pointed `/var/run` at a file system that hangs.
const REMOUNT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn remount(socket: PathBuf, container_id: &str, pid: i64) -> io::Result<()> {
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    // The check follows the opening, because the kernel may have given the pid to another process.
    if !String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cgroup"))?).contains(container_id) {
        return Err(io::Error::other(format!("process {pid} does not belong to the container")));
    }

    let (result_tx, result_rx) = oneshot::channel();
    // The thread never leaves the namespace, so it must not belong to a pool. After the timeout the
    // result has no receiver.
    std::thread::Builder::new()
        .spawn(move || drop(result_tx.send(replace_mount(&socket, &namespace))))?;
    timeout(REMOUNT_TIMEOUT, result_rx).await?.map_err(io::Error::other)?
}

fn replace_mount(socket: &Path, namespace: &File) -> io::Result<()> {
    let mount = detached_bind_mount(socket)?;
    let new = mount.metadata()?;

    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;

    let old = fs::symlink_metadata(TASK_SOCKET_TARGET)?;
    if old.dev() == new.dev() && old.ino() == new.ino() {
        return Ok(());
    }
    // The process of a sandboxed runtime may see the files of the host, whose socket must stay.
    if old.dev() != new.dev() || old.nlink() > 0 {
        return Err(io::Error::other(format!(
            "{TASK_SOCKET_TARGET} is not the socket of a previous agent process"
        )));
    }

    // The kernel mounts nothing on top of a deleted file.
    umount2(TASK_SOCKET_TARGET, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
    let target = CString::new(TASK_SOCKET_TARGET)?;
    // SAFETY: the descriptor is open, and both strings outlive the call.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            target.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH,
        )
    })?;
    Ok(())
}

fn detached_bind_mount(source: &Path) -> io::Result<File> {
    let source = CString::new(source.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;

    // SAFETY: the string outlives the call.
    let descriptor = Errno::result(unsafe {
        libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, source.as_ptr(), flags)
    })?;

    let descriptor = RawFd::try_from(descriptor).map_err(io::Error::other)?;
    // SAFETY: the kernel has just opened the descriptor, and nothing else owns it.
    Ok(unsafe { File::from_raw_fd(descriptor) })
}

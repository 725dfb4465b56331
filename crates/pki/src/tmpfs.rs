//! Mounts tmpfs directories for secrets that must not reach a disk.

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// Creates `dir` and mounts a tmpfs on it, with `noswap` where the kernel supports it. Returns
/// `false` if one was already mounted. Requires root.
pub fn ensure_mounted(dir: &Path) -> io::Result<bool> {
    fs::create_dir_all(dir)?;
    if is_mounted(dir)? {
        return Ok(false);
    }

    // No `MS_NOEXEC`: configs often contain scripts.
    let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    let mounted = |options: &str| mount(Some("tmpfs"), dir, Some("tmpfs"), flags, Some(options));
    match mounted("mode=0700,noswap") {
        // `noswap` is unavailable before Linux 6.4 and in user namespaces.
        Err(Errno::EINVAL) => mounted("mode=0700")?,
        mounted => mounted?,
    }
    Ok(true)
}

/// Unmounts the tmpfs and removes `dir`, if they exist.
pub fn unmount_and_remove(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }

    if is_mounted(dir)? {
        umount2(dir, MntFlags::MNT_DETACH)?;
    }

    // The mount point contains files if it was restored from a backup.
    fs::remove_dir_all(dir)
}

/// Returns whether `dir` is the mount point of a tmpfs.
pub fn is_mounted(dir: &Path) -> io::Result<bool> {
    let parent = dir.parent().unwrap_or(dir);
    let is_mount_point = fs::metadata(dir)?.dev() != fs::metadata(parent)?.dev();
    Ok(is_mount_point && statfs(dir)?.filesystem_type() == TMPFS_MAGIC)
}

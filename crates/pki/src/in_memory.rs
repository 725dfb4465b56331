//! Mounts tmpfs directories for secrets that must not reach a disk.

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// Creates `dir` and mounts a tmpfs on it, with `noswap` where the kernel supports it. Returns `false` if one was already mounted. Requires
/// root.
pub fn cover(folder: &Path) -> io::Result<bool> {
    fs::create_dir_all(folder)?;
    if is_covered(folder)? {
        return Ok(false);
    }
    // No `MS_NOEXEC`: configs often contain scripts.
    let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    let mounted = |options: &str| mount(Some("swarm-files"), folder, Some("tmpfs"), flags, Some(options));
    match mounted("mode=0700,noswap") {
        // `noswap` is unavailable before Linux 6.4 and in user namespaces.
        Err(Errno::EINVAL) => mounted("mode=0700")?,
        mounted => mounted?,
    }
    Ok(true)
}

/// Unmounts the tmpfs and removes `dir`, if they exist.
pub fn uncover(folder: &Path) -> io::Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    if is_covered(folder)? {
        umount2(folder, MntFlags::MNT_DETACH)?;
    }
    // The mount point contains files if it was restored from a backup.
    fs::remove_dir_all(folder)
}

/// Returns whether `dir` is the mount point of a tmpfs.
pub fn is_covered(folder: &Path) -> io::Result<bool> {
    let above = folder.parent().unwrap_or(folder);
    Ok(fs::metadata(folder)?.dev() != fs::metadata(above)?.dev() && statfs(folder)?.filesystem_type() == TMPFS_MAGIC)
}

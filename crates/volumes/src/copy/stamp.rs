//! Decides whether the metadata of a file reveals every later change of its contents.
//!
//! The change time alone does not. A write sets it before the data arrives, a store to a mapped
//! page that is already dirty does not set it, and two writes within one tick get the same time.

use crate::tree::digest;
use std::{
    fs::{File, Metadata},
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use swarm_files::beneath::read_input_text;
use swarm_protocol::volumes::FileVersion;

/// The coarsest of the file systems below stores whole seconds.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(2);
/// ext4, XFS and Btrfs set the change time at the first store to a new mapping. tmpfs, for example,
/// may not.
const RELIABLE_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// The `libc` crate lacks it.
const F_SETSIG: libc::c_int = 10;

/// Both nodes add it to a stamp, because a power cut may keep the metadata of a file and lose its
/// data.
pub(crate) fn boot_id() -> io::Result<String> {
    read_input_text("/proc/sys/kernel/random/boot_id")
}

pub(super) fn version_of(metadata: &Metadata, boot_id: &str) -> FileVersion {
    let times = [metadata.ctime(), metadata.ctime_nsec(), metadata.mtime(), metadata.mtime_nsec()];
    let stamp = digest(format!("{boot_id} {} {times:?}", metadata.len()).as_bytes());

    FileVersion {
        device: metadata.dev(),
        inode: metadata.ino(),
        bytes: metadata.len(),
        stamp,
        digest: None,
    }
}

/// The caller reads the contents afterwards.
pub(crate) fn is_reliable(
    file: &File,
    metadata: &Metadata,
    pass_started_at: SystemTime,
) -> io::Result<bool> {
    if !is_settled(metadata, pass_started_at) {
        return Ok(false);
    }

    let file_system = nix::sys::statfs::fstatfs(file)?.filesystem_type().0 as u32;
    Ok(RELIABLE_FILE_SYSTEMS.contains(&file_system) && has_no_writer(file)?)
}

/// Whether a write after `now` gets another change time than the file has.
pub(crate) fn is_settled(metadata: &Metadata, now: SystemTime) -> bool {
    let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    metadata.ctime() <= since_epoch.as_secs().cast_signed() - SETTLE_TIME.as_secs().cast_signed()
}

/// The kernel grants a read lease only if no descriptor and no mapping can write to the file.
fn has_no_writer(file: &File) -> io::Result<bool> {
    // SAFETY: the descriptor is open, and these commands take an integer.
    let control =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;

    // A writer that opens the file during the lease causes a signal. SIGIO would end the agent, and
    // SIGURG is ignored.
    if !control(F_SETSIG, libc::SIGURG) || !control(libc::F_SETLEASE, libc::F_RDLCK) {
        return Ok(false);
    }

    if control(libc::F_SETLEASE, libc::F_UNLCK) {
        Ok(true)
    } else {
        Err(io::Error::last_os_error())
    }
}

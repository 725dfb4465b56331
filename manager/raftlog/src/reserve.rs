//! Keeps disk space for the log that no other program can take.
//!
//! A program that fills a disk takes freed space within milliseconds. So the reserve consists of
//! blocks that are allocated beyond the end of sled's own file. A second file, the *ballast*, holds
//! the space for the new files that sled writes when it opens.
//!
//! Only ext4 and XFS have a reserve. A copy-on-write file system needs new blocks also for the
//! journal.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};

use crate::files::LOG_DIR;
use crate::sled_backend::{FREE_BYTES_TO_OPEN, SEGMENT_BYTES};

/// Holds some thousand removals.
const RESERVE_BYTES_MAX: u64 = 32 << 20;
/// A small disk gives up its size divided by this number.
const RESERVE_DIVISOR: u64 = 32;
/// sled rewrites each value about three times.
const WRITE_AMPLIFICATION: u64 = 4;
/// Suffices for several starts.
const BALLAST_BYTES: u64 = 2 * FREE_BYTES_TO_OPEN as u64;

/// The reserve of the log in one directory. All methods block.
#[derive(Debug)]
pub struct LogReserve {
    database: PathBuf,
    ballast: PathBuf,
}

impl LogReserve {
    /// `dir` is the argument of [`RaftLog::open`](crate::RaftLog::open).
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { database: dir.join(LOG_DIR).join("db"), ballast: dir.join("ballast") }
    }

    /// Allocates what the open log has used or released. The part that fits stays allocated after
    /// an error.
    pub fn refill(&self) -> io::Result<()> {
        if !self.is_supported() {
            return Ok(());
        }

        let disk = nix::sys::statvfs::statvfs(&self.database)?;
        let bytes = RESERVE_BYTES_MAX.min(disk.blocks() * disk.fragment_size() / RESERVE_DIVISOR);

        let database = File::options().write(true).open(&self.database)?;
        let reserve_end =
            (database.metadata()?.len() + bytes).next_multiple_of(SEGMENT_BYTES as u64);
        allocate(&database, reserve_end)?;

        self.allocate_ballast(BALLAST_BYTES)
    }

    /// Whether the log can store entries of this size although the disk is full.
    #[must_use]
    pub fn has_space_for(&self, bytes: u64) -> bool {
        // sled may skip the rest of a segment.
        let needed = bytes.saturating_mul(WRITE_AMPLIFICATION).saturating_add(SEGMENT_BYTES as u64);
        self.is_supported()
            && fs::metadata(&self.database)
                .is_ok_and(|file| allocated_bytes(&file).saturating_sub(file.len()) > needed)
    }

    /// Frees the ballast. Fails if the disk then still lacks the space to open the log.
    pub fn release_ballast(&self) -> io::Result<()> {
        self.allocate_ballast(FREE_BYTES_TO_OPEN as u64 * 5 / 4)?;
        fs::remove_file(&self.ballast)
    }

    fn allocate_ballast(&self, bytes: u64) -> io::Result<()> {
        let ballast = File::options().create(true).append(true).mode(0o600).open(&self.ballast)?;
        allocate(&ballast, bytes)
    }

    fn is_supported(&self) -> bool {
        statfs(&self.database)
            .is_ok_and(|disk| [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&disk.filesystem_type()))
    }
}

/// Changes neither the length nor the content of the file.
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    // The call would write the file's times to the disk of an idle manager.
    if allocated_bytes(&file.metadata()?) >= bytes {
        return Ok(());
    }

    let length = bytes.try_into().map_err(io::Error::other)?;
    Ok(fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length)?)
}

fn allocated_bytes(file: &fs::Metadata) -> u64 {
    file.blocks() * 512
}

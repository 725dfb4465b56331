//! Describes an entry of a directory without opening it.

use nix::{
    libc,
    sys::stat::{FileStat, SFlag, mode_t},
};
use std::{fs::Metadata, os::unix::fs::MetadataExt as _};

/// Identifies a file under any name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    pub device: u64,
    pub inode: u64,
}

impl FileId {
    #[must_use]
    pub fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileType {
    RegularFile,
    Directory,
    Symlink,
    Fifo,
    Socket,
    CharacterDevice,
    BlockDevice,
    Unknown,
}

impl FileType {
    const FLAGS: [(Self, SFlag); 7] = [
        (Self::RegularFile, SFlag::S_IFREG),
        (Self::Directory, SFlag::S_IFDIR),
        (Self::Symlink, SFlag::S_IFLNK),
        (Self::Fifo, SFlag::S_IFIFO),
        (Self::Socket, SFlag::S_IFSOCK),
        (Self::CharacterDevice, SFlag::S_IFCHR),
        (Self::BlockDevice, SFlag::S_IFBLK),
    ];

    #[must_use]
    #[allow(clippy::unnecessary_cast, reason = "a mode has 16 bits on macOS")]
    pub fn from_raw_mode(mode: u32) -> Self {
        let flag = SFlag::from_bits_truncate(mode as mode_t) & SFlag::S_IFMT;
        Self::FLAGS
            .iter()
            .find(|(_, other)| *other == flag)
            .map_or(Self::Unknown, |(kind, _)| *kind)
    }

    /// The kernel refuses the flag of `Unknown`.
    #[cfg(target_os = "linux")]
    pub(super) fn to_flag(self) -> SFlag {
        Self::FLAGS.iter().find(|(kind, _)| *kind == self).map_or(SFlag::S_IFMT, |(_, flag)| *flag)
    }
}

/// What `lstat` reports. A symbolic link describes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryStatus {
    pub id: FileId,
    pub kind: FileType,
    /// The permissions, with the set-id bits and the sticky bit.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// The number of hard links.
    pub links: u64,
    pub bytes: u64,
    /// The space on the disk, in units of 512 bytes.
    pub sectors: u64,
    /// Seconds since 1970.
    pub modified_seconds: i64,
    /// Seconds and nanoseconds since 1970.
    pub changed: (i64, i64),
    /// The major and the minor number of a device.
    pub device_numbers: (u32, u32),
}

impl EntryStatus {
    #[allow(clippy::unnecessary_cast, reason = "the types of the fields differ between platforms")]
    pub(super) fn of(stat: &FileStat) -> Self {
        Self {
            id: FileId { device: stat.st_dev as u64, inode: stat.st_ino as u64 },
            kind: FileType::from_raw_mode(stat.st_mode as u32),
            mode: stat.st_mode as u32 & 0o7777,
            uid: stat.st_uid,
            gid: stat.st_gid,
            links: stat.st_nlink as u64,
            bytes: stat.st_size as u64,
            sectors: stat.st_blocks as u64,
            modified_seconds: stat.st_mtime as i64,
            changed: (stat.st_ctime as i64, stat.st_ctime_nsec as i64),
            device_numbers: (libc::major(stat.st_rdev) as u32, libc::minor(stat.st_rdev) as u32),
        }
    }

    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.kind == FileType::Directory
    }

    /// Whether it is a regular file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.kind == FileType::RegularFile
    }

    #[must_use]
    pub fn is_symlink(&self) -> bool {
        self.kind == FileType::Symlink
    }
}

//! Pins a file of any type with an `O_PATH` descriptor, and holds the other operations that only
//! Linux has.
//!
//! Each access to a pinned file goes through `/proc/self/fd`, so it reaches the inspected inode
//! even if a container has replaced the name. The calls for attributes take no `O_PATH` descriptor.

use super::{
    directory::{Directory, check_name, leaves_directory, not_a_regular_file},
    resolve::{LinkPolicy, resolve_entry},
    status::FileType,
};
use nix::{
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, RenameFlags, open, openat, readlinkat, renameat2},
    sys::{
        stat::{Mode, UtimensatFlags, mknodat, utimensat},
        time::TimeSpec,
    },
};
use std::{
    ffi::{OsStr, OsString},
    fs::{self, File, Metadata, Permissions},
    io::{self, ErrorKind},
    os::{
        fd::{AsFd, AsRawFd as _, BorrowedFd},
        unix::{
            ffi::{OsStrExt as _, OsStringExt as _},
            fs::{PermissionsExt as _, chown},
        },
    },
    path::{Path, PathBuf},
};

/// A file of any type, which stays the same when another party replaces its name. A symbolic link
/// stands for itself.
#[derive(Debug)]
pub struct Inode {
    handle: File,
    /// As of the lookup.
    pub metadata: Metadata,
}

impl Inode {
    /// The policy also applies to the last name.
    pub fn resolve(path: &Path, policy: LinkPolicy) -> io::Result<Self> {
        if policy.allows_all_links(path) {
            return Self::of_file(
                open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.into(),
            );
        }

        match resolve_entry(path, policy)? {
            (directory, None) => Self::of_file(directory.handle),
            (parent, Some(name)) => parent.pin(name),
        }
    }

    pub fn of_file(handle: File) -> io::Result<Self> {
        Ok(Self { metadata: handle.metadata()?, handle })
    }

    pub fn of_directory(directory: &Directory) -> io::Result<Self> {
        Self::of_file(directory.handle.try_clone()?)
    }

    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { handle: self.handle.try_clone()?, metadata: self.metadata.clone() })
    }

    /// Fails for any other kind of file.
    pub fn into_directory(self) -> io::Result<Directory> {
        if self.metadata.is_dir() {
            Ok(Directory { handle: self.handle })
        } else {
            Err(leaves_directory())
        }
    }

    /// Opens a regular file for reading, and keeps its access time. Any other kind of file is an
    /// error.
    pub fn open(&self) -> io::Result<File> {
        self.reopen(OFlag::O_RDONLY | OFlag::O_NOATIME)
    }

    pub(super) fn reopen(&self, flags: OFlag) -> io::Result<File> {
        if !self.metadata.is_file() {
            return Err(not_a_regular_file());
        }
        Ok(open(&self.path(), flags | OFlag::O_CLOEXEC, Mode::empty())?.into())
    }

    pub fn link_target(&self) -> io::Result<Vec<u8>> {
        Ok(readlinkat(&self.handle, "")?.into_vec())
    }

    /// `None` keeps a value. The change clears the capabilities and the set-id bits.
    pub fn set_owner(&self, uid: Option<u32>, gid: Option<u32>) -> io::Result<()> {
        chown(self.path(), uid, gid)
    }

    /// Does nothing for a symbolic link, which has no mode.
    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        if self.metadata.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(self.path(), Permissions::from_mode(mode))
    }

    /// Takes the times of the last access and of the last modification, as seconds and nanoseconds
    /// since 1970.
    pub fn set_times(&self, times: [(i64, i64); 2]) -> io::Result<()> {
        let [accessed, modified] = times.map(|(seconds, nanos)| TimeSpec::new(seconds, nanos));
        let follow = UtimensatFlags::FollowSymlink;
        Ok(utimensat(AT_FDCWD, &self.path(), &accessed, &modified, follow)?)
    }

    /// Returns no names on a file system without extended attributes.
    pub fn xattr_names(&self) -> io::Result<Vec<Vec<u8>>> {
        match xattr::list_deref(self.path()) {
            Ok(names) => Ok(names.map(OsString::into_vec).collect()),
            Err(error) if error.raw_os_error() == Some(Errno::ENOTSUP as i32) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Returns `None` if the file lacks the attribute.
    pub fn read_xattr(&self, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
        xattr::get_deref(self.path(), OsStr::from_bytes(name))
    }

    pub fn set_xattr(&self, name: &[u8], value: &[u8]) -> io::Result<()> {
        xattr::set_deref(self.path(), OsStr::from_bytes(name), value)
    }

    pub fn remove_xattr(&self, name: &[u8]) -> io::Result<()> {
        xattr::remove_deref(self.path(), OsStr::from_bytes(name))
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }
}

impl AsFd for Inode {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

impl Directory {
    /// Pins an entry of any type.
    pub fn pin(&self, name: impl AsRef<OsStr>) -> io::Result<Inode> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Inode::of_file(openat(self, check_name(name.as_ref())?, flags, Mode::empty())?.into())
    }

    /// Pins an entry at any depth, as [`Self::descendant`] finds a directory.
    pub fn pin_descendant(&self, path: &Path) -> io::Result<Inode> {
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) => self.descendant(parent)?.pin(name),
            _ => Inode::of_file(self.descendant(path)?.handle),
        }
    }

    /// Opens a regular file for reading and writing, and creates a missing one. This directory must
    /// be private, because the file may be a hard link.
    pub fn ensure_file(&self, name: impl AsRef<OsStr>) -> io::Result<File> {
        match self.create_file(&name, 0o600) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                self.pin(name)?.reopen(OFlag::O_RDWR)
            }
            created => created,
        }
    }

    /// Creates a private file on this file system that never gets a name.
    pub fn create_unnamed_file(&self) -> io::Result<File> {
        let flags = OFlag::O_TMPFILE | OFlag::O_EXCL | OFlag::O_RDWR | OFlag::O_CLOEXEC;
        Ok(openat(self, ".", flags, Mode::S_IRUSR | Mode::S_IWUSR)?.into())
    }

    /// Creates a pipe, a socket or a device without any permission.
    pub fn create_special_file(
        &self,
        name: impl AsRef<OsStr>,
        kind: FileType,
        device: u64,
    ) -> io::Result<()> {
        Ok(mknodat(self, check_name(name.as_ref())?, kind.to_flag(), Mode::empty(), device)?)
    }

    /// Exchanges two entries in one step.
    pub fn exchange(
        &self,
        name: impl AsRef<OsStr>,
        other: &Self,
        other_name: impl AsRef<OsStr>,
    ) -> io::Result<()> {
        let name = check_name(name.as_ref())?;
        let other_name = check_name(other_name.as_ref())?;
        Ok(renameat2(self, name, other, other_name, RenameFlags::RENAME_EXCHANGE)?)
    }
}

/// Returns a path under which this process and others of its user reach the open file or directory
/// itself, while it stays open.
pub fn descriptor_path(file: &impl AsFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_fd().as_raw_fd()).into()
}

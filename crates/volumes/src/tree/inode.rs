//! Pins a file of any type with an `O_PATH` descriptor.
//!
//! A lookup takes one name and follows no link. Every other access goes through `/proc/self/fd`, so it reaches the inspected inode even
//! if a container has replaced the name. `openat2` would need Linux 5.6, and covers neither extended attributes nor devices.

use rustix::{
    fs::{Mode, OFlags, SeekFrom},
    io::Errno,
};
use std::{
    ffi::OsStr,
    fs::{File, Metadata},
    io,
    ops::Range,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{ffi::OsStrExt as _, fs::FileExt as _},
    },
    path::{Path, PathBuf},
};

pub(crate) struct Inode {
    handle: File,
    /// As of the lookup.
    pub(crate) metadata: Metadata,
}

impl Inode {
    /// Follows links, so the path must be the engine's.
    pub(crate) fn root(path: &Path) -> io::Result<Self> {
        let handle = rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        Self::new(handle.map_err(|error| io::Error::new(error.kind(), format!("the agent cannot open {}: {error}", path.display())))?)
    }

    fn new(handle: OwnedFd) -> io::Result<Self> {
        let handle = File::from(handle);
        Ok(Self { metadata: handle.metadata()?, handle })
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { handle: self.handle.try_clone()?, metadata: self.metadata.clone() })
    }

    pub(crate) fn child(&self, name: &[u8]) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Self::new(rustix::fs::openat(&self.handle, self.check_child(name)?, flags, Mode::empty())?)
    }

    /// Returns `None` unless `path` leads to a readable regular file below this directory.
    pub(crate) fn open_descendant(&self, path: &[u8]) -> Option<File> {
        let inode = path.split(|byte| *byte == b'/').try_fold(self.try_clone().ok()?, |parent, name| parent.child(name)).ok()?;
        inode.metadata.is_file().then(|| inode.open().ok())?
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }

    /// Only for calls that do not follow the last component.
    pub(super) fn child_path(&self, name: &[u8]) -> io::Result<PathBuf> {
        Ok(self.path().join(self.check_child(name)?))
    }

    fn check_child<'a>(&self, name: &'a [u8]) -> io::Result<&'a OsStr> {
        if !self.metadata.is_dir() || name == b".." || name.contains(&b'/') {
            return Err(io::Error::other("the path leads through a link, a file or \"..\""));
        }
        Ok(OsStr::from_bytes(name))
    }

    pub(super) fn link_target(&self) -> io::Result<Vec<u8>> {
        Ok(rustix::fs::readlinkat(&self.handle, "", Vec::new())?.into_bytes())
    }

    /// Opens a regular file for reading.
    pub(crate) fn open(&self) -> io::Result<File> {
        assert!(self.metadata.is_file(), "opening a device or a pipe has effects");
        Ok(rustix::fs::open(self.path(), OFlags::RDONLY | OFlags::NOATIME | OFlags::CLOEXEC, Mode::empty())?.into())
    }
}

/// Returns zeros beyond the end of a file that has shrunk.
pub(crate) fn read_padded(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut data = vec![0; (range.end - range.start) as usize];
    match file.read_exact_at(&mut data, range.start) {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(data),
    }
}

/// Returns the first part of `rest` that is no hole, or an empty range at its end.
pub(crate) fn next_extent(file: &File, rest: Range<u64>) -> io::Result<Range<u64>> {
    let seek = |position| match rustix::fs::seek(file, position) {
        Err(Errno::NXIO) => Ok(rest.end),
        found => found,
    };
    let start = seek(SeekFrom::Data(rest.start))?.min(rest.end);
    Ok(start..seek(SeekFrom::Hole(start))?.max(start + 1).min(rest.end))
}

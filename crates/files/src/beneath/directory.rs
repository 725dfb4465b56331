//! An open directory, and the operations on its entries.

use super::{
    DEPTH_MAX,
    status::{EntryStatus, FileId},
};
use crate::ignore_not_found;
use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{AtFlags, OFlag, openat, readlinkat, renameat},
    sys::stat::{Mode, fstatat, mkdirat, mode_t},
    unistd::{UnlinkatFlags, geteuid, linkat, symlinkat, unlinkat},
};
use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata, Permissions},
    io::{self, ErrorKind, Read as _, Write as _},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{
            ffi::OsStrExt as _,
            fs::{MetadataExt as _, PermissionsExt as _},
        },
    },
    path::{Component, Path, PathBuf},
};

/// `O_PATH` needs no permission to list the directory.
#[cfg(target_os = "linux")]
pub(super) const DIRECTORY_FLAGS: OFlag =
    OFlag::O_PATH.union(OFlag::O_DIRECTORY).union(OFlag::O_CLOEXEC);
#[cfg(not(target_os = "linux"))]
pub(super) const DIRECTORY_FLAGS: OFlag =
    OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_CLOEXEC);

/// A directory that stays the same when another party renames or replaces its path.
///
/// Each `name` is one entry of it. A name with a slash, and `..`, are errors. No method follows a
/// symbolic link.
#[derive(Debug)]
pub struct Directory {
    pub(super) handle: File,
}

impl Directory {
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { handle: self.handle.try_clone()? })
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        self.handle.metadata()
    }

    pub fn id(&self) -> io::Result<FileId> {
        Ok(FileId::of(&self.metadata()?))
    }

    /// Whether it belongs to the user of this process, and no other user can enter it.
    pub fn is_private(&self) -> io::Result<bool> {
        let metadata = self.metadata()?;
        Ok(metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o077 == 0)
    }

    /// Opens the directory itself for reading, as `fsync`, `syncfs` and `fchmod` need it.
    pub fn open_handle(&self) -> io::Result<File> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(openat(self, ".", flags, Mode::empty())?.into())
    }

    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        self.open_handle()?.set_permissions(Permissions::from_mode(mode))
    }

    /// Makes the creations, renames and removals in it durable.
    pub fn sync(&self) -> io::Result<()> {
        self.open_handle()?.sync_all()
    }

    /// Lists the entries in any order, without `.` and `..`.
    pub fn names(&self) -> io::Result<impl Iterator<Item = io::Result<OsString>> + use<>> {
        let entries = Dir::from_fd(self.open_handle()?.into())?.into_iter();
        Ok(entries.filter_map(|entry| match entry {
            Ok(entry) if matches!(entry.file_name().to_bytes(), b"." | b"..") => None,
            Ok(entry) => Some(Ok(OsStr::from_bytes(entry.file_name().to_bytes()).to_owned())),
            Err(error) => Some(Err(error.into())),
        }))
    }

    pub fn sorted_names(&self) -> io::Result<Vec<OsString>> {
        let mut names = self.names()?.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.names()?.next().transpose()?.is_none())
    }

    /// Returns `None` if the entry does not exist.
    pub fn find(&self, name: impl AsRef<OsStr>) -> io::Result<Option<EntryStatus>> {
        ignore_not_found(self.status(name))
    }

    pub fn status(&self, name: impl AsRef<OsStr>) -> io::Result<EntryStatus> {
        let stat = fstatat(self, check_name(name.as_ref())?, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        Ok(EntryStatus::of(&stat))
    }

    /// Whether the entry exists and is the file `id`.
    pub fn has_entry(&self, name: impl AsRef<OsStr>, id: FileId) -> io::Result<bool> {
        Ok(self.find(name)?.is_some_and(|status| status.id == id))
    }

    /// Opens a subdirectory. Any other kind of entry is an error of the kind `NotADirectory`.
    pub fn child(&self, name: impl AsRef<OsStr>) -> io::Result<Self> {
        let name = check_name(name.as_ref())?;
        match openat(self, name, DIRECTORY_FLAGS | OFlag::O_NOFOLLOW, Mode::empty()) {
            Ok(handle) => Ok(Self { handle: handle.into() }),
            Err(Errno::ENOTDIR | Errno::ELOOP) => Err(leaves_directory()),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens a directory at any depth below this one. A leading slash stands for this directory.
    pub fn descendant(&self, path: &Path) -> io::Result<Self> {
        let names = split_names(path)?;

        // The loop below gives the reason of a failure, and serves the kernels without this call.
        #[cfg(target_os = "linux")]
        if names.len() > 1 {
            use nix::fcntl::{OpenHow, ResolveFlag, openat2};
            let limits = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS;
            let how = OpenHow::new().flags(DIRECTORY_FLAGS).resolve(limits);
            if let Ok(handle) = openat2(self, &PathBuf::from_iter(&names), how) {
                return Ok(Self { handle: handle.into() });
            }
        }

        names.iter().try_fold(self.try_clone()?, |parent, name| parent.child(name))
    }

    /// Creates a subdirectory with `mode` less the umask. Fails if the name exists.
    pub fn create_child(&self, name: impl AsRef<OsStr>, mode: u32) -> io::Result<Self> {
        mkdirat(self, check_name(name.as_ref())?, to_mode(mode))?;
        self.child(name)
    }

    /// Opens a subdirectory, and creates it if it is missing.
    pub fn ensure_child(&self, name: impl AsRef<OsStr>, mode: u32) -> io::Result<Self> {
        match self.create_child(&name, mode) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => self.child(name),
            created => created,
        }
    }

    /// Opens a directory as [`Self::descendant`] does, and creates the missing levels.
    pub fn ensure_descendant(&self, path: &Path, mode: u32) -> io::Result<Self> {
        if let Some(existing) = ignore_not_found(self.descendant(path))? {
            return Ok(existing);
        }

        split_names(path)?
            .iter()
            .try_fold(self.try_clone()?, |parent, name| parent.ensure_child(name, mode))
    }

    /// Opens a regular file for reading. Any other kind of entry is an error.
    #[cfg(target_os = "linux")]
    pub fn open_file(&self, name: impl AsRef<OsStr>) -> io::Result<File> {
        match self.pin(&name)?.reopen(OFlag::O_RDONLY) {
            // The pinned file exists, so `/proc/self` is missing. The CLI also runs in a chroot, or
            // after `nsenter --mount`.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.open_file_unpinned(name.as_ref())
            }
            opened => opened,
        }
    }

    /// Opens a regular file for reading. Any other kind of entry is an error.
    #[cfg(not(target_os = "linux"))]
    pub fn open_file(&self, name: impl AsRef<OsStr>) -> io::Result<File> {
        self.open_file_unpinned(name.as_ref())
    }

    fn open_file_unpinned(&self, name: &OsStr) -> io::Result<File> {
        // Without `O_PATH` only the open file shows its kind. `O_NONBLOCK` keeps a pipe from
        // blocking until then.
        let flags = OFlag::O_RDONLY
            | OFlag::O_NOFOLLOW
            | OFlag::O_NONBLOCK
            | OFlag::O_NOCTTY
            | OFlag::O_CLOEXEC;
        let file = File::from(openat(self, check_name(name)?, flags, Mode::empty())?);
        if file.metadata()?.is_file() { Ok(file) } else { Err(not_a_regular_file()) }
    }

    /// Reads a whole regular file. It must have at most `bytes_max`, or the error has the kind
    /// `FileTooLarge`.
    pub fn read_file(&self, name: impl AsRef<OsStr>, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.open_file(name)?.take(bytes_max.saturating_add(1)).read_to_end(&mut content)?;

        if content.len() as u64 > bytes_max {
            return Err(ErrorKind::FileTooLarge.into());
        }
        Ok(content)
    }

    /// Creates a file for reading and writing, with `mode` less the umask. Fails if the name
    /// exists, also as a dangling link.
    pub fn create_file(&self, name: impl AsRef<OsStr>, mode: u32) -> io::Result<File> {
        let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        Ok(openat(self, check_name(name.as_ref())?, flags, to_mode(mode))?.into())
    }

    /// Creates or replaces a private file atomically and durably. Calls for one name must not
    /// overlap. A state file uses [`crate::Record::save_in`] instead.
    pub fn replace_file(&self, name: impl AsRef<OsStr>, content: &[u8]) -> io::Result<()> {
        let name = check_name(name.as_ref())?;
        let temp_name = crate::temp_name(name.as_ref());
        ignore_not_found(self.remove_file(&temp_name))?;

        let mut file = self.create_file(&temp_name, 0o600)?;
        let replaced = file
            .write_all(content)
            .and_then(|()| file.sync_all())
            .and_then(|()| self.rename(&temp_name, self, name));
        if replaced.is_err() {
            // The file must not occupy a full disk. The next call removes it if this fails too.
            _ = self.remove_file(&temp_name);
        }

        replaced?;
        self.sync()
    }

    pub fn read_link(&self, name: impl AsRef<OsStr>) -> io::Result<PathBuf> {
        Ok(readlinkat(self, check_name(name.as_ref())?)?.into())
    }

    pub fn create_symlink(&self, name: impl AsRef<OsStr>, target: &Path) -> io::Result<()> {
        Ok(symlinkat(target, self, check_name(name.as_ref())?)?)
    }

    /// Gives the entry a further name. For a symbolic link that is a name of the link.
    pub fn hard_link(
        &self,
        name: impl AsRef<OsStr>,
        to: &Self,
        new_name: impl AsRef<OsStr>,
    ) -> io::Result<()> {
        let name = check_name(name.as_ref())?;
        let new_name = check_name(new_name.as_ref())?;
        Ok(linkat(self, name, to, new_name, AtFlags::empty())?)
    }

    /// Replaces a file, a link or an empty directory at the new name, as `rename` does.
    pub fn rename(
        &self,
        name: impl AsRef<OsStr>,
        to: &Self,
        new_name: impl AsRef<OsStr>,
    ) -> io::Result<()> {
        let name = check_name(name.as_ref())?;
        let new_name = check_name(new_name.as_ref())?;
        Ok(renameat(self, name, to, new_name)?)
    }

    /// Removes an entry that is no directory.
    pub fn remove_file(&self, name: impl AsRef<OsStr>) -> io::Result<()> {
        Ok(unlinkat(self, check_name(name.as_ref())?, UnlinkatFlags::NoRemoveDir)?)
    }

    /// Removes a subdirectory that has no entries.
    pub fn remove_empty_child(&self, name: impl AsRef<OsStr>) -> io::Result<()> {
        Ok(unlinkat(self, check_name(name.as_ref())?, UnlinkatFlags::RemoveDir)?)
    }
}

impl AsFd for Directory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

pub(super) fn check_name(name: &OsStr) -> io::Result<&OsStr> {
    if name == ".." || name.as_bytes().contains(&b'/') { Err(leaves_directory()) } else { Ok(name) }
}

fn split_names(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err(leaves_directory()),
        }
    }

    if names.len() > DEPTH_MAX { Err(too_many_levels()) } else { Ok(names) }
}

#[allow(clippy::unnecessary_cast, reason = "a mode has 16 bits on macOS")]
fn to_mode(mode: u32) -> Mode {
    Mode::from_bits_truncate(mode as mode_t)
}

pub(super) fn leaves_directory() -> io::Error {
    io::Error::new(ErrorKind::NotADirectory, "the path leads through a link, a file or \"..\"")
}

pub(super) fn too_many_levels() -> io::Error {
    io::Error::other(format!("the path has more than {DEPTH_MAX} levels"))
}

pub(super) fn not_a_regular_file() -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, "not a regular file")
}

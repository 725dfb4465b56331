//! Writes a file into a directory that other users may write, and gives it its name only when it is
//! complete.

use super::{
    directory::{Directory, not_a_regular_file},
    resolve::LinkPolicy,
    status::FileId,
};
use std::{
    ffi::{OsStr, OsString},
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, ErrorKind},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

/// A file that the operator names as the output of a command. It has the mode 0600. An earlier file
/// stays until [`Self::finish`].
#[derive(Debug)]
pub struct OutputFile {
    partial: PartialFile,
    name: OsString,
}

impl OutputFile {
    /// Resolves the directory with [`LinkPolicy::Protected`].
    ///
    /// # Errors
    /// The path must be missing or a regular file, because the rename would replace a device or a
    /// link such as `/dev/stdout`.
    pub fn create(path: &Path) -> io::Result<Self> {
        let (directory, name) = Directory::open_parent(path, LinkPolicy::Protected)?;

        let is_special = directory.find(name)?.is_some_and(|existing| !existing.is_file());
        if is_special || path.as_os_str().as_bytes().ends_with(b"/") {
            return Err(not_a_regular_file());
        }

        Ok(Self { partial: PartialFile::create(&directory, ".tmp", "")?, name: name.to_owned() })
    }

    #[must_use]
    pub fn file(&self) -> &File {
        self.partial.file()
    }

    /// See [`PartialFile::publish`].
    pub fn finish(self) -> io::Result<()> {
        self.partial.publish(&self.name)
    }
}

/// A new file with the mode 0600 and a random name. Dropping it removes the file.
#[derive(Debug)]
pub struct PartialFile {
    directory: Directory,
    name: String,
    file: File,
}

impl PartialFile {
    pub fn create(directory: &Directory, prefix: &str, suffix: &str) -> io::Result<Self> {
        let directory = directory.try_clone()?;
        let name = random_name(prefix, suffix);
        let file = directory.create_file(&name, 0o600)?;
        Ok(Self { directory, name, file })
    }

    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Whether no process has removed or replaced the file.
    pub fn has_its_name(&self) -> io::Result<bool> {
        self.is_named(self.name.as_ref())
    }

    /// Syncs the contents, and renames the file to `name` in its directory. It does not sync the
    /// directory.
    ///
    /// # Errors
    /// Fails if another process has exchanged the file.
    pub fn publish(self, name: &OsStr) -> io::Result<()> {
        let replaced = || {
            io::Error::new(ErrorKind::InvalidData, "another process replaced the unfinished file")
        };
        self.file.sync_all()?;

        // The first check keeps an earlier file of that name. The second covers an exchange between
        // the first and the rename.
        if !self.has_its_name()? {
            return Err(replaced());
        }
        self.directory.rename(&self.name, &self.directory, name)?;
        if self.is_named(name)? { Ok(()) } else { Err(replaced()) }
    }

    fn is_named(&self, name: &OsStr) -> io::Result<bool> {
        self.directory.has_entry(name, FileId::of(&self.file.metadata()?))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // A published file no longer has this name, and after a failure the caller reports the
        // first error.
        _ = self.directory.remove_file(&self.name);
    }
}

/// Returns a name with 64 bits that another user cannot predict.
#[must_use]
pub fn random_name(prefix: &str, suffix: &str) -> String {
    // The standard library takes the keys of this hash from the operating system.
    format!("{prefix}{:016x}{suffix}", RandomState::new().hash_one(()))
}

//! Writes local files to a tar archive.
//!
//! Root packs a project whose folder `data` a container writes. The container may exchange a file
//! for a link to `/etc/shadow` after the listing, so each file is opened below the descriptor of
//! its directory.

use std::ffi::OsStr;
use std::io::{self, Read as _, Write};
use std::path::Path;
use swarm_files::beneath::{DEPTH_MAX, Directory, EntryStatus, FileType};
use tar::{Builder, EntryType, Header};

/// An entry of a local directory.
pub(crate) struct LocalFile<'a> {
    pub(crate) parent: &'a Directory,
    pub(crate) name: &'a OsStr,
    pub(crate) status: EntryStatus,
}

impl LocalFile<'_> {
    /// Appends the file as `path`, and for a directory all that is below it.
    pub(super) fn append_tree(
        &self,
        archive: &mut Builder<impl Write>,
        path: &Path,
    ) -> io::Result<()> {
        self.append(archive, path)?;
        if !self.status.is_dir() {
            return Ok(());
        }

        let directory = self.open_directory(path)?;
        for name in directory.sorted_names()? {
            let child =
                LocalFile { parent: &directory, name: &name, status: directory.status(&name)? };
            child.append_tree(archive, &path.join(&name))?;
        }
        Ok(())
    }

    /// `path` is its name in the archive, which tells how deep it is.
    pub(crate) fn open_directory(&self, path: &Path) -> io::Result<Directory> {
        if path.components().count() > DEPTH_MAX {
            return Err(io::Error::other(format!("the folder has more than {DEPTH_MAX} levels")));
        }
        self.parent.child(self.name)
    }

    /// Appends one entry as `path`. Omits a socket, for which the format has no type.
    pub(crate) fn append(&self, archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
        let entry_type = match self.status.kind {
            FileType::RegularFile => return self.append_regular_file(archive, path),
            FileType::Symlink => return self.append_symlink(archive, path),
            FileType::Directory => EntryType::Directory,
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            FileType::Socket | FileType::Unknown => return Ok(()),
        };

        let mut header = new_header(entry_type, &self.status);
        if matches!(entry_type, EntryType::Char | EntryType::Block) {
            let (major, minor) = self.status.device_numbers;
            header.set_device_major(major)?;
            header.set_device_minor(minor)?;
        }
        archive.append_data(&mut header, path, io::empty())
    }

    fn append_regular_file(
        &self,
        archive: &mut Builder<impl Write>,
        path: &Path,
    ) -> io::Result<()> {
        let mut header = new_header(EntryType::Regular, &self.status);
        header.set_size(self.status.bytes);

        let mut content = self.parent.open_file(self.name)?.take(self.status.bytes);
        archive.append_data(&mut header, path, &mut content)?;

        if content.limit() > 0 {
            Err(io::Error::other("the file shrank during the upload"))
        } else {
            Ok(())
        }
    }

    fn append_symlink(&self, archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
        let mut header = new_header(EntryType::Symlink, &self.status);
        let target = self.parent.read_link(self.name)?;

        // `append_link` normalizes a target that fits into the header.
        match header.set_link_name_literal(target.as_os_str().as_encoded_bytes()) {
            Ok(()) => archive.append_data(&mut header, path, io::empty()),
            Err(_) => archive.append_link(&mut header, path, target),
        }
    }
}

/// Returns the header of an entry without contents.
pub(crate) fn new_header(entry_type: EntryType, status: &EntryStatus) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(entry_type);
    header.set_mode(status.mode);
    header.set_mtime(status.modified_seconds.try_into().unwrap_or(0));
    header.set_uid(status.uid.into());
    header.set_gid(status.gid.into());
    header.set_size(0);
    header
}

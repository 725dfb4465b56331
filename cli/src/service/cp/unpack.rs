//! Unpacks the archive of a download.
//!
//! Root copies `logs` to a folder of the user `ops`. The node may send a link `logs/up -> ..` and
//! then a file `logs/up/other`, and `ops` may exchange a new directory for a link. Each entry is
//! therefore created below the descriptor of the destination.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use swarm_files::beneath::{Directory, FileId, LinkPolicy, random_name};
use swarm_files::ignore_not_found;
use swarm_types::read_limit::ReadLimit;
use tar::{Entry, EntryType};

/// The copy belongs to the user of this process, so it gets no set-id bit.
const PERMISSION_BITS: u32 = 0o777;
/// A download keeps the paths of all directories until its end. This limit for their headers
/// suffices for two million.
const DIRECTORY_HEADERS_BYTES_MAX: u64 = 1 << 30;

/// `name` is the only top entry of the archive. `None` stands for the contents of a directory.
pub(super) fn unpack(archive: impl Read, name: Option<&Path>, destination: &str) -> io::Result<()> {
    let path = Path::new(destination);
    let Some(name) = name else {
        let directory = Directory::ensure(path, LinkPolicy::Protected, PERMISSION_BITS)?;
        return unpack_into(archive, None, &directory);
    };

    match Directory::open(path, LinkPolicy::Protected) {
        Ok(directory) => unpack_into(archive, Some(name), &directory),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            unpack_as(archive, name, destination)
        }
        Err(error) => Err(error),
    }
}

/// Gives the copy the name of the destination when it is complete.
fn unpack_as(archive: impl Read, name: &Path, destination: &str) -> io::Result<()> {
    let (parent, new_name) = Directory::open_parent(Path::new(destination), LinkPolicy::Protected)?;
    let staging_name = random_name(".tmp", "");
    let staging = parent.create_child(&staging_name, 0o700)?;

    // The owner of the parent may have renamed another directory to this name.
    if !staging.is_empty()? {
        return Err(replaced_directory(Path::new(&staging_name)));
    }

    let installed = unpack_into(archive, Some(name), &staging).and_then(|()| {
        if destination.ends_with('/') && !staging.status(name)?.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        staging.rename(name, &parent, new_name)
    });
    let removed = staging.remove_tree(name).and_then(|()| parent.remove_empty_child(&staging_name));
    installed.and(removed)
}

fn unpack_into(archive: impl Read, name: Option<&Path>, root: &Directory) -> io::Result<()> {
    let header_limit = ReadLimit::for_tar_headers();
    let mut archive = tar::Archive::new(header_limit.wrap(archive));
    let mut new_directories = Vec::new();
    let mut directory_bytes = 0;

    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let unexpected =
            || io::Error::other(format!("the archive has the unexpected entry {}", path.display()));

        let is_hard_link = entry.header().entry_type().is_hard_link();
        let links_outside = is_hard_link
            && entry.link_name()?.is_some_and(|original| !is_inside_copy(&original, name));
        if links_outside || !is_inside_copy(&path, name) {
            return Err(unexpected());
        }

        if entry.header().entry_type().is_dir() {
            directory_bytes += header_limit.used_bytes();
            if directory_bytes > DIRECTORY_HEADERS_BYTES_MAX {
                return Err(io::Error::other("the archive has too many directories"));
            }
        }

        header_limit.suspend();
        match unpack_entry(&mut entry, &path, root) {
            Ok(new_directory) => new_directories.extend(new_directory),
            Err(error) if error.kind() == ErrorKind::NotADirectory => return Err(unexpected()),
            Err(error) => return Err(io::Error::other(format!("{}: {error}", path.display()))),
        }
        header_limit.restart();
    }
    header_limit.suspend();

    // A directory gets its mode last, because the mode may forbid writing.
    for new_directory in new_directories.iter().rev() {
        new_directory.apply_mode(root)?;
    }

    // A broken connection between two entries must not pass for the end of the archive.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}

fn is_inside_copy(path: &Path, name: Option<&Path>) -> bool {
    let has_parent_dir = path.components().any(|part| part == Component::ParentDir);
    !has_parent_dir && name.is_none_or(|name| path.starts_with(name))
}

/// An entry replaces a file or a link with its name. An existing directory stays, and keeps its
/// mode.
fn unpack_entry(
    entry: &mut Entry<'_, impl Read>,
    path: &Path,
    root: &Directory,
) -> io::Result<Option<NewDirectory>> {
    // Only the entry of the destination itself has no name.
    let Some((parent_path, name)) = split_path(path) else { return Ok(None) };
    let parent = root.ensure_descendant(parent_path, PERMISSION_BITS)?;
    let entry_type = entry.header().entry_type();
    let mode = entry.header().mode()? & PERMISSION_BITS;

    if entry_type.is_dir() {
        if ignore_not_found(parent.child(name))?.is_some() {
            return Ok(None);
        }
        return NewDirectory::create(&parent, name, path, mode).map(Some);
    }

    ignore_not_found(parent.remove_file(name))?;
    let link = entry.link_name()?.unwrap_or_default().into_owned();
    match entry_type {
        EntryType::Symlink => parent.create_symlink(name, &link)?,
        EntryType::Link => {
            let (original_parent, original_name) =
                split_path(&link).ok_or(ErrorKind::NotADirectory)?;
            root.descendant(original_parent)?.hard_link(original_name, &parent, name)?;
        }
        // A pipe or a device of the task becomes an empty file.
        _ => {
            let mut file = parent.create_file(name, 0o600)?;
            if io::copy(entry, &mut file)? != entry.size() {
                return Err(ErrorKind::UnexpectedEof.into());
            }

            let since_epoch = Duration::from_secs(entry.header().mtime().unwrap_or(0));
            if let Some(modified_at) = UNIX_EPOCH.checked_add(since_epoch) {
                file.set_modified(modified_at)?;
            }
            file.set_permissions(Permissions::from_mode(mode))?;
        }
    }
    Ok(None)
}

fn split_path(path: &Path) -> Option<(&Path, &OsStr)> {
    Some((path.parent()?, path.file_name()?))
}

/// A directory that stays private until the copy is complete.
struct NewDirectory {
    path: PathBuf,
    id: FileId,
    mode: u32,
}

impl NewDirectory {
    fn create(parent: &Directory, name: &OsStr, path: &Path, mode: u32) -> io::Result<Self> {
        let directory = parent.create_child(name, 0o700)?;
        if !directory.is_empty()? {
            return Err(replaced_directory(path));
        }
        Ok(Self { path: path.to_owned(), id: directory.id()?, mode })
    }

    fn apply_mode(&self, root: &Directory) -> io::Result<()> {
        let directory = root.descendant(&self.path)?;
        if directory.id()? != self.id {
            return Err(replaced_directory(&self.path));
        }
        directory.set_mode(self.mode)
    }
}

fn replaced_directory(path: &Path) -> io::Error {
    io::Error::other(format!("another process replaced {} during the copy", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_is_limited_but_not_its_contents() {
        let directory = tempfile::tempdir().unwrap();
        let unpack_file = |name: &str| {
            let mut archive = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(2 << 20);
            header.set_mode(0o644);
            archive.append_data(&mut header, name, io::repeat(0).take(2 << 20)).unwrap();
            unpack(&archive.into_inner().unwrap()[..], None, directory.path().to_str().unwrap())
                .map_err(|error| error.to_string())
        };

        assert_eq!(unpack_file("a"), Ok(()));
        assert_eq!(
            unpack_file(&"a".repeat(1 << 20)).unwrap_err(),
            "a header of the archive exceeds 1048576 bytes"
        );
    }

    #[test]
    fn an_archive_cannot_write_beside_the_copy() {
        use tar::EntryType::{Link, Regular, Symlink};
        for entries in [
            &[("other", Regular)][..],
            &[("logs/up", Symlink), ("logs/up/other", Regular)],
            &[("logs/hard", Link)],
        ] {
            let mut archive = tar::Builder::new(Vec::new());
            for (path, kind) in entries {
                let mut header = tar::Header::new_gnu();
                header.set_size(0);
                header.set_mode(0o644);
                header.set_entry_type(*kind);
                header.set_link_name(if *kind == Link { "other" } else { ".." }).unwrap();
                archive.append_data(&mut header, path, io::empty()).unwrap();
            }
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("other"), "kept").unwrap();
            let error = unpack(
                &archive.into_inner().unwrap()[..],
                Some(Path::new("logs")),
                directory.path().to_str().unwrap(),
            )
            .unwrap_err();
            assert!(error.to_string().contains("unexpected entry"), "{error}");
            assert_eq!(std::fs::read_to_string(directory.path().join("other")).unwrap(), "kept");
        }
    }
}

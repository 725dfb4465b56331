//! The target of a pass.

use super::{SMALL_FILE_BYTES_MAX, WINDOW_BLOCKS, staged_file::StagedFile, stamp};
use crate::{
    channel::Channel,
    error::{Result, refused},
    tree::{TreeBuilder, digest, read_padded, require_space, short_hex},
};
use nix::fcntl::{FallocateFlags, fallocate};
use std::{
    collections::HashSet,
    ffi::OsStr,
    fs::File,
    io,
    os::unix::{ffi::OsStrExt as _, fs::FileExt as _},
    path::{Path, PathBuf},
};
use swarm_files::{beneath::Directory, ignore_not_found};
use swarm_protocol::volumes::{CopyMessage, Entry, FileVersion, Kind, StagedState, VolumeError};

const CONTENTS_NAME: &str = "contents";
const STAMPS_NAME: &str = "stamps";

/// Stores the files below the private directory `staging`. The final pass has a `tree`, and leaves
/// them only there. The caller syncs.
pub(crate) fn receive_files(
    channel: &mut dyn Channel,
    staging: &Directory,
    kept_copy: Option<Directory>,
    tree: Option<&TreeBuilder>,
) -> Result {
    let store = FileStore {
        contents: staging.ensure_child(CONTENTS_NAME, 0o700)?,
        stamps: staging.ensure_child(STAMPS_NAME, 0o700)?,
        boot_id: stamp::boot_id()?,
        kept_copy,
    };

    loop {
        match channel.receive_copy()? {
            CopyMessage::Batch(entries) => store.receive_batch(channel, &entries, tree)?,
            CopyMessage::End if tree.is_some() => return Ok(staging.remove_tree(CONTENTS_NAME)?),
            CopyMessage::End => return Ok(()),
            _ => return Err(VolumeError::unexpected_message()),
        }
    }
}

struct FileStore {
    contents: Directory,
    /// Has a symbolic link for each verified file, whose target is the stamp. A link is written
    /// atomically and takes no block.
    stamps: Directory,
    boot_id: String,
    /// The directory of the volume that this move replaces. The store only reads it.
    kept_copy: Option<Directory>,
}

impl FileStore {
    fn receive_batch(
        &self,
        channel: &mut dyn Channel,
        entries: &[(Entry, Option<FileVersion>)],
        tree: Option<&TreeBuilder>,
    ) -> Result {
        let files = entries.iter().filter_map(|(entry, version)| Some((entry, version.as_ref()?)));

        let mut names = HashSet::new();
        let states = files.clone().map(|(entry, version)| {
            if names.insert(name_of(version)) {
                self.prepare_file(&entry.path, version).map_err(|error| error.at(&entry.path))
            } else {
                // It is a further hard link to a file of this batch.
                Ok(StagedState::Current)
            }
        });
        let states = states.collect::<Result<Vec<_>>>()?;
        channel.send_copy(CopyMessage::States(states.clone()))?;

        let outdated = files.zip(states).filter(|(_, state)| *state != StagedState::Current);
        for ((entry, version), _) in outdated {
            self.receive_file(channel, &entry.path, version)
                .map_err(|error| error.at(&entry.path))?;
        }

        let Some(tree) = tree else { return Ok(()) };
        entries.iter().try_for_each(|(entry, version)| match (&entry.kind, version) {
            (Kind::File, Some(version)) => {
                tree.add_stored_file(entry, &self.contents, &name_of(version))
            }
            // A regular file must have a version.
            _ => tree.add(entry, |_| Err(VolumeError::unexpected_message())),
        })
    }

    /// Completes a small file at once if the kept copy has its contents.
    fn prepare_file(&self, path: &[u8], version: &FileVersion) -> Result<StagedState> {
        let state = self.state_of(version)?;
        if state != StagedState::Absent {
            return Ok(state);
        }

        let Some(kept_file) = self.open_kept_file(path) else { return Ok(state) };
        if version.digest.is_some() && version.bytes <= SMALL_FILE_BYTES_MAX {
            let mut staged = self.open_staged_file(version, Some(kept_file))?;
            staged.seed_range(0..version.bytes)?;

            let contents = read_padded(&staged.file, &(0..version.bytes))?;
            if version.digest == Some(digest(&contents)) {
                self.write_stamp(version)?;
                return Ok(StagedState::Current);
            }
        }

        Ok(StagedState::Unverified)
    }

    fn state_of(&self, version: &FileVersion) -> Result<StagedState> {
        let name = &name_of(version);
        let Some(staged) = self.contents.find(name)? else { return Ok(StagedState::Absent) };

        let has_stamp =
            ignore_not_found(self.stamps.read_link(name))? == Some(self.stamp_of(version));
        Ok(if has_stamp && staged.bytes == version.bytes {
            StagedState::Current
        } else {
            StagedState::Unverified
        })
    }

    fn stamp_of(&self, version: &FileVersion) -> PathBuf {
        short_hex(&[self.boot_id.as_bytes(), &version.stamp[..]].concat()).into()
    }

    fn write_stamp(&self, version: &FileVersion) -> Result {
        Ok(self.stamps.create_symlink(name_of(version), &self.stamp_of(version))?)
    }

    /// Returns `None` unless the kept copy has a readable regular file at `path`.
    fn open_kept_file(&self, path: &[u8]) -> Option<File> {
        let inode =
            self.kept_copy.as_ref()?.pin_descendant(Path::new(OsStr::from_bytes(path))).ok()?;
        inode.open().ok()
    }

    /// Removes the stamp first, so that the file is unverified after a crash.
    fn open_staged_file(
        &self,
        version: &FileVersion,
        kept_file: Option<File>,
    ) -> Result<StagedFile> {
        require_space(&self.contents)?;
        ignore_not_found(self.stamps.remove_file(name_of(version)))?;
        StagedFile::new(self.contents.ensure_file(name_of(version))?, version.bytes, kept_file)
    }

    fn receive_file(
        &self,
        channel: &mut dyn Channel,
        path: &[u8],
        version: &FileVersion,
    ) -> Result {
        let mut staged = self.open_staged_file(version, self.open_kept_file(path))?;

        loop {
            match channel.receive_copy()? {
                CopyMessage::Compare(window) if window.len() <= WINDOW_BLOCKS => {
                    channel.send_copy(CopyMessage::Digests(staged.read_digests(&window)?))?;
                }
                CopyMessage::Block { offset, data, digest } => {
                    require_space(&self.contents)?;
                    staged.file.write_all_at(&data, offset)?;

                    let range = offset..offset.saturating_add(data.len() as u64);
                    if staged.read_digests(&[range])? != [digest] {
                        return Err(refused("the copy differs from the source"));
                    }
                }
                CopyMessage::Hole(hole) if !hole.is_empty() => {
                    fallocate(
                        &staged.file,
                        FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE,
                        hole.start.cast_signed(),
                        (hole.end - hole.start).cast_signed(),
                    )
                    .map_err(io::Error::from)?;
                }
                CopyMessage::EndOfFile { is_stamp_reliable } => {
                    staged.file.set_len(version.bytes)?;
                    return if is_stamp_reliable { self.write_stamp(version) } else { Ok(()) };
                }
                _ => return Err(VolumeError::unexpected_message()),
            }
        }
    }
}

fn name_of(version: &FileVersion) -> String {
    format!("{}-{}", version.device, version.inode)
}

//! The target of a pass.

use super::{WINDOW_BLOCKS, stamp};
use crate::{
    error::{Result, VolumeError, refused},
    messages::{CHUNK_BYTES, Channel, CopyMessage, FileVersion, StagedState},
    tree::{Digest, Entry, TreeBuilder, digest, read_padded, require_space, short_hex},
};
use rustix::fs::FallocateFlags;
use std::{
    collections::HashSet,
    fs::{self, File},
    ops::Range,
    os::unix::fs::{FileExt as _, symlink},
    path::{Path, PathBuf},
};
use swarm_files::{ignore_not_found, remove_if_exists};

/// Stores the files below `staging`. The final pass has a `tree`, and leaves them only there. The caller syncs.
pub(crate) fn receive_files(channel: &mut dyn Channel, staging: &Path, tree: Option<&TreeBuilder<'_>>) -> Result {
    let store = FileStore { contents: staging.join("contents"), stamps: staging.join("stamps"), boot_id: stamp::boot_id()? };
    fs::create_dir_all(&store.contents)?;
    fs::create_dir_all(&store.stamps)?;
    loop {
        match channel.receive_copy()? {
            CopyMessage::Batch(entries) => store.receive_batch(channel, &entries, tree)?,
            CopyMessage::End if tree.is_some() => return Ok(fs::remove_dir_all(&store.contents)?),
            CopyMessage::End => return Ok(()),
            _ => return Err(VolumeError::unexpected_message()),
        }
    }
}

struct FileStore {
    contents: PathBuf,
    /// Has a symbolic link for each verified file, whose target is the stamp. A link is written atomically and takes no block.
    stamps: PathBuf,
    boot_id: String,
}

impl FileStore {
    fn receive_batch(&self, channel: &mut dyn Channel, entries: &[(Entry, Option<FileVersion>)], tree: Option<&TreeBuilder<'_>>) -> Result {
        let files = entries.iter().filter_map(|(entry, version)| Some((entry, version.as_ref()?)));
        let mut names = HashSet::new();
        let states =
            files.clone().map(|(_, file)| if names.insert(name_of(file)) { self.state_of(file) } else { Ok(StagedState::Current) });
        let states = states.collect::<Result<Vec<_>>>()?;
        channel.send_copy(CopyMessage::States(states.clone()))?;
        for ((entry, version), _) in files.zip(states).filter(|(_, state)| *state != StagedState::Current) {
            self.receive_file(channel, version).map_err(|error| error.at(&entry.path))?;
        }
        let Some(tree) = tree else { return Ok(()) };
        entries.iter().try_for_each(|(entry, version)| {
            tree.add(entry, |path| {
                let name = version.as_ref().map(name_of).ok_or_else(VolumeError::unexpected_message)?;
                Ok(fs::hard_link(self.contents.join(name), path)?)
            })
        })
    }

    fn state_of(&self, version: &FileVersion) -> Result<StagedState> {
        let name = &name_of(version);
        let Some(staged) = ignore_not_found(self.contents.join(name).metadata())? else { return Ok(StagedState::Absent) };
        let has_stamp = ignore_not_found(self.stamps.join(name).read_link())? == Some(self.stamp_of(version));
        Ok(if has_stamp && staged.len() == version.bytes { StagedState::Current } else { StagedState::Unverified })
    }

    fn stamp_of(&self, version: &FileVersion) -> PathBuf {
        short_hex(&[self.boot_id.as_bytes(), &version.stamp[..]].concat()).into()
    }

    fn receive_file(&self, channel: &mut dyn Channel, version: &FileVersion) -> Result {
        require_space(&self.contents)?;
        let stamp_path = self.stamps.join(name_of(version));
        remove_if_exists(&stamp_path)?;
        let file = File::options().read(true).write(true).create(true).truncate(false).open(self.contents.join(name_of(version)))?;
        file.set_len(version.bytes)?;
        let read_digest = |range: &Range<u64>| -> Result<Digest> {
            if range.is_empty() || range.end > version.bytes || range.end - range.start > CHUNK_BYTES as u64 {
                return Err(VolumeError::unexpected_message());
            }
            Ok(digest(&read_padded(&file, range)?))
        };
        loop {
            match channel.receive_copy()? {
                CopyMessage::Compare(window) if window.len() <= WINDOW_BLOCKS => {
                    channel.send_copy(CopyMessage::Digests(window.iter().map(read_digest).collect::<Result<_>>()?))?;
                }
                CopyMessage::Block { offset, data, digest } => {
                    require_space(&self.contents)?;
                    file.write_all_at(&data, offset)?;
                    if read_digest(&(offset..offset.saturating_add(data.len() as u64)))? != digest {
                        return Err(refused("the copy differs from the source"));
                    }
                }
                CopyMessage::Hole(hole) if !hole.is_empty() => {
                    rustix::fs::fallocate(
                        &file,
                        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                        hole.start,
                        hole.end - hole.start,
                    )?;
                }
                CopyMessage::EndOfFile { is_stamp_reliable: true } => return Ok(symlink(self.stamp_of(version), stamp_path)?),
                CopyMessage::EndOfFile { is_stamp_reliable: false } => return Ok(()),
                _ => return Err(VolumeError::unexpected_message()),
            }
        }
    }
}

fn name_of(version: &FileVersion) -> String {
    format!("{}-{}", version.device, version.inode)
}

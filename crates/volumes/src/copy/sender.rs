//! The source of a pass.

use super::{WINDOW_BLOCKS, stamp};
use crate::{
    error::{Result, VolumeError},
    messages::{CHUNK_BYTES, Channel, CopyMessage, FileVersion, StagedState},
    tree::{Entry, Fingerprint, Inode, digest, read_padded, walk},
};
use rustix::{fs::SeekFrom, io::Errno};
use std::{fs::File, mem::take, ops::Range, path::Path, time::SystemTime};

/// A batch costs one round trip, and holds a descriptor for each file.
const BATCH_ENTRIES_MAX: usize = 128;
/// Counts paths and extended attributes, and keeps a batch below the limit of a message.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
struct Batch {
    entries: Vec<(Entry, Option<FileVersion>)>,
    files: Vec<(Vec<u8>, Inode)>,
    bytes: usize,
}

/// Returns the fingerprint of what it has sent. The caller sends `End`.
pub(crate) fn send_files(channel: &mut dyn Channel, root: &Path, now: SystemTime) -> Result<Fingerprint> {
    let boot_id = stamp::boot_id()?;
    let mut fingerprint = Fingerprint::default();
    let mut batch = Batch::default();
    walk(root, &mut |path, inode| {
        fingerprint.add(path, inode);
        let entry = Entry::read(path, inode).map_err(|error| error.at(path))?;
        let version = inode.metadata.is_file().then(|| stamp::version_of(&inode.metadata, &boot_id));
        if version.is_some() {
            batch.files.push((path.to_vec(), inode.try_clone()?));
        }
        batch.bytes += path.len() + entry.attributes.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        batch.entries.push((entry, version));
        if batch.entries.len() >= BATCH_ENTRIES_MAX || batch.bytes >= BATCH_BYTES_MAX {
            send_batch(channel, take(&mut batch), now)?;
        }
        Ok(())
    })?;
    send_batch(channel, batch, now)?;
    Ok(fingerprint)
}

fn send_batch(channel: &mut dyn Channel, batch: Batch, now: SystemTime) -> Result {
    channel.send_copy(CopyMessage::Batch(batch.entries))?;
    let states = match channel.receive_copy()? {
        CopyMessage::States(states) if states.len() == batch.files.len() => states,
        _ => return Err(VolumeError::unexpected_message()),
    };
    for ((path, inode), state) in batch.files.iter().zip(states).filter(|(_, state)| *state != StagedState::Current) {
        send_file(channel, inode, state, now).map_err(|error| error.at(path))?;
    }
    Ok(())
}

fn send_file(channel: &mut dyn Channel, inode: &Inode, state: StagedState, now: SystemTime) -> Result {
    let file = inode.open()?;
    let is_stamp_reliable = stamp::is_reliable(&file, &inode.metadata, now)?;
    let mut window = Vec::new();
    let mut offset = 0;
    while offset < inode.metadata.len() {
        let data = next_extent(&file, offset..inode.metadata.len())?;
        if data.start > offset && state != StagedState::Absent {
            channel.send_copy(CopyMessage::Hole(offset..data.start))?;
        }
        offset = data.end;
        for start in data.step_by(CHUNK_BYTES) {
            if window.len() == WINDOW_BLOCKS {
                send_window(channel, &file, &take(&mut window), state)?;
            }
            window.push(start..offset.min(start + CHUNK_BYTES as u64));
        }
    }
    send_window(channel, &file, &window, state)?;
    channel.send_copy(CopyMessage::EndOfFile { is_stamp_reliable })
}

/// Returns the first part of `rest` that is no hole, or an empty range at its end.
fn next_extent(file: &File, rest: Range<u64>) -> Result<Range<u64>> {
    let seek = |position| match rustix::fs::seek(file, position) {
        Err(Errno::NXIO) => Ok(rest.end),
        found => found,
    };
    let start = seek(SeekFrom::Data(rest.start))?.min(rest.end);
    Ok(start..seek(SeekFrom::Hole(start))?.max(start + 1).min(rest.end))
}

fn send_window(channel: &mut dyn Channel, file: &File, window: &[Range<u64>], state: StagedState) -> Result {
    let compares = state != StagedState::Absent && !window.is_empty();
    if compares {
        channel.send_copy(CopyMessage::Compare(window.to_vec()))?;
    }
    // Both nodes read at the same time.
    let blocks = window.iter().map(|range| read_padded(file, range).map(|data| (range.start, digest(&data), data)));
    let blocks = blocks.collect::<std::io::Result<Vec<_>>>()?;
    let staged = match compares.then(|| channel.receive_copy()).transpose()? {
        Some(CopyMessage::Digests(digests)) => digests,
        Some(_) => return Err(VolumeError::unexpected_message()),
        None => Vec::new(),
    };
    for (index, (offset, digest, data)) in blocks.into_iter().enumerate() {
        if staged.get(index) != Some(&digest) {
            channel.send_copy(CopyMessage::Block { offset, data: data.into(), digest })?;
        }
    }
    Ok(())
}

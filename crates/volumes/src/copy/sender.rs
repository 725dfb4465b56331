//! The source of a pass.

use super::{SMALL_FILE_BYTES_MAX, WINDOW_BLOCKS, stamp};
use crate::{
    channel::Channel,
    error::Result,
    tree::{
        Fingerprint, Inode, describe_file, digest, next_extent, read_padded, to_container_ids, walk,
    },
};
use std::{fs::File, mem::take, ops::Range, time::SystemTime};
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::Directory;
use swarm_protocol::volumes::{
    CHUNK_BYTES, CopyMessage, Digest, Entry, FileVersion, Pass, StagedState, VolumeError,
};

/// A batch costs one round trip, and holds a descriptor for each file.
const BATCH_ENTRIES_MAX: usize = 128;
/// Counts paths and extended attributes, and keeps a batch below the limit of a message.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// A changed block is compared again in these units, because a database changes scattered pages.
const PAGE_BYTES: usize = 8 << 10;

#[derive(Default)]
struct Batch {
    entries: Vec<(Entry, Option<FileVersion>)>,
    files: Vec<(Vec<u8>, Inode)>,
    bytes: usize,
}

/// Returns the fingerprint of what it has sent. The caller sends `End`.
pub(crate) fn send_files(
    channel: &mut dyn Channel,
    root: &Directory,
    ids: &IdMapping,
    pass: &Pass,
    now: SystemTime,
) -> Result<Fingerprint> {
    let boot_id = stamp::boot_id()?;
    let mut fingerprint = Fingerprint::default();
    let mut batch = Batch::default();

    walk(root, &mut |path, inode| {
        fingerprint.add(path, inode);
        let mut entry = describe_file(path, inode).map_err(|error| error.at(path))?;
        to_container_ids(ids, &mut entry).map_err(|error| error.at(path))?;

        let mut version = None;
        if inode.metadata.is_file() {
            let mut file_version = stamp::version_of(&inode.metadata, &boot_id);
            let is_small = file_version.bytes <= SMALL_FILE_BYTES_MAX;
            if pass.replaces_kept_copy && !pass.is_final && is_small {
                file_version.digest =
                    read_file_digest(inode, now).map_err(|error| error.at(path))?;
            }
            version = Some(file_version);
            batch.files.push((path.to_vec(), inode.try_clone()?));
        }

        let xattr_bytes: usize =
            entry.attributes.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        batch.bytes += path.len() + xattr_bytes;
        batch.entries.push((entry, version));

        if batch.entries.len() >= BATCH_ENTRIES_MAX || batch.bytes >= BATCH_BYTES_MAX {
            send_batch(channel, take(&mut batch), now)?;
        }
        Ok(())
    })?;

    send_batch(channel, batch, now)?;
    Ok(fingerprint)
}

/// Returns `None` for a file with a hole or without a reliable stamp.
fn read_file_digest(inode: &Inode, now: SystemTime) -> Result<Option<Digest>> {
    let file = inode.open()?;
    let range = 0..inode.metadata.len();
    if !stamp::is_reliable(&file, &inode.metadata, now)?
        || next_extent(&file, range.clone())? != range
    {
        return Ok(None);
    }

    Ok(Some(digest(&read_padded(&file, &range)?)))
}

fn send_batch(channel: &mut dyn Channel, batch: Batch, now: SystemTime) -> Result {
    channel.send_copy(CopyMessage::Batch(batch.entries))?;
    let states = match channel.receive_copy()? {
        CopyMessage::States(states) if states.len() == batch.files.len() => states,
        _ => return Err(VolumeError::unexpected_message()),
    };

    for ((path, inode), state) in
        batch.files.iter().zip(states).filter(|(_, state)| *state != StagedState::Current)
    {
        send_file(channel, inode, state, now).map_err(|error| error.at(path))?;
    }
    Ok(())
}

fn send_file(
    channel: &mut dyn Channel,
    inode: &Inode,
    state: StagedState,
    now: SystemTime,
) -> Result {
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

fn send_window(
    channel: &mut dyn Channel,
    file: &File,
    window: &[Range<u64>],
    state: StagedState,
) -> Result {
    if state == StagedState::Absent {
        return window.iter().try_for_each(|block| send_block(channel, file, block));
    }

    let split = |block: &Range<u64>| {
        let end = block.end;
        block
            .clone()
            .step_by(PAGE_BYTES)
            .map(move |start| start..end.min(start + PAGE_BYTES as u64))
    };
    let blocks = find_changed_ranges(channel, file, window)?;
    let mut pages = Vec::from_iter(blocks.iter().flat_map(split));
    if pages != blocks {
        pages = find_changed_ranges(channel, file, &pages)?;
    }

    // Adjacent pages travel together, up to one chunk per message.
    let mut runs = pages
        .chunk_by(|left, right| left.end == right.start)
        .flat_map(|run| run.chunks(CHUNK_BYTES / PAGE_BYTES));
    runs.try_for_each(|run| send_block(channel, file, &(run[0].start..run[run.len() - 1].end)))
}

/// Takes one round trip. The digests for all pages of a window have 35 KB, which the stream
/// buffers.
fn find_changed_ranges(
    channel: &mut dyn Channel,
    file: &File,
    ranges: &[Range<u64>],
) -> Result<Vec<Range<u64>>> {
    for part in ranges.chunks(WINDOW_BLOCKS) {
        channel.send_copy(CopyMessage::Compare(part.to_vec()))?;
    }

    let mut changed = Vec::new();
    for part in ranges.chunks(WINDOW_BLOCKS) {
        // Both nodes read at the same time.
        let digests = part
            .iter()
            .map(|range| Ok(digest(&read_padded(file, range)?)))
            .collect::<Result<Vec<_>>>()?;
        let CopyMessage::Digests(staged) = channel.receive_copy()? else {
            return Err(VolumeError::unexpected_message());
        };

        for (index, range) in part.iter().enumerate() {
            if staged.get(index) != digests.get(index) {
                changed.push(range.clone());
            }
        }
    }

    Ok(changed)
}

fn send_block(channel: &mut dyn Channel, file: &File, range: &Range<u64>) -> Result {
    let data = read_padded(file, range)?;
    channel.send_copy(CopyMessage::Block {
        offset: range.start,
        digest: digest(&data),
        data: data.into(),
    })
}

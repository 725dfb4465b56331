//! Stores the contents of all files of a copy in one sparse file.

use crate::{
    error::Result,
    tree::{next_extent, require_space},
};
use serde::{Deserialize, Serialize};
use std::{fs::File, io, ops::Range, os::unix::fs::FileExt as _};
use swarm_protocol::volumes::CHUNK_BYTES;

/// A smaller file gets no reflink and no hole. A larger one starts at a multiple of this, which
/// suits every block size.
pub(super) const LARGE_FILE_BYTES_MIN: u64 = CHUNK_BYTES as u64;
/// The free space is checked after this much.
const STEP_BYTES: u64 = 8 << 20;

/// Fails when the pass must end.
pub(crate) type CancelCheck<'a> = &'a dyn Fn() -> Result;

/// The part of the store that belongs to one file.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Allocation {
    pub(super) offset: u64,
    capacity: u64,
}

pub(super) struct ContentStore {
    pub(super) file: File,
    pub(super) has_reflinks: bool,
    allocated_bytes: u64,
    unchecked_bytes: u64,
    buffer: Vec<u8>,
}

impl ContentStore {
    pub(super) fn new(file: File, has_reflinks: bool) -> Self {
        Self {
            file,
            has_reflinks,
            allocated_bytes: 0,
            unchecked_bytes: 0,
            buffer: vec![0; 2 * CHUNK_BYTES],
        }
    }

    /// `previous` has an earlier version of the file. A file that shrinks meanwhile ends with
    /// zeros.
    pub(super) fn store_file(
        &mut self,
        source: &File,
        bytes: u64,
        previous: Option<Allocation>,
        check: CancelCheck<'_>,
    ) -> Result<Allocation> {
        let is_large = bytes >= LARGE_FILE_BYTES_MIN;
        // A new reflink is faster than a comparison.
        let reused = previous
            .filter(|previous| bytes <= previous.capacity && !(is_large && self.has_reflinks));
        let allocation = reused.unwrap_or_else(|| self.allocate(bytes));
        let base = allocation.offset;

        if !is_large {
            self.write_differences(source, base, 0..bytes)?;
            return Ok(allocation);
        }

        let mut position = 0;
        while position < bytes {
            let mut extent = next_extent(source, position..bytes)?;
            if reused.is_some() && extent.start > position {
                // The store may have data where the source now has a hole.
                let stale = next_extent(&self.file, base + position..base + extent.start)?;
                extent = stale.start - base..stale.end - base;
            }

            position = extent.end;
            for start in extent.step_by(STEP_BYTES as usize) {
                check()?;
                let step = start..position.min(start + STEP_BYTES);
                if reused.is_some() {
                    self.write_differences(source, base, step)?;
                } else {
                    self.copy_range(source, base, step)?;
                }
            }
        }

        Ok(allocation)
    }

    /// Makes a hole at the end readable.
    pub(super) fn finish_pass(&self) -> Result {
        Ok(self.file.set_len(self.allocated_bytes)?)
    }

    /// A large file may grow by half before it needs a new copy. The unused part is a hole.
    fn allocate(&mut self, bytes: u64) -> Allocation {
        let allocation = if bytes >= LARGE_FILE_BYTES_MIN {
            Allocation {
                offset: self.allocated_bytes.next_multiple_of(LARGE_FILE_BYTES_MIN),
                capacity: bytes + bytes / 2,
            }
        } else {
            Allocation { offset: self.allocated_bytes, capacity: bytes }
        };

        self.allocated_bytes = allocation.offset + allocation.capacity;
        allocation
    }

    /// `copy_file_range` makes a reflink where it can. It fails between file systems, and a real
    /// error then recurs in the plain copy.
    fn copy_range(&mut self, source: &File, base: u64, range: Range<u64>) -> Result {
        let mut from = range.start.cast_signed();
        let mut to = (base + range.start).cast_signed();
        let length = (range.end - range.start) as usize;
        let copied =
            nix::fcntl::copy_file_range(source, Some(&mut from), &self.file, Some(&mut to), length)
                .unwrap_or(0) as u64;

        self.count_written(copied)?;
        self.write_differences(source, base, range.start + copied..range.end)
    }

    fn write_differences(&mut self, source: &File, base: u64, range: Range<u64>) -> Result {
        for start in range.clone().step_by(CHUNK_BYTES) {
            let length = (range.end - start).min(CHUNK_BYTES as u64) as usize;
            let (current, stored) = self.buffer[..2 * length].split_at_mut(length);
            read_or_zero(source, current, start)?;
            read_or_zero(&self.file, stored, base + start)?;

            if current != stored {
                self.file.write_all_at(current, base + start)?;
                self.count_written(length as u64)?;
            }
        }
        Ok(())
    }

    fn count_written(&mut self, bytes: u64) -> Result {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < STEP_BYTES {
            return Ok(());
        }

        self.unchecked_bytes = 0;
        require_space(&self.file)
    }
}

pub(super) fn read_or_zero(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }

    buffer[filled..].fill(0);
    Ok(())
}

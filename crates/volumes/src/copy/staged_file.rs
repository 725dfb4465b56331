//! The contents of one file on the target.
//!
//! A move back fills each range from the kept copy just before its first comparison. So the holes
//! of the source stay holes, and the target is never silent for long. The file grows meanwhile, and
//! its length tells a pass after a crash where to continue.

use crate::{
    error::Result,
    tree::{digest, read_padded, require_space},
};
use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    ops::Range,
};
use swarm_protocol::volumes::{CHUNK_BYTES, Digest, VolumeError};

pub(super) struct StagedFile {
    pub(super) file: File,
    /// The size at the source.
    bytes: u64,
    kept_file: Option<File>,
    /// The kept copy overwrites nothing below this offset.
    seeded_bytes: u64,
}

impl StagedFile {
    pub(super) fn new(file: File, bytes: u64, kept_file: Option<File>) -> Result<Self> {
        let seeded_bytes =
            if kept_file.is_some() { file.metadata()?.len().min(bytes) } else { bytes };
        file.set_len(seeded_bytes)?;
        Ok(Self { file, bytes, kept_file, seeded_bytes })
    }

    pub(super) fn read_digests(&mut self, ranges: &[Range<u64>]) -> Result<Vec<Digest>> {
        let has_invalid_range = ranges.iter().any(|range| {
            range.is_empty()
                || range.end > self.bytes
                || range.end - range.start > CHUNK_BYTES as u64
        });
        if has_invalid_range {
            return Err(VolumeError::unexpected_message());
        }

        for extent in ranges.chunk_by(|left, right| left.end == right.start) {
            self.seed_range(extent[0].start..extent[extent.len() - 1].end)?;
        }

        ranges.iter().map(|range| Ok(digest(&read_padded(&self.file, range)?))).collect()
    }

    pub(super) fn seed_range(&mut self, range: Range<u64>) -> Result {
        let Some(mut kept_file) = self.kept_file.as_ref() else { return Ok(()) };
        let start = range.start.max(self.seeded_bytes);
        if start >= range.end {
            return Ok(());
        }

        require_space(&self.file)?;
        kept_file.seek(SeekFrom::Start(start))?;
        self.file.seek(SeekFrom::Start(start))?;
        // This calls `copy_file_range`, which shares the blocks on XFS and Btrfs. After an error
        // the source sends what is missing.
        drop(io::copy(&mut kept_file.take(range.end - start), &mut self.file));

        self.seeded_bytes = range.end;
        Ok(self.file.set_len(range.end)?)
    }
}

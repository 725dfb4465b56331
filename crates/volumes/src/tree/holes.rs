//! Finds the holes of a file, so that no reader spends time on them.
//!
//! `truncate -s 4096G file` takes no space and no time. Reading that file takes hours.

use super::extents::next_extent;
use std::{fs::File, io, ops::Range};

/// Returns the holes within `part` of the file, in order and counted from the start of `part`.
///
/// Each covers whole blocks of `block_bytes`. The rest of a hole counts as data.
pub(crate) fn find_holes(
    file: &File,
    part: Range<u64>,
    block_bytes: u64,
) -> io::Result<Vec<Range<u64>>> {
    let mut holes = Vec::new();

    let mut position = part.start;
    while part.end - position >= block_bytes {
        let data = next_extent(file, position..part.end)?;
        holes.extend(whole_blocks(position - part.start..data.start - part.start, block_bytes));
        position = data.end;
    }

    Ok(holes)
}

/// Returns the largest part of `range` that starts and ends at a multiple of `block_bytes`, unless
/// it is empty.
fn whole_blocks(range: Range<u64>, block_bytes: u64) -> Option<Range<u64>> {
    let blocks = range.start.next_multiple_of(block_bytes)..range.end - range.end % block_bytes;
    if blocks.is_empty() { None } else { Some(blocks) }
}

/// Returns the data before each hole, and that after the last one. The first and the last range may
/// be empty.
pub(crate) fn data_between(holes: &[Range<u64>], file_bytes: u64) -> Vec<Range<u64>> {
    let starts = std::iter::once(0).chain(holes.iter().map(|hole| hole.end));
    let ends = holes.iter().map(|hole| hole.start).chain([file_bytes]);
    starts.zip(ends).map(|(start, end)| start..end).collect()
}

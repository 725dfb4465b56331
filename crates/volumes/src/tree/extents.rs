//! Reads the parts of a file that may shrink or have holes.

use nix::{
    errno::Errno,
    unistd::{Whence, lseek},
};
use std::{fs::File, io, ops::Range, os::unix::fs::FileExt as _};

/// Returns zeros beyond the end of a file that has shrunk.
pub(crate) fn read_padded(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut data = vec![0; (range.end - range.start) as usize];
    match file.read_exact_at(&mut data, range.start) {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(data),
    }
}

/// Returns the first part of `rest` that is no hole, or an empty range at its end.
pub(crate) fn next_extent(file: &File, rest: Range<u64>) -> io::Result<Range<u64>> {
    let seek = |whence, offset: u64| match lseek(file, offset.cast_signed(), whence) {
        Err(Errno::ENXIO) => Ok(rest.end),
        found => found.map(i64::cast_unsigned),
    };

    let start = seek(Whence::SeekData, rest.start)?.min(rest.end);
    let end = seek(Whence::SeekHole, start)?.max(start + 1).min(rest.end);
    Ok(start..end)
}

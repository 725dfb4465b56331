//! Writes and reads files with holes in GNU's sparse format 1.0, which
//! `tar --sparse --format=posix` and bsdtar write.
//!
//! A file of 4 TB has one block of data at its start. Its entry holds the map
//! `2\n0\n4096\n4000000000000\n0\n`, and then that block.

use super::{BLOCK_BYTES, padding_after, pax};
use crate::{
    error::{Result, refused},
    tree::{data_between, find_holes},
};
use std::{fs::File, io::Read, ops::Range};
use swarm_protocol::volumes::VolumeError;

pub(super) const NAME_KEY: &str = "GNU.sparse.name";
const SIZE_KEY: &str = "GNU.sparse.realsize";
const VERSION_RECORDS: [(&str, &str); 2] = [("GNU.sparse.major", "1"), ("GNU.sparse.minor", "0")];
/// Smaller holes become zeros, so most archives suit a reader that lacks the format.
const HOLE_BYTES_MIN: u64 = 1 << 20;
/// Bounds the memory for a map to 16 MiB. An import refuses a longer one, and an export writes the
/// further holes as zeros.
const EXTENTS_MAX: usize = 1 << 20;
/// The digits of the largest `u64`.
const DIGITS_MAX: usize = 20;

/// The parts of a regular file that its entry holds.
pub(super) struct FileLayout {
    pub(super) file_bytes: u64,
    /// In order, and within the file.
    pub(super) extents: Vec<Range<u64>>,
}

impl FileLayout {
    pub(super) fn without_holes(file_bytes: u64) -> Self {
        Self { file_bytes, extents: data_between(&[], file_bytes) }
    }

    pub(super) fn of_file(file: &File, file_bytes: u64) -> Result<Self> {
        let mut holes = find_holes(file, 0..file_bytes, HOLE_BYTES_MIN)?;
        holes.truncate(EXTENTS_MAX - 1);
        Ok(Self { file_bytes, extents: data_between(&holes, file_bytes) })
    }

    pub(super) fn data_bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.end - extent.start).sum()
    }

    pub(super) fn has_holes(&self) -> bool {
        self.data_bytes() < self.file_bytes
    }

    /// `path` is the real one. The header has another, so that a reader without the format does not
    /// take the map for the file.
    pub(super) fn add_records(&self, records: &mut pax::Records, path: Vec<u8>) {
        records.extend(VERSION_RECORDS.map(|(key, value)| (key.to_owned(), value.into())));
        records.insert(SIZE_KEY.to_owned(), self.file_bytes.to_string().into());
        records.insert(NAME_KEY.to_owned(), path);
        records.remove("path");
    }

    /// Returns the whole blocks that precede the data.
    pub(super) fn encode_map(&self) -> Vec<u8> {
        let mut map = format!("{}\n", self.extents.len()).into_bytes();
        for extent in &self.extents {
            map.extend(format!("{}\n{}\n", extent.start, extent.end - extent.start).bytes());
        }

        map.resize(map.len().next_multiple_of(BLOCK_BYTES), 0);
        map
    }

    /// Reads the map of an entry with `entry_bytes`, if it has one. The data follows in `input`.
    pub(super) fn read(
        input: &mut impl Read,
        records: &pax::Records,
        entry_bytes: u64,
    ) -> Result<Self> {
        if !is_sparse_entry(records) {
            return Ok(Self::without_holes(entry_bytes));
        }

        let file_bytes: u64 = records
            .get(SIZE_KEY)
            .and_then(|text| pax::parse_number(text))
            .ok_or_else(invalid_map)?;
        let mut entry = input.take(entry_bytes);
        let count = read_number(&mut entry)?;
        if count > EXTENTS_MAX as u64 {
            return Err(refused(format!("a sparse file has more than {EXTENTS_MAX} parts")));
        }

        let mut extents = Vec::new();
        let mut previous_end = 0;
        for _ in 0..count {
            let start = read_number(&mut entry)?;
            let end = start.checked_add(read_number(&mut entry)?).ok_or_else(invalid_map)?;
            if start < previous_end || end > file_bytes {
                return Err(invalid_map());
            }
            extents.push(start..end);
            previous_end = end;
        }

        let padding = padding_after(entry_bytes - entry.limit());
        entry.read_exact(&mut [0; BLOCK_BYTES][..padding]).map_err(|_| invalid_map())?;

        let layout = Self { file_bytes, extents };
        if layout.data_bytes() == entry.limit() { Ok(layout) } else { Err(invalid_map()) }
    }
}

/// Whether the record belongs to an entry of this format. The older formats have other records.
pub(super) fn is_known_record(key: &str, records: &pax::Records) -> bool {
    let is_version = VERSION_RECORDS.iter().any(|(known, _)| *known == key);
    (is_version || key == NAME_KEY || key == SIZE_KEY) && is_sparse_entry(records)
}

fn is_sparse_entry(records: &pax::Records) -> bool {
    VERSION_RECORDS
        .iter()
        .all(|(key, value)| records.get(*key).is_some_and(|found| found == value.as_bytes()))
}

/// Reads decimal digits and a line feed.
fn read_number(input: &mut impl Read) -> Result<u64> {
    let mut digits = Vec::new();
    while digits.len() <= DIGITS_MAX {
        let mut byte = [0];
        if input.read(&mut byte)? == 0 {
            break;
        }
        if byte == *b"\n" {
            return pax::parse_number(&digits).ok_or_else(invalid_map);
        }
        digits.extend(byte);
    }

    Err(invalid_map())
}

fn invalid_map() -> VolumeError {
    refused("the map of a sparse file is truncated or damaged")
}

//! Lists the entries of a copy, depth first and sorted by name. A pass merges the previous manifest
//! with the tree.

use super::contents::Allocation;
use crate::error::Result;
use serde::{Deserialize, Serialize};
use std::{
    fs::{File, Metadata},
    io::{self, BufRead as _, BufReader, Read as _, Write},
    os::unix::fs::MetadataExt as _,
    path::Path,
};
use swarm_files::beneath::{EntryStatus, open_input};
use swarm_protocol::volumes::Entry;

/// Far above a path of 200 levels and the extended attributes of a file. A longer field means that
/// the manifest is damaged.
const FIELD_BYTES_MAX: u32 = 16 << 20;

/// The inode, the size and the change time of a regular file.
pub(super) type Stamp = [[u8; 8]; 5];

pub(super) fn stamp_of_metadata(file: &Metadata) -> Stamp {
    [
        file.dev(),
        file.ino(),
        file.len(),
        file.ctime().cast_unsigned(),
        file.ctime_nsec().cast_unsigned(),
    ]
    .map(u64::to_ne_bytes)
}

pub(super) fn stamp_of_status(file: &EntryStatus) -> Stamp {
    let (seconds, nanos) = file.changed;
    [file.id.device, file.id.inode, file.bytes, seconds.cast_unsigned(), nanos.cast_unsigned()]
        .map(u64::to_ne_bytes)
}

#[derive(Serialize, Deserialize)]
pub(super) struct Description {
    pub(super) entry: Entry,
    pub(super) device: u64,
    pub(super) inode: u64,
    pub(super) links: u64,
    pub(super) bytes: u64,
    pub(super) allocation: Allocation,
    /// Such a file has no allocation.
    #[serde(default)]
    pub(super) preloaded: Option<PreloadedFile>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PreloadedFile {
    /// Of its record in the chunk cache.
    pub(super) offset: u64,
    /// Its size without holes.
    pub(super) data_bytes: u64,
}

/// The description stays encoded, because a pass only copies that of an unchanged file.
pub(super) struct Record {
    path: Vec<u8>,
    /// Empty unless it is reliable.
    stamp: Vec<u8>,
    description: Vec<u8>,
}

impl Record {
    pub(super) fn new(description: &Description, stamp: Option<Stamp>) -> Self {
        Self {
            path: description.entry.path.to_vec(),
            stamp: stamp.map(|stamp| stamp.concat()).unwrap_or_default(),
            description: rmp_serde::to_vec(description).expect("a description is plain data"),
        }
    }

    pub(super) fn has_stamp(&self, stamp: &Stamp) -> bool {
        self.stamp == stamp.as_flattened()
    }

    pub(super) fn describe(&self) -> Result<Description> {
        Ok(rmp_serde::from_slice(&self.description).map_err(io::Error::other)?)
    }

    pub(super) fn write(&self, output: &mut impl Write) -> Result {
        for field in [&self.path, &self.stamp, &self.description] {
            output.write_all(&(field.len() as u32).to_ne_bytes())?;
            output.write_all(field)?;
        }
        Ok(())
    }
}

pub(super) struct ManifestReader {
    input: BufReader<File>,
    unread: Option<Record>,
}

impl ManifestReader {
    pub(super) fn open(path: &Path) -> Result<Self> {
        Ok(Self { input: BufReader::new(open_input(path)?), unread: None })
    }

    pub(super) fn read_record(&mut self) -> Result<Option<Record>> {
        if self.unread.is_some() || self.input.fill_buf()?.is_empty() {
            return Ok(self.unread.take());
        }

        Ok(Some(Record {
            path: self.read_field()?,
            stamp: self.read_field()?,
            description: self.read_field()?,
        }))
    }

    /// Skips the records before `path`, whose files are gone.
    pub(super) fn find_record(&mut self, path: &[u8]) -> Result<Option<Record>> {
        let is_separator = |byte: &u8| *byte == b'/';
        while let Some(record) = self.read_record()? {
            if record.path == path {
                return Ok(Some(record));
            }

            // The record comes after `path`, so that file is new.
            if record.path.split(is_separator).gt(path.split(is_separator)) {
                self.unread = Some(record);
                break;
            }
        }

        Ok(None)
    }

    fn read_field(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let length = u32::from_ne_bytes(length);
        if length > FIELD_BYTES_MAX {
            return Err(io::Error::other(format!(
                "an entry of the frozen copy exceeds {FIELD_BYTES_MAX} bytes"
            )));
        }

        let mut field = vec![0; length as usize];
        self.input.read_exact(&mut field).map(|()| field)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Seek as _;

    #[test]
    fn a_field_above_the_limit_is_refused() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&(FIELD_BYTES_MAX + 1).to_ne_bytes()).unwrap();
        file.rewind().unwrap();

        let outcome = ManifestReader { input: BufReader::new(file), unread: None }.read_field();

        assert_eq!(
            outcome.unwrap_err().to_string(),
            "an entry of the frozen copy exceeds 16777216 bytes"
        );
    }
}

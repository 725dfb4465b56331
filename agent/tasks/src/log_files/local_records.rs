//! Converts the files of the log driver `local` to JSON lines. The engine's cache of a remote
//! driver, such as `syslog`, has the same format.
//!
//! A record is a protobuf message between two copies of its length. For example, a power cut leaves
//! three bytes of a length, and the engine appends its next record to them. The engine then reads a
//! wrong length, and ends the log without an error. This reader searches for the next record.

#![expect(clippy::disallowed_methods, reason = "these files are the engine's")]

use super::{
    compressed::CompressedLog,
    json_lines::{DAMAGED_LINE, JsonLines, write_json_line},
};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Cursor, Read, Seek as _, SeekFrom},
    os::unix::fs::MetadataExt as _,
};
use swarm_files::ignore_not_found;
use swarm_types::Timestamp;

const LENGTH_BYTES: usize = 4;
/// A longer record is damaged, because the engine splits a text at 16 KiB.
const RECORD_BYTES_MAX: usize = 64 << 10;

/// Returns the last `tail` entries, or all, of the log at `path` and its rotated files. Bytes that
/// are not UTF-8 are replaced. `file_count` includes the current file. Blocks.
pub(crate) fn open_local_files(
    path: &str,
    file_count: usize,
    mut tail: Option<u64>,
) -> io::Result<JsonLines> {
    // A rotation during this loop can show a file twice.
    let mut inodes = BTreeSet::new();
    let mut files = Vec::new();
    for number in 0..file_count.max(1) {
        let Some(file) = RecordFile::open(path, number)? else { continue };
        if inodes.insert(file.inode) {
            files.push(file);
        }
    }

    let mut lines: JsonLines = Box::new(io::empty());
    for file in files {
        let records = match &mut tail {
            None => file.read_from(0)?,
            Some(0) => break,
            Some(missing) => file.read_last(missing)?,
        };
        lines = Box::new(records.chain(lines));
    }
    Ok(lines)
}

struct RecordFile {
    file: File,
    inode: u64,
    length: u64,
    is_compressed: bool,
}

impl RecordFile {
    /// The current file has the number 0. Returns `None` if the file is missing.
    fn open(path: &str, number: usize) -> io::Result<Option<Self>> {
        let plain = if number == 0 { path.to_owned() } else { format!("{path}.{number}") };
        let compressed = format!("{plain}.gz");

        for (name, is_compressed) in [(plain, false), (compressed, true)] {
            if let Some(file) = ignore_not_found(File::open(name))? {
                let metadata = file.metadata()?;
                let (inode, length) = (metadata.ino(), metadata.len());
                return Ok(Some(Self { file, inode, length, is_compressed }));
            }
        }
        Ok(None)
    }

    /// Leaves in `missing` how many entries the older files must add.
    fn read_last(&self, missing: &mut u64) -> io::Result<RecordReader> {
        // The end of a large file suffices, unless damage fills it.
        let span = missing.saturating_add(1).saturating_mul(RECORD_BYTES_MAX as u64);
        let mut start = if self.is_compressed { 0 } else { self.length.saturating_sub(span) };
        let mut count = self.read_from(start)?.skip_records(u64::MAX)?;
        if count < *missing && start > 0 {
            start = 0;
            count = self.read_from(start)?.skip_records(u64::MAX)?;
        }

        let taken = count.min(*missing);
        *missing -= taken;

        let mut records = self.read_from(start)?;
        records.skip_records(count - taken)?;
        Ok(records)
    }

    /// The readers of one file share its position, so only the newest one may be used.
    fn read_from(&self, offset: u64) -> io::Result<RecordReader> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(offset))?;

        let file = file.take(self.length - offset);
        Ok(RecordReader {
            input: if self.is_compressed {
                Box::new(CompressedLog::new(file))
            } else {
                Box::new(file)
            },
            is_eof: false,
            unparsed: Bytes::new(),
            lines: Cursor::default(),
        })
    }
}

/// Reads as one JSON line for each record, and one [`DAMAGED_LINE`] for each gap between them.
struct RecordReader {
    input: Box<dyn Read + Send>,
    is_eof: bool,
    unparsed: Bytes,
    /// Converted, but not read yet.
    lines: Cursor<Vec<u8>>,
}

impl Read for RecordReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.lines.has_remaining() {
            self.lines = Cursor::new(self.convert_next()?);
        }
        self.lines.read(buffer)
    }
}

impl RecordReader {
    /// Returns no bytes at the end of the file.
    fn convert_next(&mut self) -> io::Result<Vec<u8>> {
        let (has_gap, message) = self.find_message()?;

        let mut lines = if has_gap { DAMAGED_LINE.to_vec() } else { Vec::new() };
        match message.map(LogEntry::decode) {
            Some(Ok(entry)) => entry.write_json(&mut lines),
            Some(Err(_)) => lines.extend(DAMAGED_LINE),
            None => {}
        }
        Ok(lines)
    }

    /// Returns how many records it has skipped, which is less at the end of the file.
    fn skip_records(&mut self, count: u64) -> io::Result<u64> {
        for skipped in 0..count {
            if let (_, None) = self.find_message()? {
                return Ok(skipped);
            }
        }
        Ok(count)
    }

    /// Returns whether damaged bytes come first, and then the message of the next record, if any.
    fn find_message(&mut self) -> io::Result<(bool, Option<Bytes>)> {
        let mut has_gap = false;
        loop {
            self.fill()?;
            if self.unparsed.is_empty() {
                return Ok((has_gap, None));
            }

            if let Some(message) = parse_record(&self.unparsed) {
                let message = self.unparsed.slice_ref(message);
                self.unparsed.advance(message.len() + 2 * LENGTH_BYTES);
                return Ok((has_gap, Some(message)));
            }

            has_gap = true;
            self.unparsed.advance(1);
        }
    }

    /// Afterwards `unparsed` has at least the size of the longest record, or the rest of the file.
    fn fill(&mut self) -> io::Result<()> {
        if self.is_eof || self.unparsed.len() >= RECORD_BYTES_MAX {
            return Ok(());
        }

        let mut block = self.unparsed.to_vec();
        let mut more = (&mut self.input).take(2 * RECORD_BYTES_MAX as u64);
        self.is_eof = more.read_to_end(&mut block)? == 0;
        self.unparsed = block.into();
        Ok(())
    }
}

/// Returns the encoded entry if `bytes` begins with a complete record.
fn parse_record(bytes: &[u8]) -> Option<&[u8]> {
    /// The first field is `stdout` or `stderr`. Without this check, zeros would be records.
    const ENTRY_START: &[u8] = b"\n\x06std";

    let (header, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes(*header)).ok()?;
    let (entry, footer) = rest.split_at_checked(length)?;

    // A record that has lost its footer is followed by a header, which may have the same length.
    let following = footer.strip_prefix(header)?;
    if following.starts_with(ENTRY_START) {
        return None;
    }

    entry.starts_with(ENTRY_START).then_some(entry)
}

#[derive(prost::Message)]
struct LogEntry {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(int64, tag = "2")]
    time_nanos: i64,
    /// Has no line feed.
    #[prost(bytes = "vec", tag = "3")]
    text: Vec<u8>,
    /// Is set in each part of a line that the engine has split.
    #[prost(message, optional, tag = "5")]
    part: Option<LinePart>,
}

#[derive(prost::Message)]
struct LinePart {
    #[prost(bool, tag = "1")]
    is_last: bool,
}

impl LogEntry {
    fn write_json(mut self, out: &mut Vec<u8>) {
        if self.part.is_none_or(|part| part.is_last) {
            self.text.push(b'\n');
        }

        let time = Timestamp::from_nanos(self.time_nanos).to_string();
        write_json_line(&self.stream, &time, &self.text, out);
    }
}

//! Reads and writes the format of the log driver `json-file`, which the kept logs have too.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's or the engine's")]

use super::{
    compressed::CompressedLog,
    filter::{EntryFilter, timed_entries},
};
use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Seek as _, SeekFrom},
    os::unix::fs::{FileExt as _, MetadataExt as _},
};
use swarm_engine_api::percent_encode;
use swarm_files::ignore_not_found;
use swarm_protocol::logs::{CHUNK_BYTES, ENTRY_BYTES_MAX};

/// The entries of one block then nearly fit into one chunk.
const BLOCK_BYTES: u64 = CHUNK_BYTES as u64;
/// A longer line is damaged, because the engine splits a text at 16 KiB.
pub(super) const LINE_BYTES_MAX: usize = ENTRY_BYTES_MAX / 4;
/// Stands for damaged bytes. It is no JSON, so the readers of lines see the damage too.
pub(super) const DAMAGED_LINE: &[u8] = b"\0\n";

/// Blocking input with one entry per line.
pub(crate) type JsonLines = Box<dyn Read + Send>;

#[derive(Serialize, Deserialize)]
struct JsonEntry<'a> {
    #[serde(default, borrow)]
    log: Cow<'a, str>,
    stream: &'a str,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    attrs: BTreeMap<String, String>,
    time: &'a str,
}

impl<'a> JsonEntry<'a> {
    /// After a power cut or on a full disk, the engine appends its next entry to a fragment or to
    /// zeros. Returns that entry of such a line.
    fn parse(line: &'a [u8]) -> Option<Self> {
        if let Ok(entry) = serde_json::from_slice(line) {
            return Some(entry);
        }

        // A task cannot write this text, because the engine escapes its quotes.
        let start = memchr::memmem::rfind(line, br#"{"log":""#)?;
        serde_json::from_slice(&line[start..]).ok()
    }
}

/// Whether the engine can decode the line, which includes its line feed.
pub(super) fn is_intact(line: &[u8]) -> bool {
    line.ends_with(b"\n") && serde_json::from_slice::<JsonEntry<'_>>(line).is_ok()
}

/// The part of a log that a reader needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogExtent {
    All,
    LastBytes(u64),
    LastLines(u64),
}

impl LogExtent {
    /// Returns the offset at which the extent begins in a file of this length, and leaves in `self`
    /// what the older files must add.
    fn take_from(&mut self, file: &File, length: u64) -> io::Result<u64> {
        match self {
            Self::All => Ok(0),
            Self::LastBytes(bytes) => {
                let taken = length.min(*bytes);
                *bytes -= taken;
                Ok(length - taken)
            }
            Self::LastLines(lines) => take_last_lines(file, length, lines),
        }
    }
}

/// Reads backwards, so that `--tail 10` costs one block of a large log.
fn take_last_lines(file: &File, length: u64, missing: &mut u64) -> io::Result<u64> {
    if *missing == 0 || length == 0 {
        return Ok(length);
    }

    // The line feed at the end of the file begins no line.
    let mut end = length - 1;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        let mut block = vec![0; usize::try_from(end - start).expect("a block fits into memory")];
        file.read_exact_at(&mut block, start)?;

        for feed in memchr::memrchr_iter(b'\n', &block) {
            *missing -= 1;
            if *missing == 0 {
                return Ok(start + feed as u64 + 1);
            }
        }
        end = start;
    }

    // No line feed precedes the first line.
    *missing -= 1;
    Ok(0)
}

/// Returns the `extent` of what the log at `path` and its rotated files have now. Later writes
/// and rotations do not change them. `file_count` includes the current file. Blocks.
pub(crate) fn open_json_files(
    path: &str,
    file_count: usize,
    mut extent: LogExtent,
) -> io::Result<JsonLines> {
    let mut lines: JsonLines = Box::new(io::empty());
    let mut inodes = BTreeSet::new();

    // A rotation moves each file to a higher number, so this order can meet a file twice, but
    // misses none.
    for number in 0..file_count.max(1) {
        let file = if number == 0 {
            Some(File::open(path)?)
        } else {
            ignore_not_found(File::open(format!("{path}.{number}")))?
        };
        let Some(mut file) = file else {
            if let Some(older) = open_compressed(&format!("{path}.{number}.gz"), extent)? {
                lines = Box::new(older.chain(lines));
            }
            continue;
        };

        let metadata = file.metadata()?;
        if inodes.insert(metadata.ino()) {
            let start = extent.take_from(&file, metadata.len())?;
            file.seek(SeekFrom::Start(start))?;
            lines = Box::new(file.take(metadata.len() - start).chain(lines));
        }
    }
    Ok(lines)
}

/// With `compress=true` the engine replaces each rotated file. Returns `None` if the file is missing
/// or not needed. Fails if only its end is needed, because gzip cannot be read backwards.
fn open_compressed(path: &str, extent: LogExtent) -> io::Result<Option<CompressedLog>> {
    let Some(file) = ignore_not_found(File::open(path))? else { return Ok(None) };

    match extent {
        LogExtent::All => Ok(Some(CompressedLog::new(file))),
        LogExtent::LastBytes(0) | LogExtent::LastLines(0) => Ok(None),
        LogExtent::LastBytes(_) | LogExtent::LastLines(_) => Err(io::ErrorKind::NotSeekable.into()),
    }
}

/// Appends entries without attributes.
pub(crate) fn write_json_lines(entries: &[u8], out: &mut Vec<u8>) {
    for (output, time, text) in timed_entries(entries) {
        let stream = if output == 2 { "stderr" } else { "stdout" };
        write_json_line(stream, time, text, out);
    }
}

pub(super) fn write_json_line(stream: &str, time: &str, text: &[u8], out: &mut Vec<u8>) {
    let entry =
        JsonEntry { log: String::from_utf8_lossy(text), stream, attrs: BTreeMap::new(), time };
    serde_json::to_writer(&mut *out, &entry).expect("an entry has only texts");
    out.push(b'\n');
}

pub(super) struct JsonScanner {
    input: JsonLines,
    filter: EntryFilter,
    /// Starts with the incomplete line of the previous block.
    block: Vec<u8>,
}

impl JsonScanner {
    pub(super) fn new(input: JsonLines, filter: EntryFilter) -> Self {
        Self { input, filter, block: Vec::new() }
    }

    /// Appends the entries of one block that pass. Returns `false` at the end of the input. Blocks.
    pub(super) fn scan_block(&mut self, chunk: &mut BytesMut) -> io::Result<bool> {
        self.block.reserve(CHUNK_BYTES);
        if (&mut self.input).take(BLOCK_BYTES).read_to_end(&mut self.block)? == 0 {
            return Ok(false);
        }

        let complete = memchr::memrchr(b'\n', &self.block).map_or(0, |feed| feed + 1);
        let lines = &self.block[..complete];
        if self.filter.may_match(lines) {
            let mut start = 0;
            for end in memchr::memchr_iter(b'\n', lines) {
                self.scan_line(&lines[start..end], chunk);
                start = end + 1;
            }
        }

        self.block.drain(..complete);
        if self.block.len() > LINE_BYTES_MAX {
            self.block.clear();
        }
        Ok(true)
    }

    /// Skips a line that is cut off: the first one of a kept log, or one that a full disk or a
    /// power cut has damaged.
    fn scan_line(&self, line: &[u8], chunk: &mut BytesMut) {
        if !self.filter.may_match(line) {
            return;
        }
        let Some(JsonEntry { log, stream, attrs, time }) = JsonEntry::parse(line) else {
            return;
        };

        let attributes =
            if self.filter.options.details { format_attributes(&attrs) } else { String::new() };
        let output = if stream == "stderr" { 2 } else { 1 };
        self.filter.put(output, &pad_time(time), attributes.as_bytes(), log.as_bytes(), chunk);
    }
}

fn format_attributes(attributes: &BTreeMap<String, String>) -> String {
    let encode = |text: &str| percent_encode(text).replace("%20", "+");
    let pairs =
        attributes.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    Vec::from_iter(pairs).join(",") + " "
}

/// The file omits the trailing zeros, and the engine's API has all nine decimals.
fn pad_time(time: &str) -> Cow<'_, str> {
    let Some(bare) = time.strip_suffix('Z') else { return time.into() };
    match bare.split_once('.').unwrap_or((bare, "")) {
        (_, fraction) if fraction.len() == 9 => time.into(),
        (seconds, fraction) => format!("{seconds}.{fraction:0<9}Z").into(),
    }
}

//! The logs of tasks on their way from an agent to a client of a manager.
//!
//! A *reading* is one client's request. The manager that answers it has the nodes concerned called through their sessions,
//! whichever managers hold those ([`LogSubscription`]). A node that is called connects to the manager that is named and posts to
//! `/logs?reading=ID`: the request body is frames of [`LogMessage`], the response body frames of [`LogCommand`]. The connection is
//! its own, since a client that reads slowly must hold up nothing but what it reads.
//!
//! What always holds: a node has sent no more than [`LogCommand::Credit`] allowed; so much is held by a manager for a client that
//! does not read, and no more.
//!
//! Entries are framed as the engine frames them: the output (1 or 2), three zero bytes, the length of the text in four bytes,
//! big-endian, and the text. See [`Entry`].

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use swarm_types::{ReadingId, RemoteManager, TaskId, Timestamp};

/// Bytes after which an agent sends what it has read of a log. One entry may be longer.
pub const CHUNK_BYTES: usize = 32 << 10;

/// Bytes of one entry's text at most. Engines cut lines at 16 KiB, plugins of theirs at a megabyte.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

/// Bytes of a frame of [`LogMessage`] at most: a piece, or one entry, and what is around it.
pub const LOG_MESSAGE_BYTES_MAX: usize = ENTRY_BYTES_MAX + CHUNK_BYTES + 1024;

/// Bytes before an entry's text.
const HEADER_BYTES: usize = 8;

/// Asks a node to come to a manager for a reading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSubscription {
    /// The reading.
    pub reading: ReadingId,
    /// Who answers the client.
    pub manager: RemoteManager,
}

/// The query of [`paths::LOGS`](crate::paths::LOGS).
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct LogQuery {
    pub reading: ReadingId,
}

/// What a manager says to a node that has come.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogCommand {
    /// Read these logs too.
    Read(Vec<TaskLog>),
    /// So many more bytes of entries may be sent, each piece counted as [`cost`] says. None may be at first.
    Credit(u32),
}

/// The log of one task, and which part of it is wanted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskLog {
    /// The task.
    pub task: TaskId,
    /// Which part.
    pub options: LogOptions,
}

/// Which part of a log is wanted, and how. Entries always begin with their time and a space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOptions {
    /// Goes on as long as the container runs.
    pub follow: bool,
    /// What it wrote to its standard output.
    pub stdout: bool,
    /// What it wrote to its standard error.
    pub stderr: bool,
    /// After the time come the attributes that the log driver keeps, `key=value` with commas between, and a space.
    pub details: bool,
    /// Nothing from before this time; unset for all.
    pub since: Timestamp,
    /// So many entries from the end; `None` for all.
    pub tail: Option<u64>,
    /// Whether the container has a terminal: the engine frames nothing then.
    pub tty: bool,
}

/// What a node says to a manager it has come to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogMessage {
    /// A piece of a task's log.
    Entries {
        /// The task.
        task: TaskId,
        /// Whole entries.
        #[serde(with = "serde_bytes")]
        entries: Vec<u8>,
    },
    /// No more comes of a task's log.
    Ended {
        /// The task.
        task: TaskId,
        /// Why it cannot be read; empty if it was.
        error: String,
    },
}

/// What a piece of so many bytes counts against [`LogCommand::Credit`]. A piece of one long entry counts as a full one, or it
/// could never be sent.
#[must_use]
pub fn cost(piece_bytes: usize) -> u32 {
    u32::try_from(piece_bytes.min(CHUNK_BYTES)).unwrap_or(u32::MAX)
}

/// Bytes that are no entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an entry of a log")]
pub struct InvalidEntry;

/// One entry: usually a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// 1 for standard output, 2 for standard error, 3 for an error of the daemon.
    pub output: u8,
    /// The text, its line feed included.
    pub text: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Takes the first entry off `bytes`; `None` if it is not there whole.
    ///
    /// # Errors
    /// [`InvalidEntry`] if the bytes cannot become one.
    pub fn take(bytes: &mut &'a [u8]) -> Result<Option<Self>, InvalidEntry> {
        let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [output @ 0..=3, 0, 0, 0, length @ ..] = *header else { return Err(InvalidEntry) };
        let length = u32::from_be_bytes(length) as usize;
        if length > ENTRY_BYTES_MAX {
            return Err(InvalidEntry);
        }
        let Some((text, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *bytes = rest;
        Ok(Some(Self { output, text }))
    }
}

/// Bytes of the whole entries at the beginning of `bytes`.
///
/// # Errors
/// [`InvalidEntry`] if what follows them cannot become one.
pub fn whole_entries(bytes: &[u8]) -> Result<usize, InvalidEntry> {
    let mut rest = bytes;
    while Entry::take(&mut rest)?.is_some() {}
    Ok(bytes.len() - rest.len())
}

/// Writes an entry whose text comes in parts.
///
/// # Panics
/// If the text is longer than four gigabytes.
pub fn put_entry(output: u8, text: &[&[u8]], out: &mut BytesMut) {
    let length: usize = text.iter().map(|part| part.len()).sum();
    out.reserve(HEADER_BYTES + length);
    out.put_slice(&[output, 0, 0, 0]);
    out.put_u32(u32::try_from(length).expect("texts are bounded"));
    text.iter().for_each(|part| out.put_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_as_they_are_written() {
        let mut bytes = BytesMut::new();
        put_entry(1, &[b"a ", b"line\n"], &mut bytes);
        put_entry(2, &[], &mut bytes);
        for cut in 0..15 {
            assert_eq!(whole_entries(&bytes[..cut]), Ok(0));
        }
        assert_eq!((whole_entries(&bytes[..15]), whole_entries(&bytes[..22]), whole_entries(&bytes)), (Ok(15), Ok(15), Ok(23)));
        let mut rest = &bytes[..];
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 1, text: b"a line\n" })));
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 2, text: b"" })));
        assert_eq!(Entry::take(&mut rest), Ok(None));
    }

    #[test]
    fn nonsense_is_no_entry() {
        for bad in [[4, 0, 0, 0, 0, 0, 0, 0], [1, 1, 0, 0, 0, 0, 0, 0], [1, 0, 0, 0, 1, 0, 0, 0], *b"2026-01-"] {
            assert_eq!(whole_entries(&bad), Err(InvalidEntry), "{bad:?}");
        }
    }

    #[test]
    fn a_long_entry_can_be_sent_within_the_smallest_allowance() {
        assert_eq!((cost(10), cost(ENTRY_BYTES_MAX)), (10, cost(CHUNK_BYTES)));
    }
}

//! The protocol that streams task logs from agents to a manager.
//!
//! The manager that receives a client's request serves it, whether or not it is the leader. It sends a [`LogSubscription`] to each node
//! through that node's session, which another manager may hold. The node then opens a dedicated connection to the serving manager, so that
//! a slow client blocks only its own logs. The node sends [`LogMessage`] frames and receives [`LogCommand`] frames.
//!
//! Invariant: a node sends no more than [`LogCommand::Credit`] has granted. This bounds the manager's buffer for a slow client.
//!
//! An [`Entry`] has the engine's framing: the stream number, three zero bytes, a four-byte big-endian length, and the text.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use swarm_types::{RemoteManager, SubscriptionId, TaskId, Timestamp};

/// An agent sends a chunk when it reaches this size. A single entry may be larger.
pub const CHUNK_BYTES: usize = 32 << 10;

/// The engine splits lines at 16 KiB, and log plugins at one megabyte.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

/// A chunk that ends with the largest entry, plus the envelope.
pub const LOG_MESSAGE_BYTES_MAX: usize = ENTRY_BYTES_MAX + CHUNK_BYTES + 1024;

const HEADER_BYTES: usize = 8;

/// Instructs a node to connect to `manager` and serve logs for one client request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSubscription {
    pub id: SubscriptionId,
    pub manager: RemoteManager,
}

/// The query of [`paths::LOGS`](crate::paths::LOGS).
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct LogSubscriptionQuery {
    pub id: SubscriptionId,
}

/// From the manager to the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogCommand {
    /// Adds these logs to the subscription.
    Read(Vec<TaskLog>),
    /// Grants this many more bytes, counted by [`cost`]. The initial credit is zero.
    Credit(u32),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskLog {
    pub task: TaskId,
    pub options: LogOptions,
}

/// The options of `docker logs`. Every entry starts with its timestamp and a space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOptions {
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Adds the log driver's attributes after the timestamp: comma-separated `key=value` pairs and a space.
    pub details: bool,
    /// The default value selects all entries.
    pub since: Timestamp,
    pub tail: Option<u64>,
    /// The engine does not frame the log of a container that has a terminal.
    pub tty: bool,
}

/// From the node to the manager.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogMessage {
    Entries {
        task: TaskId,
        /// Complete entries only.
        #[serde(with = "serde_bytes")]
        entries: Vec<u8>,
    },
    Ended {
        task: TaskId,
        /// Empty if the log was read to its end.
        error: String,
    },
}

/// Returns the credit that a chunk uses. An oversized chunk counts as a full one, because it could never be sent otherwise.
#[must_use]
pub fn cost(chunk_bytes: usize) -> u32 {
    u32::try_from(chunk_bytes.min(CHUNK_BYTES)).unwrap_or(u32::MAX)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an entry of a log")]
pub struct InvalidEntry;

/// One log entry, usually a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// 1 for standard output, 2 for standard error, 3 for an error of the daemon.
    pub output: u8,
    /// Includes the line feed.
    pub text: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Removes the first entry from `bytes`. Returns `None` if the entry is incomplete.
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

/// Writes one entry with the concatenation of `text`.
///
/// # Panics
/// If the text is longer than 4 GiB.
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
            let mut rest = &bytes[..cut];
            assert_eq!((Entry::take(&mut rest), rest.len()), (Ok(None), cut));
        }
        let mut rest = &bytes[..];
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 1, text: b"a line\n" })));
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 2, text: b"" })));
        assert_eq!(Entry::take(&mut rest), Ok(None));
    }

    #[test]
    fn an_invalid_header_is_an_error() {
        for bad in [[4, 0, 0, 0, 0, 0, 0, 0], [1, 1, 0, 0, 0, 0, 0, 0], [1, 0, 0, 0, 1, 0, 0, 0], *b"2026-01-"] {
            assert_eq!(Entry::take(&mut &bad[..]), Err(InvalidEntry), "{bad:?}");
        }
    }

    #[test]
    fn a_long_entry_costs_one_chunk() {
        assert_eq!((cost(10), cost(ENTRY_BYTES_MAX)), (10, cost(CHUNK_BYTES)));
    }
}

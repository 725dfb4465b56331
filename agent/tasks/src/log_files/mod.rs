//! Searches the logs of tasks on this host, and keeps those of removed containers. The executor and
//! the reader of logs use it.
//!
//! Invariants:
//! - All searches together use at most half of the cores, and take turns, so no pattern stalls the
//!   node or another search.
//! - A search holds one block of its log in memory, and stops when its stream is dropped.
//! - A damaged line hides no other line.
//! - The kept logs are bounded in bytes, number and age (`retention.rs`). A failure to keep a log
//!   never prevents a removal.

mod archive;
mod compressed;
mod filter;
mod json_lines;
mod local_records;
mod retention;
mod search;

pub use archive::LogArchive;
pub(crate) use archive::{EndedTask, KEPT_BYTES_PER_LOG};
pub(crate) use compressed::has_compressed_files;
pub(crate) use filter::{EntryFilter, timed_entries};
pub(crate) use json_lines::{JsonLines, LogExtent, open_json_files, write_json_lines};
pub(crate) use local_records::open_local_files;
pub(crate) use search::{count_lines_after_damage, filter_chunks, read_json_lines, read_tail};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use swarm_host::engine_error::ExecutorError;

/// Each chunk has complete entries. The stream ends after an error.
pub type LogChunks = BoxStream<'static, Result<Bytes, ExecutorError>>;

#[cfg(test)]
mod tests;

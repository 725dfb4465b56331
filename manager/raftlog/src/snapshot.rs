//! Stores snapshots as plain files that are encrypted in chunks, and written and read as streams.
//!
//! ```text
//! magic (8) | file id (16) | key id (16) | record: meta | record: chunk 0 | … | record: last chunk
//! record = length (4, big-endian) | sealed bytes
//! ```
//!
//! Each record's label holds the file id and the chunk number, and the last chunk has its own kind.
//! So a reader detects chunks that were reordered, swapped between files or cut off.

mod error;
mod reader;
mod sink;
mod store;
mod writer;

pub use error::SnapshotError;
pub use reader::SnapshotReader;
pub use sink::SnapshotSink;
pub use store::{SnapshotStore, StoredSnapshot};
pub use writer::SnapshotWriter;

use crate::seal::{KeyId, Label, RecordKind};

const MAGIC: &[u8; 8] = b"SWRMSNP1";
/// Content bytes per record. A reader or writer holds one or two chunks in memory.
const CHUNK_BYTES: usize = 1024 * 1024;
/// Limits the metadata (log id and membership), which normally takes a few kilobytes.
const META_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The capacity of the channel to or from a background thread.
const CHUNKS_QUEUED_MAX: usize = 4;

/// A random id that binds chunks to their file.
type FileId = [u8; 16];

fn meta_label(file_id: &FileId) -> Label<'_> {
    Label { kind: RecordKind::SnapshotHead, number: 0, owner: file_id }
}

fn chunk_label(file_id: &FileId, number: u64, last: bool) -> Label<'_> {
    Label {
        kind: if last { RecordKind::SnapshotLastChunk } else { RecordKind::SnapshotChunk },
        number,
        owner: file_id,
    }
}

/// Bytes before the first record.
const PREAMBLE_BYTES: usize = MAGIC.len() + size_of::<FileId>() + size_of::<KeyId>();

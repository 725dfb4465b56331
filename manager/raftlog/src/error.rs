//! Defines the errors of the log, and decides which of them require a rebuild.

use std::path::PathBuf;
use std::sync::Arc;

use crate::backend::MetaKey;
use crate::codec::DecodeError;
use crate::files::FileError;

/// The log could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    File(#[from] FileError),
    /// The database is open elsewhere, in this process or another one.
    #[error("log database in {path} is in use")]
    InUse { path: PathBuf },
    /// sled rejected an operation for a reason other than I/O or damage.
    #[error("log database in {path} refused to {action}: {reason}")]
    Refused { action: &'static str, path: PathBuf, reason: String },
    /// sled reported damaged pages, by an error or (more often) by a panic.
    #[error("log database in {path} is damaged, found when trying to {action}: {reason}")]
    Damaged { action: &'static str, path: PathBuf, reason: String },
    /// The database opened in an earlier state and lacks data that was durable.
    #[error("log database in {path} went back in time: {lost} is lost")]
    Reverted { lost: String, path: PathBuf },
    #[error("log entry {index} in {path} is incomplete or fails authentication")]
    Corrupt { index: u64, path: PathBuf },
    #[error("record {record} in {path} fails authentication")]
    CorruptMeta { record: MetaKey, path: PathBuf },
    #[error("log in {path} has a hole: entry {expected} is missing{}", found_text(*.found))]
    Hole { expected: u64, found: Option<u64>, path: PathBuf },
    #[error("entry {given} cannot follow: the log in {path} continues at {expected}")]
    NotConsecutive { expected: u64, given: u64, path: PathBuf },
    #[error("log in {path} was encrypted with another data key")]
    WrongKey { path: PathBuf },
    #[error("log in {path} has layout {found}, this version supports {known}")]
    Layout { found: u8, known: u8, path: PathBuf },
    /// An entry is larger than [`ENTRY_BYTES_MAX`](swarm_types::limits::ENTRY_BYTES_MAX).
    #[error("log entry {index} is {bytes} bytes long, the limit is {bytes_max}")]
    TooLarge { index: u64, bytes: usize, bytes_max: usize },
    #[error("log entry {index} cannot be encoded")]
    Encode {
        index: u64,
        #[source]
        source: rmp_serde::encode::Error,
    },
    /// The entry is authentic, but this version cannot decode it.
    #[error("log entry {index} in {path} cannot be decoded")]
    Decode {
        index: u64,
        path: PathBuf,
        #[source]
        source: DecodeError,
    },
    #[error("record {record} in {path} cannot be decoded")]
    DecodeMeta {
        record: MetaKey,
        path: PathBuf,
        #[source]
        source: DecodeError,
    },
    /// The log was closed, or stopped writing after an earlier failure.
    #[error("log in {path} is stopped")]
    Stopped {
        path: PathBuf,
        /// The failure that stopped the log; `None` after a clean close.
        #[source]
        source: Option<Arc<LogError>>,
    },
}

impl LogError {
    /// Whether data is permanently lost, so that this member must be rebuilt from its peers.
    ///
    /// A restart or the operator can fix the other errors (full disk, wrong key file, older
    /// binary). A wipe would destroy good data.
    pub fn needs_rebuild(&self) -> bool {
        match self {
            LogError::Damaged { .. }
            | LogError::Reverted { .. }
            | LogError::Corrupt { .. }
            | LogError::CorruptMeta { .. }
            | LogError::Hole { .. } => true,
            LogError::File(_)
            | LogError::InUse { .. }
            | LogError::Refused { .. }
            | LogError::NotConsecutive { .. }
            | LogError::WrongKey { .. }
            | LogError::Layout { .. }
            | LogError::TooLarge { .. }
            | LogError::Encode { .. }
            | LogError::Decode { .. }
            | LogError::DecodeMeta { .. } => false,
            LogError::Stopped { source, .. } => {
                source.as_ref().is_some_and(|cause| cause.needs_rebuild())
            }
        }
    }
}

fn found_text(found: Option<u64>) -> String {
    found.map(|index| format!(", entry {index} is in its place")).unwrap_or_default()
}

//! Defines the errors of snapshot files, and decides which of them require a rebuild.

use std::io;
use std::path::{Path, PathBuf};

use crate::codec::DecodeError;
use crate::files::FileError;

/// A snapshot could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("chunk {chunk_index} of snapshot {path} fails authentication")]
    Corrupt { chunk_index: u64, path: PathBuf },
    #[error("metadata of snapshot {path} fails authentication")]
    CorruptMeta { path: PathBuf },
    #[error("snapshot {path} does not end with its last chunk")]
    WrongLength { path: PathBuf },
    #[error("{path} is not a snapshot of a known version")]
    NotASnapshot { path: PathBuf },
    #[error("snapshot {path} was encrypted with another data key")]
    WrongKey { path: PathBuf },
    /// The metadata is authentic, but this version cannot decode it.
    #[error("metadata of snapshot {path} cannot be decoded")]
    DecodeMeta {
        path: PathBuf,
        #[source]
        source: DecodeError,
    },
    #[error("metadata of snapshot {path} cannot be encoded")]
    EncodeMeta {
        path: PathBuf,
        #[source]
        source: rmp_serde::encode::Error,
    },
    /// The background thread is gone because the runtime is shutting down.
    #[error("work on snapshots in {path} was stopped")]
    Stopped { path: PathBuf },
}

impl SnapshotError {
    /// Whether the file is permanently lost, so that this member must be rebuilt from its peers.
    pub fn needs_rebuild(&self) -> bool {
        match self {
            SnapshotError::Corrupt { .. }
            | SnapshotError::CorruptMeta { .. }
            | SnapshotError::WrongLength { .. }
            | SnapshotError::NotASnapshot { .. } => true,
            SnapshotError::File(_)
            | SnapshotError::WrongKey { .. }
            | SnapshotError::DecodeMeta { .. }
            | SnapshotError::EncodeMeta { .. }
            | SnapshotError::Stopped { .. } => false,
        }
    }

    pub(super) fn stopped(path: &Path) -> Self {
        SnapshotError::Stopped { path: path.to_path_buf() }
    }
}

/// For `std::io::Read` and `Write`; the snapshot error is the source.
impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        let kind = match &error {
            SnapshotError::File(error) => error.source.kind(),
            SnapshotError::Stopped { .. } => io::ErrorKind::BrokenPipe,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, error)
    }
}

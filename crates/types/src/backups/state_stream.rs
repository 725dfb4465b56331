//! Defines the backup stream that `POST /swarm/backup` returns and `POST /swarm/restore` takes.
//!
//! The stream is one line of JSON ([`BackupHeader`]), a snapshot of the state, and [`TRAILER`]. It
//! contains secrets in clear text. The CLI compresses and encrypts it.

use super::{BackupKey, BackupTarget};
use crate::{ClusterId, Timestamp};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Read as _};

/// The layout of the stream that this build writes.
pub const FORMAT: u32 = 1;
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Ends a complete stream, so that a client can detect truncation without decoding the state.
pub const TRAILER: &[u8] = b"\nend of swarm backup\n";
/// The agent appends it to all input of a restoring manager, for `swarm restore --hosts-gone`.
pub const HOSTS_GONE: &[u8] = b"\nthe former hosts are gone\n";
/// A longer first line is not a header.
const HEADER_BYTES_MAX: u64 = 64 << 10;

/// The origin of a backup, and the number of its objects by kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupHeader {
    /// The layout of the stream. This release writes 1.
    pub format: u32,
    /// The version of the manager that wrote the backup.
    pub version: String,
    pub created_at: Timestamp,
    #[serde(rename = "ClusterID")]
    pub cluster_id: ClusterId,
    /// The backup contains the Raft log up to this index.
    pub index: u64,
    pub nodes: usize,
    pub services: usize,
    pub tasks: usize,
    pub networks: usize,
    pub secrets: usize,
    pub configs: usize,
}

/// Starts the cluster of a backup in a target, with its volumes and images.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ClusterRestore {
    /// It replaces the target that the backup has stored.
    pub target: BackupTarget,
    pub key: BackupKey,
    /// Selects the newest state until this time, in place of the newest of all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// Makes the cluster a rehearsal that runs only these stacks. The list may be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<std::collections::BTreeSet<String>>,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupHeaderError {
    #[error("could not read the backup")]
    Io(#[from] io::Error),
    #[error("the content is not a backup of a swarm")]
    NotBackup,
    /// This build would drop the fields that it does not know.
    #[error(
        "the backup was written by the newer version {version} (format {format}); this is version \
         {VERSION}, upgrade it first"
    )]
    Newer { version: String, format: u32 },
}

impl BackupHeader {
    /// Consumes the first line of a stream that this build can restore.
    pub fn read(input: &mut impl BufRead) -> Result<Self, BackupHeaderError> {
        let header = Self::read_any_version(input)?;

        let numbers = |version: &str| {
            version
                .split(['.', '-', '+'])
                .take(3)
                .map(|part| part.parse().ok())
                .collect::<Vec<Option<u64>>>()
        };
        if numbers(&header.version) > numbers(VERSION) {
            return Err(BackupHeaderError::Newer {
                version: header.version,
                format: header.format,
            });
        }
        Ok(header)
    }

    /// Like [`Self::read`], but accepts a newer version with the same format. A scheduled backup
    /// must survive an upgrade of the manager.
    pub fn read_any_version(input: &mut impl BufRead) -> Result<Self, BackupHeaderError> {
        /// The fields that every future format keeps.
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Origin {
            format: u32,
            version: String,
        }

        let mut line = Vec::new();
        input.take(HEADER_BYTES_MAX).read_until(b'\n', &mut line)?;

        let Origin { format, version } =
            serde_json::from_slice(&line).map_err(|_| BackupHeaderError::NotBackup)?;
        if format > FORMAT {
            return Err(BackupHeaderError::Newer { version, format });
        }

        serde_json::from_slice(&line).map_err(|_| BackupHeaderError::NotBackup)
    }
}

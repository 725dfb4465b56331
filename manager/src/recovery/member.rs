//! Stores this manager's Raft id and its progress in joining or rebuilding, in `member.json`.
//!
//! The file is replaced atomically. An unfinished cluster creation restarts from scratch. An
//! unfinished join or rebuild is retried under the same id.

use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::{fs, io, path::Path};
use swarm_files::{Durability, FileMode, Format, OnDamage, damaged, declare_record};

/// The file name in the state directory.
pub const FILE: &str = "member.json";

/// The newest format of the state directory that this release reads.
///
/// A release writes a higher `format` to the member file before it stores anything that the
/// previous release cannot read. The previous release could not otherwise distinguish a new cipher
/// or snapshot header from damage. `upgrade.rs` lists the formats.
pub(super) const DIRECTORY_FORMAT: u32 = 2;

declare_record! {
    /// The log and the vote belong to the Raft id in this file.
    const MEMBER: Record<WithFormat<MemberFile>> = Record {
        format: Format::custom(encode_file, decode_file),
        mode: FileMode::Umask,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

#[derive(Serialize, Deserialize)]
struct WithFormat<T> {
    format: Option<u32>,
    #[serde(flatten)]
    fields: T,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFile {
    pub raft_id: u64,
    /// Whether the manager has become a voter.
    pub finished: bool,
    /// Set while the manager restores a damaged state from the other managers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Rebuild>,
    /// Set while `--force-new-cluster` is in progress.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forcing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// A description of the damage.
    pub reason: String,
    /// The addresses of the managers to join.
    pub managers: Vec<String>,
    /// Set until the damaged state has been moved. Nothing may be opened before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<SetAsideTarget>,
}

/// The destination of a damaged log and its snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAsideTarget {
    /// A subdirectory of the state directory.
    pub directory: String,
    /// Whether to keep the files. The state of a member that never finished joining is worthless.
    pub keep: bool,
}

impl MemberFile {
    /// Creates a member with a new random id. Ids are never reused.
    #[must_use]
    pub fn new(rebuild: Option<Rebuild>) -> Self {
        Self { raft_id: rand::random::<u64>() >> 1 | 1, finished: false, rebuild, forcing: false }
    }

    /// Returns `None` before the first start, and [`io::ErrorKind::InvalidData`] for a malformed
    /// file. Returns [`io::ErrorKind::Unsupported`] for a directory of a newer format.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        Ok(MEMBER.load(&dir.join(FILE))?.map(|file| file.fields))
    }

    /// Replaces the file durably.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        let file = WithFormat { format: Some(DIRECTORY_FORMAT), fields: self.clone() };

        fs::create_dir_all(dir)?;
        MEMBER.save(&dir.join(FILE), &file)
    }

    /// Returns the format that the file names.
    pub(super) fn load_format(dir: &Path) -> io::Result<Option<u32>> {
        Ok(MEMBER.load(&dir.join(FILE))?.and_then(|file| file.format))
    }
}

fn encode_file(file: &WithFormat<MemberFile>) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(file)?)
}

fn decode_file(bytes: &[u8]) -> io::Result<WithFormat<MemberFile>> {
    // The fields of a newer format must not count as damage.
    let header: WithFormat<IgnoredAny> = serde_json::from_slice(bytes).map_err(damaged)?;
    if let Some(format) = header.format
        && format > DIRECTORY_FORMAT
    {
        let message = format!(
            "a newer release wrote this state in format {format}: install that release again"
        );
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    }

    let fields = serde_json::from_slice(bytes).map_err(damaged)?;
    Ok(WithFormat { format: header.format, fields })
}

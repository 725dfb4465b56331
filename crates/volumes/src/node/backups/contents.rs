//! Says what a snapshot holds. A label beside those of the volume stores it.

use crate::error::{Result, refused};
use swarm_types::Labels;

const LABEL: &str = "com.docker.swarm.backup-contents";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SnapshotContents {
    /// `disk_bytes` is the space that a restore needs.
    Directory { disk_bytes: u64 },
    /// A directory whose only entry is the source of a bind.
    File { disk_bytes: u64 },
    /// The files of the volume as a tar archive. The values are those of the root, which an archive
    /// may lack.
    Archive { uid: u32, gid: u32, mode: u32 },
    /// A file that only its database can load.
    Dump { source: String },
}

impl SnapshotContents {
    pub(super) fn add_to(&self, mut labels: Labels) -> Labels {
        let text = match self {
            Self::Directory { disk_bytes } => format!("directory {disk_bytes}"),
            Self::File { disk_bytes } => format!("file {disk_bytes}"),
            Self::Archive { uid, gid, mode } => format!("archive {uid} {gid} {mode}"),
            Self::Dump { source } => format!("dump {source}"),
        };

        labels.insert(LABEL.to_owned(), text);
        labels
    }

    pub(super) fn take_from(labels: &mut Labels) -> Result<Self> {
        let text = labels.remove(LABEL).unwrap_or_default();
        let (kind, rest) = text.split_once(' ').unwrap_or((&text, ""));
        let numbers: Vec<u64> = rest.split(' ').map_while(|number| number.parse().ok()).collect();

        match (kind, &numbers[..]) {
            ("directory", &[disk_bytes]) => Ok(Self::Directory { disk_bytes }),
            ("file", &[disk_bytes]) => Ok(Self::File { disk_bytes }),
            ("archive", &[uid, gid, mode]) => {
                Ok(Self::Archive { uid: uid as u32, gid: gid as u32, mode: mode as u32 })
            }
            ("dump", _) => Ok(Self::Dump { source: rest.to_owned() }),
            _ => Err(refused(
                "the snapshot is not that of a volume, or a later release has written it",
            )),
        }
    }
}

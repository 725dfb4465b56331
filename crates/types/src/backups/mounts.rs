//! Describes the file systems from which a backup has read its files.
//!
//! For example, `/mnt/nas/photos` is on NFS. After a reboot the host has failed to mount it, and
//! the path is an empty directory of its own disk. The next backup knows what the last one has
//! found, and fails.

use crate::Labels;
use serde::{Deserialize, Serialize};

/// The state stores the mounts of each source. A backup ignores any further ones.
pub const SOURCE_MOUNTS_MAX: usize = 16;
/// The kernel's limit for a path.
const POINT_BYTES_MAX: usize = 4096;
const LABEL: &str = "com.docker.swarm.backup-mounts";

/// A mount of the host that has the files of a source, or a part of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceMount {
    pub point: String,
    pub is_network: bool,
}

impl SourceMount {
    /// Stores the mounts in the labels of a snapshot.
    pub fn add_to(mounts: &[Self], labels: &mut Labels) {
        if mounts.is_empty() {
            labels.remove(LABEL);
        } else {
            let text = serde_json::to_string(mounts).expect("a mount is plain data");
            labels.insert(LABEL.to_owned(), text);
        }
    }

    /// Returns nothing for a missing or invalid label. The result is bounded, because a node has
    /// written the label.
    pub fn take_from(labels: &mut Labels) -> Vec<Self> {
        let Some(text) = labels.remove(LABEL) else { return Vec::new() };

        let mut mounts: Vec<Self> = serde_json::from_str(&text).unwrap_or_default();
        mounts.retain(|mount| mount.point.len() <= POINT_BYTES_MAX);
        mounts.truncate(SOURCE_MOUNTS_MAX);
        mounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_mounts_travels_in_the_labels() {
        let mounts = vec![SourceMount { point: "/mnt/a b".into(), is_network: true }; 99];
        let mut labels = Labels::new();

        SourceMount::add_to(&mounts, &mut labels);

        assert_eq!(SourceMount::take_from(&mut labels), mounts[..SOURCE_MOUNTS_MAX]);
        assert!(labels.is_empty());
    }
}

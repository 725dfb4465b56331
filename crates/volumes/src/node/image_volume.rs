//! Records which slot keeps the volume of an image's `VOLUME`, and tells whether a task has written
//! in it. The record is beside the data, so the engine removes it with the volume.
//!
//! For example, the image of `blog` brings 3000 files at `/var/www`. They are the *seed* of the
//! volume. One upload makes the volume differ from its seed, and it is then worth keeping.

use super::{
    directories::{open_data, open_parent, read_beside},
    identity::VolumeDirectory,
};
use crate::{
    error::{Result, refused},
    tree::walk,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{io::Read as _, os::unix::fs::MetadataExt as _, path::Path, sync::Mutex, time::Duration};
use swarm_files::{
    Durability, FileMode, Format, OnDamage, beneath::Inode, declare_record, ignore_not_found,
};
use swarm_types::{Timestamp, anonymous_volumes::LEFT_VOLUME_LIFETIME};

const FILE_NAME: &str = "swarm-slot";
/// A container may never start, and its volume then counts as left.
const RESERVATION_MAX: Duration = Duration::from_secs(120);

declare_record! {
    /// Without its record, a volume is neither mounted nor deleted.
    const SLOT_RECORD: Record<ImageVolumeRecord> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

/// One path in the containers of one slot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotPath {
    /// The stacks `shop` and `shop_eu` may each have had a service `shop_eu_db`.
    pub stack: Option<String>,
    /// `SERVICE.SLOT`, as in the name of a container.
    pub slot: String,
    pub target: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageVolumeRecord {
    pub owner: SlotPath,
    /// The volume is stale for a slot that has come back to this node after this time.
    pub arrived_at: Timestamp,
    /// The id of the image of the last container that got the volume.
    pub image: String,
    /// `None` if the agent has not seen the volume before its first use.
    pub seed: Option<Seed>,
    /// The last start or exit of a container with the volume, or zero.
    pub ran_at: Timestamp,
    /// `None` while a container runs on the volume, or is about to do so for the first time.
    pub left_at: Option<Timestamp>,
    /// When a container that has yet to run got the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_at: Option<Timestamp>,
}

impl ImageVolumeRecord {
    /// Returns `None` also for a volume that the cluster has recorded since, for example because a
    /// spec mounts it by its name.
    pub fn read(mountpoint: &Path) -> Result<Option<Self>> {
        match VolumeDirectory::read(mountpoint)? {
            Some(directory) if directory.marker.is_none() => {
                Ok(read_beside(&SLOT_RECORD, mountpoint, FILE_NAME)?)
            }
            _ => Ok(None),
        }
    }

    /// Stores what `edit` makes of the present record. `None` changes nothing. Returns the record
    /// that the volume then has.
    pub fn update(
        mountpoint: &Path,
        edit: impl FnOnce(Option<Self>) -> Option<Self>,
    ) -> Result<Option<Self>> {
        // A task exits while its successor is created.
        static WRITE_LOCK: Mutex<()> = Mutex::new(());
        let _writing = WRITE_LOCK.lock().expect("the lock is not poisoned");

        // The agent cannot see the engine's files, or the volume is gone.
        let Some((parent, _)) = ignore_not_found(open_parent(mountpoint))? else { return Ok(None) };

        let stored = Self::read(mountpoint)?;
        let Some(edited) = edit(stored.clone()) else { return Ok(stored) };
        if stored.as_ref() != Some(&edited) {
            SLOT_RECORD.save_in(&parent, FILE_NAME, &edited)?;
        }
        Ok(Some(edited))
    }

    /// Whether the volume has anything but its seed. Visits at most one entry more than the seed
    /// has, and reads no file.
    pub fn is_written(&self, mountpoint: &Path) -> Result<bool> {
        let root = open_data(mountpoint)?;
        let Some(seed) = self.seed else { return Ok(!root.is_empty()?) };

        let mut entries = 0_u64;
        let mut stamps = 0_u128;
        let walked = walk(&root, &mut |path, inode| {
            entries += 1;
            if entries > seed.entries {
                return Err(refused("the volume has more entries than its seed"));
            }

            if !inode.metadata.is_dir() {
                stamps = stamps.wrapping_add(digest_stamp(path, inode));
            }
            Ok(())
        });

        if entries > seed.entries {
            return Ok(true);
        }
        walked?;
        Ok(stamps != seed.stamps)
    }

    /// Whether the next container of the slot is about to run on the volume.
    #[must_use]
    pub fn is_reserved(&self, now: Timestamp) -> bool {
        self.reserved_at.is_some_and(|at| now < at.after(RESERVATION_MAX))
    }

    /// Returns the time until which the node keeps a written volume that no container runs on.
    pub fn kept_until(&self, mountpoint: &Path) -> Result<Option<Timestamp>> {
        match self.left_at {
            Some(at) if self.is_written(mountpoint)? => Ok(Some(at.after(LEFT_VOLUME_LIFETIME))),
            _ => Ok(None),
        }
    }
}

/// The files that the engine has copied from an image into a new volume. The digests are sums, so
/// the order of a directory does not matter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// Includes the directories and the root.
    pub entries: u64,
    /// Covers the paths and the contents of the files, and is zero without any. Times and owners do
    /// not count, because each build changes them.
    pub contents: u128,
    /// Covers the paths, the sizes and the modification times of the files.
    pub stamps: u128,
    /// Covers the paths, the owners and the modes of all entries.
    pub layout: u128,
}

impl Seed {
    /// Reads a volume on which no container has run.
    pub fn read(mountpoint: &Path) -> Result<Self> {
        let mut seed = Self::default();
        walk(&open_data(mountpoint)?, &mut |path, inode| {
            seed.entries += 1;
            seed.layout = seed.layout.wrapping_add(digest_layout(path, inode));
            if !inode.metadata.is_dir() {
                seed.contents = seed.contents.wrapping_add(digest_contents(path, inode)?);
                seed.stamps = seed.stamps.wrapping_add(digest_stamp(path, inode));
            }
            Ok(())
        })?;

        Ok(seed)
    }

    #[must_use]
    pub fn has_files(&self) -> bool {
        self.contents != 0
    }
}

fn digest_contents(path: &[u8], inode: &Inode) -> Result<u128> {
    let mut hasher = Sha256::new().chain_update(path).chain_update([0]);

    if inode.metadata.is_symlink() {
        hasher.update(inode.link_target()?);
    } else if inode.metadata.is_file() {
        let mut file = inode.open()?;
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..length]);
        }
    }

    Ok(finish(hasher))
}

fn digest_stamp(path: &[u8], inode: &Inode) -> u128 {
    let metadata = &inode.metadata;
    let hasher = Sha256::new()
        .chain_update(metadata.len().to_be_bytes())
        .chain_update(metadata.mtime().to_be_bytes())
        .chain_update(metadata.mtime_nsec().to_be_bytes())
        .chain_update(path);
    finish(hasher)
}

fn digest_layout(path: &[u8], inode: &Inode) -> u128 {
    let metadata = &inode.metadata;
    let hasher = Sha256::new()
        .chain_update(metadata.uid().to_be_bytes())
        .chain_update(metadata.gid().to_be_bytes())
        .chain_update(metadata.mode().to_be_bytes())
        .chain_update(path);
    finish(hasher)
}

fn finish(hasher: Sha256) -> u128 {
    u128::from_be_bytes(*hasher.finalize().first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CopyMarker;
    use std::{fs, path::PathBuf};

    fn create_volume(files: &[(&str, &str)]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let mountpoint = dir.path().join("_data");
        fs::create_dir_all(mountpoint.join("lib")).unwrap();
        for (name, text) in files {
            fs::write(mountpoint.join(name), text).unwrap();
        }

        (dir, mountpoint)
    }

    #[test]
    fn only_names_and_contents_tell_two_seeds_apart() {
        let read = |files| Seed::read(&create_volume(files).1).unwrap();

        let first = read(&[("lib/app", "one")]);

        assert_eq!(first.contents, read(&[("lib/app", "one")]).contents);
        assert_ne!(first.contents, read(&[("lib/app", "two")]).contents);
        assert_ne!(first.contents, read(&[("app", "one")]).contents);
        assert!(first.has_files() && !read(&[]).has_files());
    }

    #[test]
    fn a_new_a_changed_and_a_deleted_file_are_writes() {
        let writes: [fn(&Path); 3] = [
            |root| fs::write(root.join("lib/upload"), "").unwrap(),
            |root| fs::write(root.join("lib/app"), "edited").unwrap(),
            |root| fs::remove_file(root.join("lib/app")).unwrap(),
        ];
        for write in writes {
            let (_dir, mountpoint) = create_volume(&[("lib/app", "one")]);
            let seed = Some(Seed::read(&mountpoint).unwrap());
            let record = ImageVolumeRecord { seed, ..ImageVolumeRecord::default() };
            assert!(!record.is_written(&mountpoint).unwrap());

            write(&mountpoint);

            assert!(record.is_written(&mountpoint).unwrap());
        }
    }

    #[test]
    fn a_volume_that_the_cluster_has_recorded_belongs_to_no_slot() {
        let (_dir, mountpoint) = create_volume(&[("table", "row")]);
        let seed = Some(Seed::read(&mountpoint).unwrap());
        let record = ImageVolumeRecord { seed, ..ImageVolumeRecord::default() };
        ImageVolumeRecord::update(&mountpoint, |_| Some(record.clone())).unwrap();
        assert_eq!(ImageVolumeRecord::read(&mountpoint).unwrap(), Some(record));

        CopyMarker::default().write(&mountpoint).unwrap();

        assert_eq!(ImageVolumeRecord::read(&mountpoint).unwrap(), None);
    }
}

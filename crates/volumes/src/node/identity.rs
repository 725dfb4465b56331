//! Tells a recorded volume from a later one with its name. The marker is beside the data, so the engine removes it with the volume.

use super::{
    engine::EngineVolume,
    receipt::{FormerMarker, last_sent_attempt},
};
use crate::error::Result;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path, sync::Mutex};
use swarm_files::{Durability, FileMode, ignore_not_found, replace_file, sync_dir};

const FILE_NAME: &str = "swarm-copy";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMarker {
    /// The Unix time at which another copy took the place of this one, or zero.
    pub superseded_at_ms: u64,
}

impl CopyMarker {
    pub fn write(self, mountpoint: &Path) -> io::Result<()> {
        // An import and the agent's check may write the same marker.
        static WRITE_LOCK: Mutex<()> = Mutex::new(());
        let _writing = WRITE_LOCK.lock().expect("the lock is not poisoned");
        let bytes = rmp_serde::to_vec_named(&self).expect("a marker is plain data");
        replace_file(&mountpoint.with_file_name(FILE_NAME), &bytes, FileMode::Private, Durability::Synced)?;
        // The engine does not sync the name of a new volume.
        mountpoint.ancestors().nth(2).map_or(Ok(()), sync_dir)
    }
}

impl FormerMarker {
    pub(super) fn read(mountpoint: &Path) -> Result<Self> {
        let marker = VolumeDirectory::read(mountpoint)?.and_then(|directory| directory.marker);
        Ok(marker.map_or(Self::Absent, |CopyMarker { superseded_at_ms }| Self::Present { superseded_at_ms }))
    }

    pub(super) fn write(self, mountpoint: &Path) -> io::Result<()> {
        match self {
            Self::Absent => swarm_files::remove_if_exists(&mountpoint.with_file_name(FILE_NAME)),
            Self::Present { superseded_at_ms } => CopyMarker { superseded_at_ms }.write(mountpoint),
        }
    }
}

/// What the directory of a local volume shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeDirectory {
    /// The receipt of a sent move counts as a marker. Its attempt is the start of the move in milliseconds.
    pub marker: Option<CopyMarker>,
    pub is_empty: bool,
}

impl VolumeDirectory {
    /// Returns `None` if this process cannot see the engine's directory. A damaged marker still identifies its volume.
    pub fn read(mountpoint: &Path) -> Result<Option<Self>> {
        if mountpoint.parent().is_none_or(|directory| fs::read_dir(directory).is_err()) {
            return Ok(None);
        }
        let bytes = ignore_not_found(fs::read(mountpoint.with_file_name(FILE_NAME)))?;
        let noted = bytes.map(|bytes| rmp_serde::from_slice::<CopyMarker>(&bytes).unwrap_or_default().superseded_at_ms);
        let marker = noted.max(last_sent_attempt(mountpoint)?).map(|superseded_at_ms| CopyMarker { superseded_at_ms });
        let volume = EngineVolume { mountpoint: mountpoint.into(), ..EngineVolume::default() };
        Ok(Some(Self { marker, is_empty: volume.is_empty().unwrap_or(false) }))
    }
}

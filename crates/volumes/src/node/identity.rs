//! Tells a recorded volume from a later one with its name. The marker is beside the data, so the
//! engine removes it with the volume.

use super::{
    blank::is_blank_directory,
    directories::{open_data, open_parent, read_beside},
    receipt::{FormerMarker, last_sent_attempt},
};
use crate::error::Result;
use serde::{Deserialize, Serialize};
use std::{io, path::Path, sync::Mutex};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record, ignore_not_found};

const FILE_NAME: &str = "swarm-copy";

declare_record! {
    /// A damaged marker still identifies its volume.
    const COPY_MARKER: Record<CopyMarker> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Assume(CopyMarker::default),
    };
}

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

        let (parent, _) = open_parent(mountpoint)?;
        COPY_MARKER.save_in(&parent, FILE_NAME, &self)?;

        // The engine does not sync the name of a new volume.
        let (volumes, _) = open_parent(mountpoint.parent().unwrap_or(mountpoint))?;
        volumes.sync()
    }
}

impl FormerMarker {
    pub(super) fn read(mountpoint: &Path) -> Result<Self> {
        let marker = VolumeDirectory::read(mountpoint)?.and_then(|directory| directory.marker);
        match marker {
            Some(CopyMarker { superseded_at_ms }) => Ok(Self::Present { superseded_at_ms }),
            None => Ok(Self::Absent),
        }
    }

    pub(super) fn write(self, mountpoint: &Path) -> io::Result<()> {
        match self {
            Self::Absent => {
                let removed =
                    open_parent(mountpoint).and_then(|(parent, _)| parent.remove_file(FILE_NAME));
                ignore_not_found(removed).map(drop)
            }
            Self::Present { superseded_at_ms } => CopyMarker { superseded_at_ms }.write(mountpoint),
        }
    }
}

/// What the directory of a local volume shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeDirectory {
    /// The receipt of a sent move counts as a marker. Its attempt is the start of the move in
    /// milliseconds.
    pub marker: Option<CopyMarker>,
    /// See [`is_blank_directory`].
    pub is_empty: bool,
}

impl VolumeDirectory {
    /// Returns `None` if this process cannot see the engine's directory.
    pub fn read(mountpoint: &Path) -> Result<Option<Self>> {
        if open_parent(mountpoint).and_then(|(parent, _)| parent.open_handle()).is_err() {
            return Ok(None);
        }

        let noted =
            read_beside(&COPY_MARKER, mountpoint, FILE_NAME)?.map(|marker| marker.superseded_at_ms);
        let marker = noted
            .max(last_sent_attempt(mountpoint)?)
            .map(|superseded_at_ms| CopyMarker { superseded_at_ms });

        let is_empty = match ignore_not_found(open_data(mountpoint)) {
            Ok(Some(data)) => is_blank_directory(&data).unwrap_or(false),
            // A crash came between the two renames that replace a kept copy.
            Ok(None) => true,
            // A directory that the agent cannot read may have files.
            Err(_) => false,
        };
        Ok(Some(Self { marker, is_empty }))
    }
}

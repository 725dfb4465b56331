//! Records the last move of a volume on both nodes. The file is beside the data, so containers do not see it and the engine removes it.

use super::engine::EngineVolume;
use crate::{error::Result, tree::Fingerprint};
use serde::{Deserialize, Serialize};
use std::{fs, path::Path};
use swarm_files::{Durability, FileMode, ignore_not_found, replace_file};

const FILE_NAME: &str = "swarm-move";

#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) attempt: u64,
    /// `None` on the source.
    pub(super) received_from: Option<String>,
    pub(super) fingerprint: Fingerprint,
    /// Whether the target has used `exchange.rs`.
    #[serde(default)]
    pub(super) sets_aside: bool,
    /// A restore renews the marker, and its abort brings this one back.
    #[serde(default)]
    pub(super) former_marker: Option<FormerMarker>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum FormerMarker {
    Absent,
    Present { superseded_at_ms: u64 },
}

/// Returns the attempt of the volume's last move, if this node was its source. That move may have failed after its final pass.
pub fn last_sent_attempt(mountpoint: &Path) -> Result<Option<u64>> {
    let receipt = Receipt::read(&EngineVolume { mountpoint: mountpoint.into(), ..EngineVolume::default() })?;
    Ok(receipt.filter(|receipt| receipt.received_from.is_none()).map(|receipt| receipt.attempt))
}

impl Receipt {
    /// A damaged receipt counts as none, which protects the volume.
    pub(super) fn read(volume: &EngineVolume) -> Result<Option<Self>> {
        let bytes = ignore_not_found(fs::read(volume.mountpoint.with_file_name(FILE_NAME)))?;
        Ok(bytes.and_then(|bytes| rmp_serde::from_slice(&bytes).ok()))
    }

    pub(super) fn write(&self, volume: &EngineVolume) -> std::io::Result<()> {
        let bytes = rmp_serde::to_vec_named(self).expect("a receipt is plain data");
        replace_file(&volume.mountpoint.with_file_name(FILE_NAME), &bytes, FileMode::Private, Durability::Synced)
    }

    pub(super) fn remove(volume: &EngineVolume) -> Result {
        fs::remove_file(volume.mountpoint.with_file_name(FILE_NAME))?;
        Ok(volume.mountpoint.parent().map_or(Ok(()), swarm_files::sync_dir)?)
    }

    /// Whether the volume is unchanged since the move.
    pub(super) fn matches(&self, volume: &EngineVolume) -> Result<bool> {
        Ok(volume.mountpoint.try_exists()? && Fingerprint::of(&volume.mountpoint)? == self.fingerprint)
    }
}

//! Records the last move of a volume on both nodes. The file is beside the data, so containers do
//! not see it and the engine removes it.

use super::{
    directories::{open_data, open_parent, read_beside},
    engine::EngineVolume,
};
use crate::{error::Result, tree::Fingerprint};
use serde::{Deserialize, Serialize};
use std::path::Path;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record, ignore_not_found};

const FILE_NAME: &str = "swarm-move";

declare_record! {
    /// A damaged receipt counts as none, which protects the volume.
    const RECEIPT: Record<Receipt> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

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

/// Returns the attempt of the volume's last move, if this node was its source. That move may have
/// failed after its final pass.
pub fn last_sent_attempt(mountpoint: &Path) -> Result<Option<u64>> {
    let receipt =
        Receipt::read(&EngineVolume { mountpoint: mountpoint.into(), ..EngineVolume::default() })?;
    Ok(receipt.filter(|receipt| receipt.received_from.is_none()).map(|receipt| receipt.attempt))
}

impl Receipt {
    pub(super) fn read(volume: &EngineVolume) -> Result<Option<Self>> {
        Ok(read_beside(&RECEIPT, &volume.mountpoint, FILE_NAME)?)
    }

    pub(super) fn write(&self, volume: &EngineVolume) -> std::io::Result<()> {
        let (parent, _) = open_parent(&volume.mountpoint)?;
        RECEIPT.save_in(&parent, FILE_NAME, self)
    }

    pub(super) fn remove(volume: &EngineVolume) -> Result {
        let (parent, _) = open_parent(&volume.mountpoint)?;
        parent.remove_file(FILE_NAME)?;
        Ok(parent.sync()?)
    }

    /// Whether the volume is unchanged since the move.
    pub(super) fn matches(&self, volume: &EngineVolume) -> Result<bool> {
        match ignore_not_found(open_data(&volume.mountpoint))? {
            Some(data) => Ok(Fingerprint::of(&data)? == self.fingerprint),
            None => Ok(false),
        }
    }
}

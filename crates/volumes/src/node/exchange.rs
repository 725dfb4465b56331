//! Installs a copy in a volume that tasks have used, and keeps the files of those tasks in another
//! volume.
//!
//! Invariant: one system call exchanges the two directories, so each has all old files or all new
//! ones. The fingerprint in the receipt identifies the new ones.

use super::{
    directories::open_parent,
    engine::{Engine, EngineVolume, find_plain, require_stopped_users, require_volume},
    receipt::Receipt,
    staging::{Staging, sync_volume},
};
use crate::error::{Result, refused};
use std::path::Path;
use swarm_protocol::volumes::replaced_volume_name;

/// Returns the attempt of the volume's last move, if it has begun an exchange that no abort has
/// undone.
pub fn last_exchange_attempt(mountpoint: &Path) -> Result<Option<u64>> {
    let receipt =
        Receipt::read(&EngineVolume { mountpoint: mountpoint.into(), ..EngineVolume::default() })?;
    Ok(receipt.filter(|receipt| receipt.sets_aside).map(|receipt| receipt.attempt))
}

pub(super) fn install(
    engine: &dyn Engine,
    staging: &Staging,
    volume: &EngineVolume,
    receipt: &Receipt,
) -> Result {
    let name = replaced_volume_name(&volume.name, receipt.attempt);
    remove_needless(engine, volume, receipt.attempt)?;
    if engine.inspect_volume(&name)?.is_some() {
        return Err(refused(format!("another volume {name} exists")));
    }

    // The receipt comes first, because an abort finds the exchange by it.
    receipt.write(volume)?;
    staging.install(engine, &name, &volume.labels(), |_| Ok(()))?;
    exchange_files(engine, volume, &require_volume(engine, &name)?)?;

    // A prune may have deleted a part of the new files. The engine responds after a removal that
    // has begun.
    require_volume(engine, &name)?;
    remove_needless(engine, volume, receipt.attempt)
}

/// Keeps both volumes if a process has changed the new files.
pub(super) fn undo(engine: &dyn Engine, volume: &EngineVolume, receipt: &Receipt) -> Result {
    if let Some(marker) = receipt.former_marker {
        marker.write(&volume.mountpoint)?;
    }

    if receipt.matches(volume)? {
        let replaced = engine
            .create_volume(&replaced_volume_name(&volume.name, receipt.attempt), &volume.labels())?
            .require_plain()?;
        exchange_files(engine, volume, &replaced)?;
    }

    remove_needless(engine, volume, receipt.attempt)?;
    Receipt::remove(volume)
}

/// Removes the other volume if it is empty, or if it has the unchanged copy of the source.
pub(super) fn remove_needless(engine: &dyn Engine, volume: &EngineVolume, attempt: u64) -> Result {
    let Some(replaced) = find_plain(engine, &replaced_volume_name(&volume.name, attempt))? else {
        return Ok(());
    };

    // An exchange must be durable before a removal.
    sync_volume(volume)?;
    sync_volume(&replaced)?;

    let receipt = Receipt::read(volume)?.filter(|receipt| receipt.attempt == attempt);
    let is_needless = match receipt {
        _ if replaced.is_empty()? => true,
        Some(receipt) => receipt.matches(&replaced)?,
        None => false,
    };
    if is_needless {
        engine.remove_volume(&replaced.name)?;
    }
    Ok(())
}

fn exchange_files(engine: &dyn Engine, volume: &EngineVolume, replaced: &EngineVolume) -> Result {
    require_stopped_users(engine, &volume.name)?;
    require_stopped_users(engine, &replaced.name)?;

    let (parent, data_name) = open_parent(&volume.mountpoint)?;
    let (replaced_parent, replaced_data_name) = open_parent(&replaced.mountpoint)?;
    parent.exchange(data_name, &replaced_parent, replaced_data_name).map_err(|error| {
        refused(format!(
            "could not exchange the files of the volumes {} and {}: {error}",
            volume.name, replaced.name
        ))
    })
}

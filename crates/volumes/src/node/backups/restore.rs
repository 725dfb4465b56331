//! Stages a snapshot, and installs it in a volume as the final pass of a move does.

use super::{
    download::RestoredTree,
    present_files::refuse_present_files,
    restore_path::PathRestore,
    source::{DataPath, bound_path},
};
use crate::{
    error::{Result, refused},
    node::{
        directories::open_data,
        engine::{Engine, EngineVolume, find_plain, require_stopped_users},
        exchange,
        identity::CopyMarker,
        moves,
        receipt::{FormerMarker, Receipt},
        staging::{Staging, TREE_NAME, sync_volume},
    },
    tree::{Fingerprint, Inode},
};
use serde::{Deserialize, Serialize};
use swarm_files::{
    Durability, FileMode, Format, OnDamage, beneath::Directory, declare_record, ignore_not_found,
};
use swarm_protocol::volumes::RestoreRequest;
use swarm_types::{Labels, VolumeOptions, claims::is_bind_path};

/// Takes the place of the source node in a receipt.
const ORIGIN: &str = "backup";

declare_record! {
    /// Without the file, the node downloads the snapshot again.
    const STAGED_SNAPSHOT: Record<StagedSnapshot> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

/// Proves that the tree beside it is complete and synced.
#[derive(Serialize, Deserialize)]
struct StagedSnapshot {
    labels: Labels,
    fingerprint: Fingerprint,
}

/// Calls `download` with the staging directory, unless this attempt has them.
pub(crate) fn restore(
    engine: &dyn Engine,
    request: &RestoreRequest,
    download: &mut dyn FnMut(&Directory) -> Result<RestoredTree>,
) -> Result {
    engine.require_local()?;
    let RestoreRequest { volume: name, attempt, .. } = request;

    // The engine ignores the options of a mount once its volume exists. A plain volume would so
    // hide the files from the path at which the host and other services expect them.
    if let Some(VolumeOptions { labels, driver_config: Some(driver), .. }) = &request.bound_volume
        && engine.inspect_volume(name)?.is_none()
    {
        engine.create_volume_with(name, labels, &driver.options)?;
    }

    if is_host_path(engine, name)?
        && let Some(location) = DataPath::find(engine, name)?
    {
        return PathRestore::new(engine, location, *attempt).run(request, download);
    }

    // A repeated request may find its files installed.
    if let Some(volume) = find_installed(engine, request)? {
        return finish(engine, &volume, *attempt);
    }

    check_destination(engine, request)?;
    let staging = Staging::ensure(engine, name, *attempt)?;
    let staged = ensure_staged(&staging, download)?;
    if !request.is_final {
        return Ok(());
    }

    let received_from = Some(ORIGIN.to_owned());
    let receipt = Receipt {
        attempt: *attempt,
        received_from,
        fingerprint: staged.fingerprint,
        sets_aside: false,
        former_marker: None,
    };

    // The destination may have changed during the download. A missing volume needs no exchange.
    let Some(volume) = check_destination(engine, request)? else {
        staging.install(engine, name, &staged.labels, |volume| Ok(receipt.write(volume)?))?;
        return engine.remove_volume(&Staging::name(name, *attempt));
    };

    let interrupted = Receipt::read(&volume)?
        .filter(|receipt| receipt.attempt == *attempt)
        .and_then(|receipt| receipt.former_marker);
    let former_marker = interrupted.unwrap_or(FormerMarker::read(&volume.mountpoint)?);
    // The new receipt replaces that of a move, which may be the only marker.
    former_marker.write(&volume.mountpoint)?;

    let receipt = Receipt { sets_aside: true, former_marker: Some(former_marker), ..receipt };
    exchange::install(engine, &staging, &volume, &receipt)?;
    finish(engine, &volume, *attempt)
}

/// Undoes a restore or a move.
pub(crate) fn abort(engine: &dyn Engine, name: &str, attempt: u64) -> Result {
    if !is_host_path(engine, name)? {
        return moves::abort(engine, name, attempt);
    }

    match DataPath::find(engine, name)? {
        Some(location) => PathRestore::new(engine, location, attempt).abort(),
        None => Ok(()),
    }
}

fn is_host_path(engine: &dyn Engine, name: &str) -> Result<bool> {
    Ok(is_bind_path(name)
        || engine.inspect_volume(name)?.is_some_and(|volume| bound_path(&volume).is_some()))
}

fn find_installed(engine: &dyn Engine, request: &RestoreRequest) -> Result<Option<EngineVolume>> {
    let Some(volume) = find_plain(engine, &request.volume)? else { return Ok(None) };
    match Receipt::read(&volume)? {
        Some(receipt) if receipt.attempt > request.attempt => {
            Err(refused(format!("a later move has copied volume {}", volume.name)))
        }
        Some(receipt) if receipt.attempt == request.attempt && receipt.matches(&volume)? => {
            Ok(Some(volume))
        }
        _ => Ok(None),
    }
}

fn check_destination(
    engine: &dyn Engine,
    request: &RestoreRequest,
) -> Result<Option<EngineVolume>> {
    let Some(volume) = find_plain(engine, &request.volume)? else { return Ok(None) };

    if !request.sets_aside && !volume.is_empty()? {
        let files = Inode::of_directory(&open_data(&volume.mountpoint)?)?;
        let subject = format!("volume {}", volume.name);
        return Err(refuse_present_files(&subject, files, request.taken_at));
    }
    if request.is_final {
        require_stopped_users(engine, &volume.name)?;
    }

    Ok(Some(volume))
}

/// A crash during the installation may have taken the tree away.
fn ensure_staged(
    staging: &Staging,
    download: &mut dyn FnMut(&Directory) -> Result<RestoredTree>,
) -> Result<StagedSnapshot> {
    const RECORD_NAME: &str = "snapshot";

    if let Some(staged) = STAGED_SNAPSHOT.load_in(&staging.root, RECORD_NAME)?
        && let Some(tree) = ignore_not_found(staging.root.child(TREE_NAME))?
        && Fingerprint::of(&tree)? == staged.fingerprint
    {
        return Ok(staged);
    }

    let labels = download(&staging.root)?.labels;
    staging.sync()?;

    let staged =
        StagedSnapshot { labels, fingerprint: Fingerprint::of(&staging.root.child(TREE_NAME)?)? };
    STAGED_SNAPSHOT.save_in(&staging.root, RECORD_NAME, &staged)?;
    Ok(staged)
}

/// The volume may have counted as lost or as superseded.
fn finish(engine: &dyn Engine, volume: &EngineVolume, attempt: u64) -> Result {
    sync_volume(volume)?;
    exchange::remove_needless(engine, volume, attempt)?;
    CopyMarker::default().write(&volume.mountpoint)?;
    engine.remove_volume(&Staging::name(&volume.name, attempt))
}

//! Saves a group of volumes and binds: the preloads, one freeze, and then the snapshots. No upload
//! runs during the freeze.

use super::{
    cache_directory::CacheDirectory,
    contents::SnapshotContents,
    freeze::FreezeOrder,
    freezer::FreezerProcess,
    frozen::SourceTree,
    host_mounts::check_mounts,
    idle_shares::IdleShares,
    relay::{run_transfer, wait_for_snapshot},
    source::DataPath,
};
use crate::{
    channel::Duplex,
    error::Result,
    node::engine::{Engine, find_outgoing_ids},
};
use std::{collections::BTreeMap, fs::File, time::Duration};
use swarm_backup_job::{PreloadOrder, Transfer};
use swarm_files::beneath::descriptor_path;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{access::PauseScope, backups::mounts::SourceMount};

/// The fields of [`Request::BackUp`](swarm_protocol::volumes::Request::BackUp).
pub(crate) struct BackupGroup<'a> {
    pub(crate) names: &'a [String],
    pub(crate) freeze_limit: Duration,
    pub(crate) pause: &'a PauseScope,
    pub(crate) expected_mounts: &'a BTreeMap<String, Vec<SourceMount>>,
}

pub(crate) fn back_up(
    engine: &dyn Engine,
    stream: &mut Duplex<'_>,
    &BackupGroup { names, freeze_limit, pause, expected_mounts }: &BackupGroup<'_>,
    caches: &CacheDirectory,
    idle_shares: &IdleShares,
) -> Result {
    let mut shares = Vec::new();
    for name in names {
        shares.extend(idle_shares.mount(engine, name)?);
    }

    let locate_all = || -> Result<Vec<DataPath>> {
        let mut locations = Vec::new();
        for name in names {
            let mut location = match shares.iter().find(|share| share.name == *name) {
                Some(share) => share.locate(engine)?,
                None => DataPath::require(engine, name)?,
            };
            let expected = expected_mounts.get(name).map(Vec::as_slice).unwrap_or_default();
            check_mounts(engine, &mut location, expected)?;
            locations.push(location);
        }
        Ok(locations)
    };

    let mut order = FreezeOrder {
        locations: locate_all()?,
        limit: freeze_limit,
        pause: pause.clone(),
        caches: Vec::new(),
    };
    order.check_pause(engine)?;

    let mut cache_files = Vec::new();
    for location in &order.locations {
        cache_files.push(preload(stream, caches, location)?);
    }
    order.caches = cache_files.iter().map(descriptor_path).collect();

    let mut freezer = FreezerProcess::start(engine)?;
    let copies = freezer.copy_all(&order, stream)?;

    // The engine responds after a removal that has begun. It also unmounts the share of a job that
    // has ended, which the next attempt mounts itself.
    let present = locate_all().map_err(|error| VolumeError::Interrupted(error.to_string()))?;
    if present != order.locations {
        return Err(VolumeError::Interrupted(
            "a volume or a mount was replaced during the copy".to_owned(),
        ));
    }

    for (location, mut copy) in order.locations.into_iter().zip(copies) {
        copy.ids = find_outgoing_ids(engine, &location.mount_source.to_string_lossy())?;

        let disk_bytes = copy.disk_bytes;
        let contents = if location.tree().is_file {
            SnapshotContents::File { disk_bytes }
        } else {
            SnapshotContents::Directory { disk_bytes }
        };
        let transfer = Transfer::SaveTree { copy, labels: contents.add_to(location.labels) };
        run_transfer(stream, transfer, wait_for_snapshot)?;
    }

    Ok(())
}

/// Returns the chunk cache for the freeze.
fn preload(stream: &mut Duplex<'_>, caches: &CacheDirectory, location: &DataPath) -> Result<File> {
    let SourceTree { path, is_file, .. } = location.tree();

    caches.replace_cache(&location.path, |present, mut next| {
        let order = PreloadOrder { path, is_file, cache: present.map(descriptor_path) };
        run_transfer(stream, Transfer::Preload(order), |process| {
            process.wait(&mut next, &mut |_| {}).map(drop)
        })
    })
}

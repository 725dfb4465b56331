//! Lists the volumes of the node with their sizes. The engine's own measurement has no time limit,
//! and in 20.10 includes all containers.

use super::{
    directories::open_data,
    engine::{Engine, EngineVolume},
    image_volume::ImageVolumeRecord,
    scope::had_driver_options,
    staging::Staging,
};
use crate::{
    error::{Result, refused},
    tree::walk,
};
use std::{
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant, SystemTime},
};
use swarm_protocol::volumes::ListedVolume;
use swarm_types::{Timestamp, volumes::is_generated_name};

/// The volumes that are not measured by then have no size.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// The time for one volume in each round, so that one with many files does not keep the others from
/// being measured.
const ROUNDS: [Duration; 3] = [Duration::from_millis(20), Duration::from_millis(400), TIME_LIMIT];

pub(super) fn list_volumes(
    engine: &dyn Engine,
    filters: &str,
    with_sizes: bool,
) -> Result<Vec<ListedVolume>> {
    let volumes = engine.list_volumes(filters)?;

    let deadline = Instant::now() + TIME_LIMIT;
    let mut sizes: Vec<Option<u64>> = vec![None; volumes.len()];
    for limit in ROUNDS {
        for (volume, size) in volumes.iter().zip(&mut sizes) {
            if with_sizes && volume.is_plain() && size.is_none() {
                let own_deadline = deadline.min(Instant::now() + limit);
                *size = measure_volume(&volume.mountpoint, own_deadline).ok();
            }
        }
    }

    let listed = volumes.into_iter().zip(sizes).map(|(volume, bytes)| ListedVolume {
        // A volume that cannot be read is listed all the same.
        is_left: is_left_by_slot(&volume).unwrap_or(false),
        is_staging: Staging::destination_of(&volume).is_some(),
        has_options: volume.options.as_ref().is_some_and(|options| !options.is_empty())
            || had_driver_options(&volume.labels()),
        labels: volume.labels(),
        mountpoint: volume.mountpoint.display().to_string(),
        name: volume.name,
        driver: volume.driver,
        scope: volume.scope,
        bytes,
    });
    Ok(listed.collect())
}

fn is_left_by_slot(volume: &EngineVolume) -> Result<bool> {
    if !volume.is_plain() || !is_generated_name(&volume.name) {
        return Ok(false);
    }

    match ImageVolumeRecord::read(&volume.mountpoint)? {
        Some(record) if record.is_reserved(Timestamp::from_system(SystemTime::now())) => Ok(false),
        Some(record) => Ok(record.kept_until(&volume.mountpoint)?.is_some()),
        None => Ok(false),
    }
}

/// Returns the bytes in all files. Fails at the deadline.
pub fn measure_volume(root: &Path, deadline: Instant) -> Result<u64> {
    let mut bytes = 0_u64;
    walk(&open_data(root)?, &mut |_, inode| {
        if inode.metadata.is_file() {
            bytes = bytes.saturating_add(inode.metadata.len() / inode.metadata.nlink().max(1));
        }

        if Instant::now() < deadline {
            Ok(())
        } else {
            Err(refused("the volume has too many files"))
        }
    })?;
    Ok(bytes)
}

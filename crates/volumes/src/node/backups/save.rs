//! Saves the frozen copies of a group of volumes and binds. The uploads begin after the thaw.

use super::{
    contents::SnapshotContents,
    freeze::FreezeOrder,
    freezer::FreezerProcess,
    relay::{run_transfer, wait_for_snapshot},
    source::DataPath,
};
use crate::{
    channel::Duplex,
    error::Result,
    node::engine::{Engine, find_outgoing_ids},
};
use std::time::Duration;
use swarm_backup_job::Transfer;
use swarm_protocol::volumes::VolumeError;
use swarm_types::access::PauseScope;

pub(crate) fn back_up(
    engine: &dyn Engine,
    stream: &mut Duplex<'_>,
    names: &[String],
    freeze_limit: Duration,
    pause: &PauseScope,
) -> Result {
    let locate_all =
        || names.iter().map(|name| DataPath::require(engine, name)).collect::<Result<Vec<_>>>();
    let order = FreezeOrder { locations: locate_all()?, limit: freeze_limit, pause: pause.clone() };

    let mut freezer = FreezerProcess::start(engine)?;
    let copies = freezer.copy_all(&order, stream)?;

    // The engine responds after a removal that has begun.
    if locate_all()? != order.locations {
        return Err(VolumeError::Interrupted("a volume was replaced during the copy".to_owned()));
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

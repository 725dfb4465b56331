//! Keeps the volume of an image's `VOLUME` for the next container of its slot on this node.
//!
//! For example, the spec of `db` mounts its volume at a wrong path, so the rows are in the `VOLUME`
//! of the image. After a crash or an update, the next container mounts that volume by its name.
//!
//! `choice` decides between a kept volume and a new one, and `mounts` carries that out. `runs`
//! records the starts and the exits of containers. `expiry` deletes what the slots have left.
//!
//! Invariants:
//! - A volume has its record before a container of a task mounts it.
//! - The names look like the engine's, so the managers treat the volumes as anonymous ones: they
//!   pin no slot, and `stack deploy --compose` can take them over.
//! - The engine deletes no volume with a container that has mounted it by its name.

mod choice;
mod expiry;
mod mounts;
mod runs;

pub use expiry::{LeftVolume, list_left_volumes};
pub(super) use mounts::{ImageMounts, mount_image_volumes};
pub(super) use runs::{record_removal, record_run};

use crate::executor::ExecutorError;
use std::path::PathBuf;
use swarm_engine::Engine;
use swarm_protocol::volumes::VolumeError;
use swarm_types::volumes::is_generated_name;

const LOCAL_VOLUMES: &str = r#"{"driver":["local"]}"#;

/// Returns the name and the mountpoint of each volume that may have a record.
async fn list_unnamed_volumes(
    engine: &Engine,
    filters: &str,
) -> Result<Vec<(String, PathBuf)>, ExecutorError> {
    let volumes = engine.list_volumes(filters).await?.volumes.unwrap_or_default();
    let unnamed = volumes.into_iter().filter(|volume| is_generated_name(&volume.name));
    Ok(unnamed.map(|volume| (volume.name, volume.mountpoint.into())).collect())
}

/// The task waits, because a start without its files would be worse.
fn file_failure(error: VolumeError) -> ExecutorError {
    let what = format!("could not check the volume of an image: {error}");
    ExecutorError::Transient { what, source: None }
}

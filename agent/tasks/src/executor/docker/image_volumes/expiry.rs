//! Lists and deletes the volumes that the slots have left on this node.
//!
//! For example, `cache.1` fails over to another node. Its volume stays here for seven days, and the
//! doctor names it. A volume with only the files of its image goes with its last container.

use super::{LOCAL_VOLUMES, file_failure, list_unnamed_volumes};
use crate::executor::{DockerExecutor, Executor as _, ExecutorError};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_engine::Engine;
use swarm_host::blocking::run_blocking;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{Timestamp, error_chain::chain};
use swarm_volumes::{ImageVolumeRecord, SlotPath};

/// A stopped container of the task history also keeps its volume.
const UNUSED_VOLUMES: &str = r#"{"driver":["local"],"dangling":["true"]}"#;
/// Bounds how long the copies of an image's files occupy the disk.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// A volume in which a task has written, and on which none runs.
pub struct LeftVolume {
    pub name: String,
    pub owner: SlotPath,
    pub kept_until: Timestamp,
}

/// Returns the volume that expires first at the front.
pub async fn list_left_volumes(engine: &Engine) -> Result<Vec<LeftVolume>, ExecutorError> {
    if !engine.is_local() {
        return Ok(Vec::new());
    }

    let on_host = list_unnamed_volumes(engine, LOCAL_VOLUMES).await?;
    run_blocking(move || read_left_volumes(on_host)).await.map_err(file_failure)
}

/// Blocks.
fn read_left_volumes(on_host: Vec<(String, PathBuf)>) -> Result<Vec<LeftVolume>, VolumeError> {
    let now = Timestamp::from_system(SystemTime::now());

    let mut left = Vec::new();
    for (name, mountpoint) in on_host {
        if let Some(record) = ImageVolumeRecord::read(&mountpoint)?
            && !record.is_reserved(now)
            && let Some(kept_until) = record.kept_until(&mountpoint)?
        {
            left.push(LeftVolume { name, owner: record.owner, kept_until });
        }
    }

    left.sort_by_key(|volume| volume.kept_until);
    Ok(left)
}

impl DockerExecutor {
    /// Runs until it is dropped, also on a host that has left its swarm.
    pub async fn run_volume_expiry(self: Arc<Self>) {
        while self.engine.is_local() {
            tokio::time::sleep(EXPIRY_INTERVAL).await;

            match list_unnamed_volumes(&self.engine, UNUSED_VOLUMES).await {
                Ok(unused) => self.expire_volumes(unused).await,
                // The worker reports an engine that is down.
                Err(error) => tracing::debug!(error = %chain(&error), "could not list the volumes"),
            }
        }
    }

    async fn expire_volumes(&self, unused: Vec<(String, PathBuf)>) {
        for (name, mountpoint) in unused {
            if let Err(error) = self.expire_volume(&name, mountpoint).await {
                let error = chain(&error);
                tracing::warn!(volume = name, %error, "could not delete a left volume");
            }
        }
    }

    async fn expire_volume(&self, name: &str, mountpoint: PathBuf) -> Result<(), ExecutorError> {
        // A slot with a label has taken the volume over, and its marker is not written yet.
        let protected = self.local_data().protected_volumes();
        if protected.borrow().as_ref().is_some_and(|names| names.protects(name)) {
            return Ok(());
        }

        let now = Timestamp::from_system(SystemTime::now());
        let path = mountpoint.clone();
        if !run_blocking(move || is_expired(&path, now)).await.map_err(file_failure)? {
            return Ok(());
        }

        // A container that is being created may have chosen the volume. A wait for the lock would
        // hold up all further creations, so the next round tries again.
        let Ok(_no_creation) = self.image_volume_lock.try_write() else { return Ok(()) };
        if !run_blocking(move || is_expired(&mountpoint, now)).await.map_err(file_failure)? {
            return Ok(());
        }

        match self.engine.remove_volume(name).if_present().await {
            Ok(()) => tracing::info!(volume = name, "deleted a volume that a slot has left"),
            // A container has mounted it since the list.
            Err(error) if error.status() == Some(409) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// Takes a volume without a container. Blocks.
fn is_expired(mountpoint: &Path, now: Timestamp) -> Result<bool, VolumeError> {
    // The agent has seen no exit if another client removed the container.
    let record = ImageVolumeRecord::update(mountpoint, |stored| {
        let record = stored?;
        Some(ImageVolumeRecord { left_at: record.left_at.or(Some(now)), ..record })
    })?;
    let Some(record) = record else { return Ok(false) };

    Ok(record.kept_until(mountpoint)?.is_none_or(|until| until <= now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::anonymous_volumes::LEFT_VOLUME_LIFETIME;
    use swarm_volumes::Seed;

    #[test]
    fn a_volume_is_not_left_while_the_next_container_starts() {
        let dir = tempfile::tempdir().unwrap();
        let mountpoint = dir.path().join("_data");
        std::fs::create_dir(&mountpoint).unwrap();
        std::fs::write(mountpoint.join("table"), "row").unwrap();
        let long_ago = Some(Timestamp::from_nanos(1));
        let just_now = Some(Timestamp::from_system(SystemTime::now()));

        for (reserved_at, expected) in [(None, 1), (just_now, 0), (long_ago, 1)] {
            let record = ImageVolumeRecord {
                left_at: long_ago,
                reserved_at,
                ..ImageVolumeRecord::default()
            };
            ImageVolumeRecord::update(&mountpoint, |_| Some(record)).unwrap();

            let left = read_left_volumes(vec![("name".to_owned(), mountpoint.clone())]).unwrap();

            assert_eq!(left.len(), expected, "{reserved_at:?}");
        }
    }

    #[test]
    fn only_a_written_volume_of_a_slot_stays_for_its_lifetime() {
        let dir = tempfile::tempdir().unwrap();
        let mountpoint = dir.path().join("_data");
        std::fs::create_dir(&mountpoint).unwrap();
        let left_at = Timestamp::from_nanos(1);
        let is_expired_after = |time| is_expired(&mountpoint, left_at.after(time)).unwrap();
        assert!(!is_expired_after(LEFT_VOLUME_LIFETIME), "it has no record");

        let seed = Some(Seed::read(&mountpoint).unwrap());
        let record = ImageVolumeRecord { seed, ..ImageVolumeRecord::default() };
        ImageVolumeRecord::update(&mountpoint, |_| Some(record)).unwrap();
        assert!(is_expired_after(Duration::ZERO), "it has only its seed");

        std::fs::write(mountpoint.join("table"), "row").unwrap();
        assert!(!is_expired_after(LEFT_VOLUME_LIFETIME - Duration::from_secs(1)));
        assert!(is_expired_after(LEFT_VOLUME_LIFETIME));
    }
}

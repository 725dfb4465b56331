//! Gives a container the volumes of its slot, and creates the missing ones.

use super::{
    LOCAL_VOLUMES,
    choice::{KeptVolume, choose_volume, find_latest},
    file_failure, list_unnamed_volumes,
};
use crate::executor::{
    ContainerConfig, ExecutorError,
    docker::image_settings::{create_probe, probe_name, remove_probe},
};
use aws_lc_rs::digest::{SHA256, digest};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_engine::{Engine, models};
use swarm_host::blocking::run_blocking;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Labels, Mount, MountType, STACK_LABEL, Timestamp,
    anonymous_volumes::{
        ImageVolumeRules, KEPT_FOR_LABEL, KEPT_VOLUME_LABEL, VOLUMES_PER_SLOT_MAX, clean_target,
        is_keepable_target,
    },
};
use swarm_volumes::{ImageVolumeRecord, Seed, SlotPath, VolumeDirectory};

#[derive(Default)]
pub(in crate::executor::docker) struct ImageMounts {
    pub mounts: Vec<Mount>,
    /// One of the volumes has only the files of the image.
    pub has_new_volume: bool,
    /// The engine creates a volume for another `VOLUME`, which ends with the container.
    pub has_scratch_volume: bool,
}

/// `image` is the id of the container's image, and `of_image` has its `VOLUME` paths. A repeated
/// call for one task creates no further volume.
pub(in crate::executor::docker) async fn mount_image_volumes(
    engine: &Engine,
    config: &ContainerConfig,
    rules: &ImageVolumeRules,
    image: &str,
    of_image: &[String],
) -> Result<ImageMounts, ExecutorError> {
    let mut targets = BTreeSet::from_iter(of_image.iter().map(|it| clean_target(Path::new(it))));
    targets.retain(|target| !config.mounts_at(target));
    if targets.is_empty() {
        return Ok(ImageMounts::default());
    }

    let on_host = list_unnamed_volumes(engine, LOCAL_VOLUMES).await?;
    let slot = config.name.rsplit_once('.').map_or(&*config.name, |(slot, _)| slot);

    let mut result = ImageMounts::default();
    for target in targets {
        let is_keepable = is_keepable_target(&target)
            && !rules.disposable.contains(&target)
            && result.mounts.len() < VOLUMES_PER_SLOT_MAX;
        if !is_keepable {
            result.has_scratch_volume = true;
            continue;
        }

        let owner = SlotPath { stack: config.stack.clone(), slot: slot.to_owned(), target };
        let request = VolumeRequest { engine, config, rules, image, owner };
        let Some(volume) = request.ensure_volume(on_host.clone()).await? else {
            result.has_scratch_volume = true;
            continue;
        };

        reserve_volume(volume.mountpoint.clone()).await?;

        // A volume that a running task leaves unwritten is not new.
        let is_in_use = !volume.record.ran_at.is_zero() && volume.record.left_at.is_none();
        result.has_new_volume |= !volume.is_written && !is_in_use;
        result.mounts.push(Mount {
            kind: MountType::Volume,
            source: volume.name,
            target: request.owner.target,
            ..Mount::default()
        });
    }

    Ok(result)
}

/// Keeps the volume out of the lists of left ones until its new container runs.
async fn reserve_volume(mountpoint: PathBuf) -> Result<(), ExecutorError> {
    let reserved_at = Some(Timestamp::from_system(SystemTime::now()));
    let edit =
        move |stored: Option<ImageVolumeRecord>| Some(ImageVolumeRecord { reserved_at, ..stored? });

    let updated = run_blocking(move || ImageVolumeRecord::update(&mountpoint, edit)).await;
    updated.map(drop).map_err(file_failure)
}

/// One `VOLUME` of one task.
struct VolumeRequest<'a> {
    engine: &'a Engine,
    config: &'a ContainerConfig,
    rules: &'a ImageVolumeRules,
    image: &'a str,
    owner: SlotPath,
}

impl VolumeRequest<'_> {
    /// Returns `None` if the agent cannot see the engine's files.
    async fn ensure_volume(
        &self,
        on_host: Vec<(String, PathBuf)>,
    ) -> Result<Option<KeptVolume>, ExecutorError> {
        let owner = self.owner.clone();
        let read = run_blocking(move || read_volumes(on_host, &owner)).await;
        let mut volumes = read.map_err(file_failure)?;

        // The slot has run on another node since it used the others.
        volumes.retain(|volume| volume.record.arrived_at >= self.rules.arrived_at);

        // An earlier attempt has decided already.
        let new_name = self.new_volume_name();
        if let Some(volume) = volumes.iter().find(|volume| volume.name == new_name) {
            return Ok(Some(volume.clone()));
        }

        // With start-first, the predecessor keeps writing while this task starts.
        if self.rules.starts_first {
            volumes.clear();
        }

        if let Some(latest) = find_latest(&volumes) {
            if latest.record.image == self.image {
                return Ok(Some(latest.clone()));
            }
            self.learn_seeds(&mut volumes).await?;
        }

        let Some((mountpoint, seed)) = self.create_volume(self.image).await? else {
            return Ok(None);
        };
        let volume = match choose_volume(&volumes, self.image, &seed) {
            Some(kept) => {
                self.engine.remove_volume(&new_name).if_present().await?;
                kept.clone()
            }
            None => {
                let record = ImageVolumeRecord {
                    owner: self.owner.clone(),
                    arrived_at: self.rules.arrived_at,
                    seed: Some(seed),
                    ..ImageVolumeRecord::default()
                };
                KeptVolume { name: new_name, mountpoint, record, is_written: false }
            }
        };

        self.record_image(volume.clone()).await?;
        Ok(Some(volume))
    }

    fn new_volume_name(&self) -> String {
        let identity = format!("{}:{}", self.config.task_id, self.owner.target);
        hex::encode(digest(&SHA256, identity.as_bytes()))
    }

    /// Reads the seed of each volume that the engine has created, from its image.
    async fn learn_seeds(&self, volumes: &mut [KeptVolume]) -> Result<(), ExecutorError> {
        for volume in volumes.iter_mut().filter(|volume| volume.record.seed.is_none()) {
            let image = &volume.record.image;
            if self.engine.inspect_image(image).json().optional().await?.is_none() {
                continue;
            }

            volume.record.seed = self.create_volume(image).await?.map(|(_, seed)| seed);
            let KeptVolume { record, mountpoint, .. } = volume.clone();
            let is_written = run_blocking(move || record.is_written(&mountpoint)).await;
            volume.is_written = is_written.map_err(file_failure)?;
        }

        Ok(())
    }

    /// Lets the engine fill the task's new volume from the image, through a container that never
    /// runs. Returns its mountpoint and its seed, or `None` if the agent cannot see them.
    async fn create_volume(&self, image: &str) -> Result<Option<(PathBuf, Seed)>, ExecutorError> {
        let engine = self.engine;
        let name = self.new_volume_name();
        let probe = probe_name(self.config);

        // The volume may have the files of another image, or those of an interrupted copy.
        remove_probe(engine, &probe).await?;
        engine.remove_volume(&name).if_present().await?;

        let mount = models::Mount {
            typ: Some(models::MountType::VOLUME),
            source: Some(name.clone()),
            target: Some(self.owner.target.clone()),
            volume_options: Some(models::MountVolumeOptions {
                labels: Some(self.labels().into_iter().collect()),
                ..models::MountVolumeOptions::default()
            }),
            ..models::Mount::default()
        };
        create_probe(engine, image, &probe, vec![mount]).await?;
        remove_probe(engine, &probe).await?;

        let mountpoint = PathBuf::from(engine.inspect_volume(&name).await?.mountpoint);
        let seeded = run_blocking(move || read_seed(mountpoint)).await.map_err(file_failure)?;
        if seeded.is_none() {
            tracing::warn!(
                task = %self.config.task_id,
                path = %self.owner.target,
                "the volume of an image ends with its task, because the agent cannot see the \
                 engine's files"
            );
            engine.remove_volume(&name).if_present().await?;
        }
        Ok(seeded)
    }

    fn labels(&self) -> Labels {
        let SlotPath { stack, slot, target } = &self.owner;
        let mut labels = Labels::from([
            (KEPT_VOLUME_LABEL.to_owned(), "true".to_owned()),
            (KEPT_FOR_LABEL.to_owned(), format!("{slot}:{target}")),
        ]);
        if let Some(stack) = stack {
            labels.insert(STACK_LABEL.to_owned(), stack.clone());
        }
        labels
    }

    /// Keeps the times of a stored record, because its task may have exited meanwhile.
    async fn record_image(&self, volume: KeptVolume) -> Result<(), ExecutorError> {
        let KeptVolume { mountpoint, record, .. } = volume;
        let image = self.image.to_owned();
        let seed = record.seed;

        let edit = move |stored: Option<ImageVolumeRecord>| {
            Some(ImageVolumeRecord { image, seed, ..stored.unwrap_or(record) })
        };
        let updated = run_blocking(move || ImageVolumeRecord::update(&mountpoint, edit)).await;
        updated.map(drop).map_err(file_failure)
    }
}

/// Blocks.
fn read_volumes(
    on_host: Vec<(String, PathBuf)>,
    owner: &SlotPath,
) -> Result<Vec<KeptVolume>, VolumeError> {
    let mut volumes = Vec::new();
    for (name, mountpoint) in on_host {
        if let Some(record) = ImageVolumeRecord::read(&mountpoint)?
            && record.owner == *owner
        {
            let is_written = record.is_written(&mountpoint)?;
            volumes.push(KeptVolume { name, mountpoint, record, is_written });
        }
    }

    Ok(volumes)
}

/// Blocks.
fn read_seed(mountpoint: PathBuf) -> Result<Option<(PathBuf, Seed)>, VolumeError> {
    if VolumeDirectory::read(&mountpoint)?.is_none() {
        return Ok(None);
    }

    let seed = Seed::read(&mountpoint)?;
    Ok(Some((mountpoint, seed)))
}

//! Completes the mounts of a container with the volumes that its spec does not name, and finds out
//! whether it starts on new data.

use super::{
    DockerExecutor,
    anonymous_volumes::observe_image_volumes,
    first_start::{has_new_mount, may_have_check},
    image_settings::{TaskImage, read_task_image},
    image_volumes::{ImageMounts, mount_image_volumes},
};
use crate::executor::{ContainerConfig, ExecutorError};
use std::{borrow::Cow, time::Duration};
use swarm_engine::models::ImageConfig;
use swarm_host::task_labels::{LABEL_FIRST_START, LABEL_SCRATCH_VOLUMES};
use swarm_types::anonymous_volumes::FIRST_START_TIMEOUT;

pub(super) struct MountedConfig<'a> {
    pub(super) config: Cow<'a, ContainerConfig>,
    /// Further labels of the container.
    pub(super) labels: Vec<(String, String)>,
    /// `None` if the mounts do not depend on the image.
    pub(super) image: Option<ImageConfig>,
}

impl DockerExecutor {
    /// The caller holds `image_volume_lock` until the container exists.
    pub(super) async fn complete_mounts<'a>(
        &self,
        config: &'a ContainerConfig,
    ) -> Result<MountedConfig<'a>, ExecutorError> {
        let image = self.observe_image(config).await?;
        let of_image = match &image {
            Some(image) => observe_image_volumes(&self.engine, config, &image.settings).await?,
            None => Vec::new(),
        };

        let mut completed = Cow::Borrowed(config);
        if config.slot_volumes.is_some() {
            completed.to_mut().name_anonymous_volumes(&of_image);
        }

        let kept = match (&config.image_volumes, &image) {
            (Some(rules), Some(image)) if self.engine.is_local() => {
                mount_image_volumes(&self.engine, &completed, rules, &image.id, &of_image).await?
            }
            _ => ImageMounts { has_scratch_volume: true, ..ImageMounts::default() },
        };

        let image = image.map(|image| image.settings);
        let mut labels = Vec::new();
        if kept.has_scratch_volume {
            labels.push((LABEL_SCRATCH_VOLUMES.to_owned(), String::new()));
        }
        if may_have_check(config, image.as_ref())
            && let Some(timeout) = self.find_first_start(&completed, &kept).await
        {
            labels.push((LABEL_FIRST_START.to_owned(), timeout.as_secs().to_string()));
        }

        if !kept.mounts.is_empty() {
            completed.to_mut().spec.mounts.extend(kept.mounts);
        }
        Ok(MountedConfig { config: completed, labels, image })
    }

    /// Returns the timeout of a container that starts on new data.
    async fn find_first_start(
        &self,
        config: &ContainerConfig,
        kept: &ImageMounts,
    ) -> Option<Duration> {
        let timeout = config.first_start_timeout;
        if kept.has_new_volume {
            return Some(timeout.max(FIRST_START_TIMEOUT));
        }

        // With zero, the managers say that a task already runs on the mounts of the spec.
        let is_new = !timeout.is_zero() && has_new_mount(&self.local_data, config).await;
        is_new.then_some(timeout)
    }

    async fn observe_image(
        &self,
        config: &ContainerConfig,
    ) -> Result<Option<TaskImage>, ExecutorError> {
        if config.slot_volumes.is_none() && config.image_volumes.is_none() {
            return Ok(None);
        }

        match read_task_image(self.image_sources(), config).await {
            // The creation of the container reports a missing or invalid image in Docker's words.
            Err(error) if !error.is_temporary() && config.slot_volumes.is_none() => Ok(None),
            read => read.map(Some),
        }
    }
}

//! Reads the variables, the labels, the volumes and the health check that a container inherits
//! from its image.
//!
//! A pull into the containerd store skips the layers that a loaded image has unpacked. The image
//! then runs, but its inspection has an empty config and an empty `RootFS`, which the model
//! rejects. Only a container shows the settings of such an image.

use super::{
    images::familiar_reference,
    restricted::images::{ImageSources, RestrictedImage},
};
use crate::executor::{ContainerConfig, ExecutorError};
use swarm_engine::{
    Engine, EngineError, Removal,
    models::{ContainerCreateBody, HostConfig, ImageConfig, Mount},
};
use swarm_host::task_labels::{LABEL_NODE_ID, LABEL_TASK_ID};

pub(super) struct TaskImage {
    pub(super) id: String,
    pub(super) settings: ImageConfig,
}

/// Reads the image that the creation of the container will choose.
pub(super) async fn read_task_image(
    sources: ImageSources<'_>,
    config: &ContainerConfig,
) -> Result<TaskImage, ExecutorError> {
    let engine = sources.engine;
    let images = sources.images;
    let reference = match &config.restriction {
        Some(restriction) => {
            RestrictedImage::new(sources, config, restriction)?.reference().await?
        }
        None => familiar_reference(&config.spec.image),
    };

    let probe = probe_name(config);
    let mut read = read_image(engine, &reference, &probe).await;
    let is_missing = read.as_ref().is_err_and(|error| error.is_not_found());
    if is_missing
        && config.restriction.is_none()
        && let Some(copy) = images.reference_of_copy(&config.spec.image).await?
    {
        read = read_image(engine, &copy, &probe).await;
    }

    match read {
        Ok(image) => Ok(image),
        Err(error) if error.is_not_found() => {
            Err(ExecutorError::NoImage(format!("No such image: {reference}")))
        }
        Err(error) => Err(error.into()),
    }
}

/// May create and remove a container called `probe`, which never runs.
pub(super) async fn read_image_settings(
    engine: &Engine,
    image: &str,
    probe: &str,
) -> Result<ImageConfig, EngineError> {
    Ok(read_image(engine, image, probe).await?.settings)
}

async fn read_image(engine: &Engine, image: &str, probe: &str) -> Result<TaskImage, EngineError> {
    match engine.inspect_image(image).await {
        Ok(inspected) if inspected.os.as_ref().is_some_and(|os| !os.is_empty()) => {
            let id = inspected.id.unwrap_or_default();
            return Ok(TaskImage { id, settings: inspected.config.unwrap_or_default() });
        }
        Ok(_) | Err(EngineError::Malformed(_)) => {}
        Err(error) => return Err(error),
    }

    // A crash may have left the previous one.
    remove_probe(engine, probe).await?;
    create_probe(engine, image, probe, Vec::new()).await?;
    let inspected = engine.inspect_container(probe).await;
    remove_probe(engine, probe).await?;

    let inspected = inspected?;
    let config = inspected.config.unwrap_or_default();
    let settings = ImageConfig {
        env: config.env,
        healthcheck: config.healthcheck,
        labels: config.labels,
        volumes: config.volumes,
        ..ImageConfig::default()
    };
    Ok(TaskImage { id: inspected.image.unwrap_or_default(), settings })
}

pub(super) fn probe_name(config: &ContainerConfig) -> String {
    format!("{}.image", config.name)
}

pub(super) async fn create_probe(
    engine: &Engine,
    image: &str,
    probe: &str,
    mounts: Vec<Mount>,
) -> Result<(), EngineError> {
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        // The engine demands a command, and the image may have none.
        cmd: Some(vec!["true".to_owned()]),
        labels: Some(
            [LABEL_NODE_ID, LABEL_TASK_ID].map(|key| (key.to_owned(), String::new())).into(),
        ),
        host_config: Some(HostConfig { mounts: Some(mounts), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    engine.create_container(probe, &body).await.map(drop)
}

/// A volume that the probe has mounted by its name stays.
pub(super) async fn remove_probe(engine: &Engine, probe: &str) -> Result<(), EngineError> {
    engine
        .remove_container(probe, Removal { force: false, anonymous_volumes: true })
        .if_present()
        .await
}

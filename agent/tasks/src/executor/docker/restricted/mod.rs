//! Enforces for the tasks of restricted stacks what admission cannot see in a spec: the host's
//! files, volumes, images and networks.
//!
//! Invariant: the assignment says which stack a task belongs to. The labels of containers and
//! images never do.

mod bind_parents;
mod binds;
mod grant_hint;
pub(super) mod images;
mod mounts;
pub(super) mod networks;
mod settings;

pub use bind_parents::{check_containers, check_parents};
pub use mounts::recheck_binds;

use super::image_settings;
use crate::executor::{ContainerConfig, ExecutorError};
use swarm_engine::{Engine, models::ContainerCreateBody};
use swarm_host::task_labels::LABEL_IMAGE;

/// Checks the networks and the mounts. For a task that is not restricted, checks only that it gets
/// no volume of a restricted stack.
pub(super) async fn check_task(
    engine: &Engine,
    config: &ContainerConfig,
) -> Result<(), ExecutorError> {
    if let Some(restriction) = &config.restriction {
        if !engine.is_local() {
            return Err(ExecutorError::Rejected(
                "a restricted stack needs an engine on the agent's own host".into(),
            ));
        }
        networks::check_networks(config, restriction)?;
    }

    mounts::ensure_mounts(engine, config).await
}

/// Sets the image that a restricted task may run, and overrides the settings that it must not
/// inherit.
pub(super) async fn restrict_body(
    sources: images::ImageSources<'_>,
    config: &ContainerConfig,
    body: &mut ContainerCreateBody,
) -> Result<(), ExecutorError> {
    let Some(restriction) = &config.restriction else { return Ok(()) };

    let reference = images::RestrictedImage::new(sources, config, restriction)?.reference().await?;
    let probe = format!("{}.image", config.name);
    let image = image_settings::read_image_settings(sources.engine, &reference, &probe).await?;

    let requested = body.image.replace(reference).unwrap_or_default();
    body.labels.get_or_insert_default().insert(LABEL_IMAGE.to_owned(), requested);
    mounts::record_binds(&config.spec.mounts, restriction, body);
    settings::restrict_settings(body, &image);
    Ok(())
}

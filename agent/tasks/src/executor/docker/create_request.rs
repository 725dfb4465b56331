//! Sends the request that creates a container, and interprets its refusals.

use super::{images, quick_health};
use crate::executor::{ContainerConfig, ExecutorError};
use swarm_engine::{
    Engine, EngineError,
    models::{ContainerCreateBody, ContainerCreateResponse, ImageConfig},
};
use swarm_host::task_labels::LABEL_IMAGE;
use swarm_types::ApiVersion;

/// Falls back on the agent's copy of the image. The inner result is the engine's response.
pub(super) async fn create_from_image(
    engine: &Engine,
    api: ApiVersion,
    images: &images::ImagePuller,
    config: &ContainerConfig,
    known_image: Option<&ImageConfig>,
    mut body: ContainerCreateBody,
) -> Result<Result<ContainerCreateResponse, EngineError>, ExecutorError> {
    let is_missing =
        |created: &Result<_, _>| created.as_ref().is_err_and(EngineError::is_not_found);

    let request = quick_health::with_quick_health(engine, api, known_image, body.clone()).await;
    let created = engine.create_container(&config.name, &request).await;
    if !is_missing(&created) || config.restriction.is_some() {
        return Ok(created);
    }

    let Some(copy) = images.reference_of_copy(&config.spec.image).await? else {
        return Ok(created);
    };
    let reference = body.image.replace(copy).unwrap_or_default();
    body.labels.get_or_insert_default().insert(LABEL_IMAGE.to_owned(), reference);
    let request = quick_health::with_quick_health(engine, api, known_image, body).await;
    let from_copy = engine.create_container(&config.name, &request).await;

    // The first error names the image of the spec, and not the agent's copy.
    Ok(if is_missing(&from_copy) { created } else { from_copy })
}

/// The status alone is ambiguous, because a volume of another driver is also a conflict.
pub(super) fn is_name_taken(error: &EngineError) -> bool {
    error.status() == Some(409) && error.to_string().contains("container name")
}

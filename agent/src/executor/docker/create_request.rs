//! Sends the request that creates a container, and interprets its refusals.

use super::{
    client::{Engine, status_of},
    images, quick_health,
};
use crate::{
    executor::{ContainerConfig, ExecutorError},
    task_labels::LABEL_IMAGE,
};
use bollard::{
    errors::Error as BollardError,
    models::{ContainerCreateBody, ContainerCreateResponse},
    query_parameters::CreateContainerOptionsBuilder,
};

/// Falls back on the agent's copy of the image. The inner result is the engine's response.
pub(super) async fn create_from_image(
    engine: &Engine,
    images: &images::ImagePuller,
    config: &ContainerConfig,
    mut body: ContainerCreateBody,
) -> Result<Result<ContainerCreateResponse, BollardError>, ExecutorError> {
    let docker = engine.docker();
    let options = CreateContainerOptionsBuilder::new().name(&config.name).build();
    let is_missing =
        |created: &Result<_, _>| created.as_ref().is_err_and(|error| status_of(error) == Some(404));

    let request = quick_health::with_quick_health(engine, body.clone()).await;
    let created = docker.create_container(Some(options.clone()), request).await;
    if !is_missing(&created) || config.restriction.is_some() {
        return Ok(created);
    }

    let Some(copy) = images.reference_of_copy(&config.spec.image).await? else {
        return Ok(created);
    };
    let reference = body.image.replace(copy).unwrap_or_default();
    body.labels.get_or_insert_default().insert(LABEL_IMAGE.to_owned(), reference);
    let request = quick_health::with_quick_health(engine, body).await;
    let from_copy = docker.create_container(Some(options), request).await;

    // The first error names the image of the spec, and not the agent's copy.
    Ok(if is_missing(&from_copy) { created } else { from_copy })
}

/// The status alone is ambiguous, because a volume of another driver is also a conflict.
pub(super) fn is_name_taken(error: &BollardError) -> bool {
    matches!(
        error,
        BollardError::DockerResponseServerError { status_code: 409, message }
            if message.contains("container name")
    )
}

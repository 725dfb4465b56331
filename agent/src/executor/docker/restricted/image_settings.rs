//! Reads the variables and the labels that a container inherits from its image.
//!
//! A pull into the containerd store skips the layers that a loaded image has unpacked. The image
//! then runs, but its inspection has an empty config and an empty `RootFS`, which bollard rejects.
//! Only a container shows the settings of such an image.

use crate::{
    executor::docker::client::status_of,
    task_labels::{LABEL_NODE_ID, LABEL_TASK_ID},
};
use bollard::{
    Docker,
    errors::Error,
    models::{ContainerCreateBody, ImageConfig},
    query_parameters::{
        CreateContainerOptionsBuilder, InspectContainerOptions, RemoveContainerOptionsBuilder,
    },
};

/// May create and remove a container called `probe`, which never runs.
pub(super) async fn read_image_settings(
    docker: &Docker,
    image: &str,
    probe: &str,
) -> Result<ImageConfig, Error> {
    match docker.inspect_image(image).await {
        Ok(inspected) if inspected.os.as_ref().is_some_and(|os| !os.is_empty()) => {
            return Ok(inspected.config.unwrap_or_default());
        }
        Ok(_) | Err(Error::JsonDataError { .. }) => {}
        Err(error) => return Err(error),
    }

    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        // The engine demands a command, and the image may have none.
        cmd: Some(vec!["true".to_owned()]),
        labels: Some(
            [LABEL_NODE_ID, LABEL_TASK_ID].map(|key| (key.to_owned(), String::new())).into(),
        ),
        ..ContainerCreateBody::default()
    };

    // A crash may have left the previous one.
    remove_probe(docker, probe).await?;
    docker
        .create_container(Some(CreateContainerOptionsBuilder::new().name(probe).build()), body)
        .await?;
    let inspected = docker.inspect_container(probe, None::<InspectContainerOptions>).await;
    remove_probe(docker, probe).await?;

    let config = inspected?.config.unwrap_or_default();
    Ok(ImageConfig { env: config.env, labels: config.labels, ..ImageConfig::default() })
}

async fn remove_probe(docker: &Docker, probe: &str) -> Result<(), Error> {
    let removed = docker
        .remove_container(probe, Some(RemoveContainerOptionsBuilder::new().v(true).build()))
        .await;
    match removed {
        Err(error) if status_of(&error) != Some(404) => Err(error),
        _ => Ok(()),
    }
}

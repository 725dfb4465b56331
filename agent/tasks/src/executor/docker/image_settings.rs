//! Reads the variables, the labels, the volumes and the health check that a container inherits
//! from its image.
//!
//! A pull into the containerd store skips the layers that a loaded image has unpacked. The image
//! then runs, but its inspection has an empty config and an empty `RootFS`, which the model
//! rejects. Only a container shows the settings of such an image.

use swarm_engine::{
    Engine, EngineError, Removal,
    models::{ContainerCreateBody, ImageConfig},
};
use swarm_host::task_labels::{LABEL_NODE_ID, LABEL_TASK_ID};

/// May create and remove a container called `probe`, which never runs.
pub(super) async fn read_image_settings(
    engine: &Engine,
    image: &str,
    probe: &str,
) -> Result<ImageConfig, EngineError> {
    match engine.inspect_image(image).await {
        Ok(inspected) if inspected.os.as_ref().is_some_and(|os| !os.is_empty()) => {
            return Ok(inspected.config.unwrap_or_default());
        }
        Ok(_) | Err(EngineError::Malformed(_)) => {}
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
    remove_probe(engine, probe).await?;
    engine.create_container(probe, &body).await?;
    let inspected = engine.inspect_container(probe).await;
    remove_probe(engine, probe).await?;

    let config = inspected?.config.unwrap_or_default();
    Ok(ImageConfig {
        env: config.env,
        healthcheck: config.healthcheck,
        labels: config.labels,
        volumes: config.volumes,
        ..ImageConfig::default()
    })
}

async fn remove_probe(engine: &Engine, probe: &str) -> Result<(), EngineError> {
    engine
        .remove_container(probe, Removal { force: false, anonymous_volumes: true })
        .if_present()
        .await
}

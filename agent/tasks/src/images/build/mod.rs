//! Builds an image with the BuildKit of this host's engine, and pins it.
//!
//! Invariant: the result is pinned by the id that the build reports, so a concurrent build under
//! the same tag cannot replace it.

mod messages;
mod progress;
mod session;

use super::{ImageError, Images, config::ImageConfig};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use progress::BuildProgress;
use serde_json::Value;
use std::io;
use swarm_engine::EngineStream;
use swarm_protocol::images::{FindImageRequest, ImageName, SearchKind};
use swarm_types::{
    Platform,
    deploy::{BuildEvent, BuildRequest, BuiltImage},
};
use tokio::sync::mpsc;

const SHARING_IS_OFF: &str =
    "--image-sharing is off in this swarm, so the image runs only on the manager that builds it";

/// Gives the image all `tags`. Dropping the future cancels the build.
pub async fn build_and_pin(
    images: &Images,
    tags: &[ImageName],
    request: BuildRequest,
    context_rx: mpsc::Receiver<io::Result<Bytes>>,
    events_tx: &mpsc::Sender<BuildEvent>,
) -> Result<BuiltImage, ImageError> {
    if let Some(tag) = tags.first() {
        let search = FindImageRequest::new(tag, SearchKind::SettingsOnly);
        let settings = images.managers()?.find(&search).await?;
        if !settings.is_sharing_on {
            let warning = BuildEvent::Warning(SHARING_IS_OFF.to_owned());
            events_tx.send(warning).await.map_err(|_| ImageError::Broken)?;
        }
    }

    let session_id = format!("{:032x}", rand::random::<u128>());
    let build = images.engine.build_image(tags, &request, &session_id, context_rx);
    // The session must exist before the build is sent.
    let _session = session::open(&images.engine, &session_id, request).await?;
    let id = follow_build(build.await?, events_tx).await?;

    let image = images.engine.find_image(&id).await?.ok_or(ImageError::Missing(id))?;
    let mut digest = String::new();
    for tag in tags {
        digest = ImageConfig::parse(images.pin_image(&image, tag).await?)?.digest;
    }
    Ok(BuiltImage { digest, platform: Platform { architecture: image.architecture, os: image.os } })
}

/// Returns the engine's id of the image. The engine responds with 200 before it knows the result.
async fn follow_build(
    mut messages: EngineStream<Value>,
    events_tx: &mpsc::Sender<BuildEvent>,
) -> Result<String, ImageError> {
    let mut progress = BuildProgress::default();
    let mut id = None;

    while let Some(message) = messages.try_next().await? {
        if let Some(error) = message["errorDetail"]["message"].as_str() {
            return Err(ImageError::Engine(error.to_owned()));
        }

        match (message["id"].as_str(), &message["aux"]) {
            (Some("moby.image.id"), aux) => id = aux["ID"].as_str().map(str::to_owned),
            (Some("moby.buildkit.trace"), Value::String(status)) => {
                events_tx
                    .send(BuildEvent::Log(progress.describe(status)?))
                    .await
                    .map_err(|_| ImageError::Broken)?;
            }
            _ => {}
        }
    }

    id.ok_or_else(|| ImageError::Engine("the engine ended the build without an image".to_owned()))
}

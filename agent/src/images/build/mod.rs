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
use http_body_util::BodyExt as _;
use progress::BuildProgress;
use serde_json::{Value, json};
use std::io;
use swarm_engine_api::percent_encode;
use swarm_protocol::images::{FindImageRequest, ImageName, SearchKind};
use swarm_types::{
    Platform,
    deploy::{BuildEvent, BuildRequest, BuiltImage},
};
use tokio::{io::AsyncBufReadExt as _, sync::mpsc};
use tokio_util::io::StreamReader;

const SHARING_IS_OFF: &str =
    "--image-sharing is off in this swarm, so the image runs only on the manager that builds it";

/// Gives the image all `tags`. Dropping the future cancels the build.
pub(crate) async fn build_and_pin(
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
    let query = engine_query(tags, &request, &session_id);
    let _session = session::open(&images.engine.0, &session_id, request).await?;
    let response = images.engine.build(&query, context_rx).await?;
    let id = follow_build(response, events_tx).await?;

    let image = images.engine.inspect(&id).await?.ok_or(ImageError::Missing(id))?;
    let mut digest = String::new();
    for tag in tags {
        digest = ImageConfig::parse(images.pin_image(&image, tag).await?)?.digest;
    }
    Ok(BuiltImage { digest, platform: Platform { architecture: image.architecture, os: image.os } })
}

fn engine_query(tags: &[ImageName], request: &BuildRequest, session_id: &str) -> String {
    let BuildRequest {
        dockerfile,
        args,
        labels,
        target,
        network,
        platform,
        extra_hosts,
        cache_from,
        no_cache,
        pull,
        ..
    } = request;

    let mut pairs = vec![
        // Version 2 is BuildKit.
        ("version", "2".to_owned()),
        ("session", session_id.to_owned()),
        ("dockerfile", dockerfile.clone()),
        ("buildargs", json!(args).to_string()),
        ("labels", json!(labels).to_string()),
        ("target", target.clone()),
        ("networkmode", network.clone()),
        ("platform", platform.clone()),
        ("cachefrom", json!(cache_from).to_string()),
        ("nocache", no_cache.to_string()),
        ("pull", pull.to_string()),
    ];
    pairs.extend(tags.iter().map(|tag| ("t", tag.to_string())));
    pairs.extend(extra_hosts.iter().map(|host| ("extrahosts", host.clone())));

    Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={}", percent_encode(value))))
        .join("&")
}

/// Returns the engine's id of the image. The engine responds with 200 before it knows the result.
async fn follow_build(
    response: hyper::body::Incoming,
    events_tx: &mpsc::Sender<BuildEvent>,
) -> Result<String, ImageError> {
    let mut lines =
        StreamReader::new(response.into_data_stream().map_err(io::Error::other)).lines();
    let mut progress = BuildProgress::default();
    let mut id = None;

    while let Some(line) = lines.next_line().await? {
        let message: Value = serde_json::from_str(&line)?;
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

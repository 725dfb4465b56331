//! The requests about the images on this host.

use super::pull::error_in_progress;
use crate::{
    Engine, EngineError, EngineFuture, EngineRequest, Patience,
    response::{EngineResponse, read_body, read_chunks, read_json, read_status},
};
use bollard::models::ImageInspect;
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use serde::Deserialize;
use serde_json::Value;
use std::{io, path::PathBuf, time::Duration};
use swarm_protocol::images::{ImageList, ImageName};
use swarm_types::Timestamp;
use tokio::sync::mpsc;

/// The classic store writes the whole archive to disk before it responds to a save. It unpacks all
/// layers before it completes a load.
const ARCHIVE_PATIENCE: Patience = Patience::AtMost(Duration::from_secs(1800));
const CONCURRENT_INSPECTIONS_MAX: usize = 4;

/// The part of an inspection that can be read from every engine and store.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineImage {
    /// The digest of the config in the classic store, and of the manifest in the containerd store.
    pub id: String,
    pub repo_tags: Option<Vec<String>>,
    pub repo_digests: Option<Vec<String>>,
    pub architecture: String,
    pub os: String,
    /// Only the containerd store has it, from API 1.48 on.
    pub descriptor: Value,
    /// Only the containerd store has it, from API 1.53 on.
    pub identity: Value,
    pub config: Value,
    pub created: Value,
    pub metadata: Value,
    #[serde(rename = "RootFS")]
    pub root_fs: Value,
}

impl EngineImage {
    pub fn diff_ids(&self) -> impl Iterator<Item = &str> {
        self.root_fs["Layers"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    pub fn tags(&self) -> impl Iterator<Item = &String> {
        self.repo_tags.iter().flatten()
    }

    /// Returns the tags and the references with a digest.
    pub fn references(&self) -> impl Iterator<Item = &String> {
        self.tags().chain(self.repo_digests.iter().flatten())
    }

    /// Whether the engine has recorded a pull from the repository, or a push to it.
    pub fn names_as_source(&self, repository: &str) -> bool {
        let pulls = self.identity["Pull"].as_array().into_iter().flatten();
        pulls
            .filter_map(|pull| ImageName::parse(pull["Repository"].as_str()?))
            .any(|source| source.repository() == repository)
    }

    pub fn created_at(&self) -> Timestamp {
        time_of(&self.created)
    }

    /// A pulled or loaded image may have no time of a tag.
    pub fn tagged_at(&self) -> Timestamp {
        time_of(&self.metadata["LastTagTime"]).max(self.created_at())
    }
}

fn time_of(value: &Value) -> Timestamp {
    value.as_str().and_then(|text| Timestamp::parse(text).ok()).unwrap_or_default()
}

#[derive(Debug, Clone)]
pub struct ImageStore {
    pub is_containerd: bool,
    pub driver: String,
    /// `None` if the engine is on another host.
    pub root: Option<PathBuf>,
}

impl ImageStore {
    /// `info` is the response of `GET /info`.
    #[must_use]
    pub fn is_containerd_in(info: &Value) -> bool {
        let mut driver_status = info["DriverStatus"].as_array().into_iter().flatten();
        driver_status.any(|pair| pair[1] == "io.containerd.snapshotter.v1")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageListing {
    Final,
    /// Includes the intermediate images of builds.
    All,
}

impl Engine {
    pub fn image_store(&self) -> EngineFuture<ImageStore> {
        let request = self.system_info().json();
        let is_local = self.is_local();

        Box::pin(async move {
            let info = request.await?;
            let root = if is_local { info["DockerRootDir"].as_str() } else { None };

            Ok(ImageStore {
                is_containerd: ImageStore::is_containerd_in(&info),
                driver: info["Driver"].as_str().unwrap_or_default().to_owned(),
                root: root.map(PathBuf::from),
            })
        })
    }

    /// Returns the newest image first.
    pub fn list_images(&self, listing: ImageListing) -> EngineRequest<ImageList> {
        self.get("/images/json").flag("all", listing == ImageListing::All).returns(read_json)
    }

    /// Fails with [`EngineError::Malformed`] for an image whose pull has skipped layers in the
    /// containerd store. [`Self::find_image`] reads that one too.
    pub fn inspect_image(&self, reference: &str) -> EngineRequest<ImageInspect> {
        self.get(&format!("/images/{reference}/json")).returns(read_json)
    }

    /// Returns `None` for a missing image, and for an invalid reference such as the agent's form of
    /// a very long tag.
    pub fn find_image(&self, reference: &str) -> EngineFuture<Option<EngineImage>> {
        let request = self.inspect_image(reference).read_with(read_json::<EngineImage>);

        Box::pin(async move {
            match request.await {
                Ok(image) => Ok(Some(image)),
                Err(error) if matches!(error.status(), Some(400 | 404)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    /// Omits the images that are removed meanwhile.
    pub fn inspect_all_images(&self) -> EngineFuture<Vec<EngineImage>> {
        let engine = self.clone();

        Box::pin(async move {
            let ImageList(listed) = engine.list_images(ImageListing::Final).await?;
            let inspections: BoxStream<'_, _> = stream::iter(listed)
                .map(|image| engine.find_image(&image.id))
                .buffer_unordered(CONCURRENT_INSPECTIONS_MAX)
                .boxed();

            let images: Vec<_> = inspections.try_collect().await?;
            Ok(images.into_iter().flatten().collect())
        })
    }

    /// An engine before API 1.42 also measures its containers and volumes.
    pub fn image_disk_usage(&self) -> EngineRequest<Value> {
        self.get("/system/df").query("type", "image").returns(read_json)
    }

    /// # Panics
    /// If `reference` has no tag.
    pub fn tag_image(&self, image: &str, reference: &str) -> EngineRequest<()> {
        let (repository, tag) =
            reference.rsplit_once(':').expect("the agent's references have a tag");

        self.post(&format!("/images/{image}/tag"))
            .query("repo", repository)
            .query("tag", tag)
            .returns(read_status)
    }

    /// Removes a reference, and the image with its last one. The engine keeps an image that a
    /// container uses.
    pub fn remove_image(&self, reference: &str) -> EngineRequest<()> {
        self.delete(&format!("/images/{reference}")).returns(read_status)
    }

    /// Waits half an hour for the start of the archive. The archive may be incomplete without an
    /// error.
    pub fn save_image(&self, id: &str) -> EngineRequest<BoxStream<'static, io::Result<Bytes>>> {
        self.with_patience(ARCHIVE_PATIENCE).get(&format!("/images/{id}/get")).returns(read_chunks)
    }

    /// Waits half an hour. The archive ends when the channel closes.
    pub fn load_image(&self, mut archive_rx: mpsc::Receiver<Bytes>) -> EngineRequest<()> {
        let chunks = stream::poll_fn(move |context| archive_rx.poll_recv(context));

        self.with_patience(ARCHIVE_PATIENCE)
            .post("/images/load")
            .flag("quiet", true)
            .archive(chunks.map(Ok).boxed())
            .returns(read_load_result)
    }
}

fn read_load_result(response: EngineResponse) -> EngineFuture<()> {
    Box::pin(async move {
        let progress = read_body(response).await?;

        let failure = serde_json::Deserializer::from_slice(&progress)
            .into_iter::<Value>()
            .map_while(Result::ok)
            .find_map(|line| load_failure(&line));
        match failure {
            Some(text) => Err(EngineError::Failed(text)),
            None => Ok(()),
        }
    })
}

/// The engine reports a failed unpacking as mere progress.
fn load_failure(line: &Value) -> Option<String> {
    let unpacking = line["stream"].as_str().filter(|text| text.contains("Error unpacking"));
    error_in_progress(line).or(unpacking).map(|text| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_identity_names_the_repositories_of_a_pulled_image() {
        let pulled = json!({"Pull": [{"Repository": "docker.io/library/postgres"}]});
        for (identity, repository, expected) in [
            (&pulled, "postgres", true),
            (&pulled, "shop", false),
            (&json!({"Build": [{"Ref": "a1"}]}), "postgres", false),
            (&Value::Null, "postgres", false),
        ] {
            let image: EngineImage = serde_json::from_value(json!({"Identity": identity})).unwrap();

            assert_eq!(image.names_as_source(repository), expected, "{identity} {repository}");
        }
    }
}

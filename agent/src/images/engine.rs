//! The engine's API for images. The paths have no version, so each engine responds in its newest
//! form.

use super::ImageError;
use crate::backend::{self, BackendError, BufferedResponse, Endpoint};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, Request, StatusCode, header};
use http_body_util::{Full, StreamBody};
use hyper::body::{Frame, Incoming};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::{path::PathBuf, time::Duration};
use swarm_protocol::images::ImageList;
use swarm_types::Timestamp;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

/// The classic store writes the whole archive to disk before it responds to a save. It unpacks all
/// layers before it completes a load.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(1800);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const CONCURRENT_INSPECTIONS_MAX: usize = 4;

#[derive(Clone)]
pub(super) struct ImageEngine(pub(super) Endpoint);

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct EngineImage {
    /// The digest of the config in the classic store, and of the manifest in the containerd store.
    pub(super) id: String,
    pub(super) repo_tags: Option<Vec<String>>,
    pub(super) repo_digests: Option<Vec<String>>,
    pub(super) architecture: String,
    pub(super) os: String,
    /// Only the containerd store has it, from API 1.48 on.
    pub(super) descriptor: Value,
    pub(super) created: Value,
    pub(super) metadata: Value,
    #[serde(rename = "RootFS")]
    pub(super) root_fs: Value,
}

impl EngineImage {
    pub(super) fn diff_ids(&self) -> impl Iterator<Item = &str> {
        self.root_fs["Layers"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &String> {
        self.repo_tags.iter().flatten()
    }

    /// Returns the tags and the references with a digest.
    pub(super) fn references(&self) -> impl Iterator<Item = &String> {
        self.tags().chain(self.repo_digests.iter().flatten())
    }

    pub(super) fn created_at(&self) -> Timestamp {
        time_of(&self.created)
    }

    /// A pulled or loaded image may have no time of a tag.
    pub(super) fn tagged_at(&self) -> Timestamp {
        time_of(&self.metadata["LastTagTime"]).max(self.created_at())
    }
}

fn time_of(value: &Value) -> Timestamp {
    value.as_str().and_then(|text| Timestamp::parse(text).ok()).unwrap_or_default()
}

#[derive(Debug, Clone)]
pub(super) struct ImageStore {
    pub(super) is_containerd: bool,
    pub(super) driver: String,
    /// `None` if the engine is on another host.
    pub(super) root: Option<PathBuf>,
}

impl ImageEngine {
    pub(super) async fn store(&self) -> Result<ImageStore, ImageError> {
        let info: Value = self.get("/info").await?;
        let mut driver_status = info["DriverStatus"].as_array().into_iter().flatten();
        let root = match self.0 {
            Endpoint::Unix(_) => info["DockerRootDir"].as_str().map(PathBuf::from),
            Endpoint::Tcp(_) => None,
        };

        Ok(ImageStore {
            is_containerd: driver_status.any(|pair| pair[1] == "io.containerd.snapshotter.v1"),
            driver: info["Driver"].as_str().unwrap_or_default().to_owned(),
            root,
        })
    }

    pub(super) async fn inspect(&self, reference: &str) -> Result<Option<EngineImage>, ImageError> {
        let response = self.call(Method::GET, &format!("/images/{reference}/json")).await?;
        // The agent's form of a very long tag is invalid.
        if matches!(response.status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST) {
            return Ok(None);
        }

        Ok(Some(serde_json::from_slice(&body_of(response)?)?))
    }

    /// Returns the newest image first.
    pub(super) async fn list(&self) -> Result<ImageList, ImageError> {
        self.get("/images/json").await
    }

    pub(super) async fn inspect_all(&self) -> Result<Vec<EngineImage>, ImageError> {
        let inspections = stream::iter(self.list().await?.0)
            .map(|image| async move { self.inspect(&image.id).await });
        inspections
            .buffer_unordered(CONCURRENT_INSPECTIONS_MAX)
            .try_filter_map(|image| async { Ok(image) })
            .try_collect()
            .await
    }

    /// Includes the containers that do not run.
    pub(super) async fn image_ids_of_containers(&self) -> Result<Vec<String>, ImageError> {
        let containers: Vec<Value> = self.get("/containers/json?all=1").await?;
        Ok(containers
            .iter()
            .filter_map(|container| container["ImageID"].as_str())
            .map(str::to_owned)
            .collect())
    }

    pub(super) async fn tag(&self, image: &str, reference: &str) -> Result<(), ImageError> {
        let (repository, tag) =
            reference.rsplit_once(':').expect("the agent's references have a tag");
        let path = format!("/images/{image}/tag?repo={repository}&tag={tag}");

        let response = self.call(Method::POST, &path).await?;
        body_of(response).map(drop)
    }

    /// Removes a reference, and the image with its last one. The engine keeps an image that a
    /// container uses.
    pub(super) async fn remove(&self, reference: &str) -> Result<(), ImageError> {
        let response = self.call(Method::DELETE, &format!("/images/{reference}")).await?;
        if response.status == StatusCode::NOT_FOUND { Ok(()) } else { body_of(response).map(drop) }
    }

    pub(super) async fn save(&self, id: &str) -> Result<Incoming, ImageError> {
        self.get_stream(&format!("/images/{id}/get")).await
    }

    /// Starts with the events that the engine remembers.
    pub(super) async fn tag_events(&self) -> Result<Incoming, ImageError> {
        // `{"type":["image"],"event":["tag"]}`
        let path = "/events?since=1\
                    &filters=%7B%22type%22%3A%5B%22image%22%5D%2C%22event%22%3A%5B%22tag%22%5D%7D";
        self.get_stream(path).await
    }

    async fn get_stream(&self, path: &str) -> Result<Incoming, ImageError> {
        let request =
            Request::get(path).header(header::HOST, "docker").body(Full::<Bytes>::default());

        let response =
            timeout(ARCHIVE_TIMEOUT, backend::send(&self.0, request.expect("the path is valid")))
                .await;
        self.stream_of(response.map_err(|_| self.timed_out())??).await
    }

    /// Has no time limit, because the engine responds only after the client has sent the whole
    /// context.
    pub(super) async fn build(
        &self,
        query: &str,
        context_rx: mpsc::Receiver<std::io::Result<Bytes>>,
    ) -> Result<Incoming, ImageError> {
        let body = StreamBody::new(ReceiverStream::new(context_rx).map_ok(Frame::data));
        let request = Request::post(format!("/build?{query}")).header(header::HOST, "docker");
        let request = request
            .header(header::CONTENT_TYPE, "application/x-tar")
            .body(body)
            .map_err(std::io::Error::other)?;

        self.stream_of(backend::send(&self.0, request).await?).await
    }

    async fn stream_of(&self, response: http::Response<Incoming>) -> Result<Incoming, ImageError> {
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        let refusal = backend::collect(&self.0, response, RESPONSE_BYTES_MAX).await?;
        Err(ImageError::Engine(refusal.error_message()))
    }

    /// The engine responds with 200 before it knows the result, and reports a failed unpacking as
    /// mere progress.
    pub(super) async fn load(&self, archive_rx: mpsc::Receiver<Bytes>) -> Result<(), ImageError> {
        let request = Request::post("/images/load?quiet=1")
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/x-tar");
        let request = request
            .body(crate::streams::manager_dialer::chunk_body(archive_rx))
            .expect("the parts are valid");

        let load = async {
            backend::collect(&self.0, backend::send(&self.0, request).await?, RESPONSE_BYTES_MAX)
                .await
        };
        let progress =
            body_of(timeout(ARCHIVE_TIMEOUT, load).await.map_err(|_| self.timed_out())??)?;

        let failure = serde_json::Deserializer::from_slice(&progress)
            .into_iter::<Value>()
            .map_while(Result::ok)
            .find_map(|line| load_failure(&line));
        match failure {
            Some(text) => Err(ImageError::Engine(text)),
            None => Ok(()),
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ImageError> {
        Ok(serde_json::from_slice(&body_of(self.call(Method::GET, path).await?)?)?)
    }

    async fn call(&self, method: Method, path: &str) -> Result<BufferedResponse, BackendError> {
        backend::fetch_from_engine(&self.0, method, path, RESPONSE_BYTES_MAX).await
    }

    fn timed_out(&self) -> BackendError {
        BackendError::Timeout { endpoint: self.0.clone(), after: ARCHIVE_TIMEOUT }
    }
}

fn load_failure(line: &Value) -> Option<String> {
    let error = line["errorDetail"]["message"].as_str().or(line["error"].as_str());
    let unpacking = line["stream"].as_str().filter(|text| text.contains("Error unpacking"));
    error.or(unpacking).map(|text| text.trim().to_owned())
}

fn body_of(response: BufferedResponse) -> Result<Bytes, ImageError> {
    if response.status.is_success() {
        Ok(response.body)
    } else {
        Err(ImageError::Engine(response.error_message()))
    }
}

//! Runs the operations of [`swarm_volumes`] on this host's engine.

use crate::{
    backend::{self, BackendError, BufferedResponse, ByteStream, Endpoint},
    blocking::run_blocking,
    chain,
    task_labels::LABEL_TASK_ID,
};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_engine_api::percent_encode;
use swarm_types::{
    claims::is_bind_path,
    deploy::{ComposeMount, SurveyRequest},
};
use swarm_volumes::{Container, Engine, EngineVolume, Labels, NodeVolumes, VolumeError};
use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::io::SyncIoBridge;

/// Each operation occupies a thread. Further ones wait.
const OPERATIONS_MAX: usize = 32;
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(3600);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone)]
pub(crate) struct Volumes {
    node: Arc<NodeVolumes>,
    permits: Arc<Semaphore>,
}

impl Volumes {
    pub(crate) fn new(engine: Endpoint) -> Self {
        Self { node: Arc::new(NodeVolumes::new(VolumeEngine(engine))), permits: Arc::new(Semaphore::new(OPERATIONS_MAX)) }
    }

    /// The operation ends when the stream breaks.
    pub(crate) async fn serve(self, stream: impl ByteStream + 'static) {
        let _permit = self.permits.acquire().await.expect("the semaphore stays open");
        if let Err(error) = run_blocking(move || self.node.serve(SyncIoBridge::new(stream), SystemTime::now())).await {
            tracing::warn!(error = error.to_string(), "an operation on a volume failed");
        }
    }

    pub(crate) async fn run_clean_up(self) {
        loop {
            tokio::time::sleep(CLEAN_UP_INTERVAL).await;
            let node = Arc::clone(&self.node);
            if let Err(error) = run_blocking(move || node.remove_abandoned_staging(SystemTime::now())).await {
                tracing::warn!(%error, "could not remove the incomplete copies of volumes");
            }
        }
    }
}

struct VolumeEngine(Endpoint);

impl VolumeEngine {
    fn fetch<T: DeserializeOwned>(&self, method: Method, path: &str) -> Result<Option<T>, VolumeError> {
        wait_for_json(backend::fetch_from_engine(&self.0, method, path, RESPONSE_BYTES_MAX))
    }

    fn list<T: DeserializeOwned>(&self, path: &str, filters: &str) -> Result<T, VolumeError> {
        self.fetch(Method::GET, &format!("{path}filters={}", percent_encode(filters)))?.ok_or_else(invalid_response)
    }
}

impl Engine for VolumeEngine {
    fn list_volumes(&self, filters: &str) -> Result<Vec<EngineVolume>, VolumeError> {
        let volumes = self.list::<serde_json::Map<_, _>>("/volumes?", filters)?.remove("Volumes").unwrap_or_default();
        serde_json::from_value(volumes).map(Option::unwrap_or_default).map_err(|_| invalid_response())
    }

    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>, VolumeError> {
        self.fetch(Method::GET, &format!("/volumes/{}", percent_encode(name)))
    }

    fn create_volume(&self, name: &str, labels: &Labels) -> Result<EngineVolume, VolumeError> {
        let body = json!({"Name": name, "Driver": "local", "Labels": labels});
        wait_for_json(backend::post_json(&self.0, "/volumes/create", &body, backend::ENGINE_REQUEST_TIMEOUT, RESPONSE_BYTES_MAX))?
            .ok_or_else(invalid_response)
    }

    fn remove_volume(&self, name: &str) -> Result<(), VolumeError> {
        self.fetch::<Value>(Method::DELETE, &format!("/volumes/{}", percent_encode(name))).map(drop)
    }

    fn list_users(&self, volume: &str) -> Result<Vec<Container>, VolumeError> {
        let containers: Vec<Value> = self.list("/containers/json?all=1&", &json!({"volume": [volume]}).to_string())?;
        let describe = |container: &Value| {
            let name = container["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');
            Container {
                id: container["Id"].as_str().unwrap_or_default().to_owned(),
                name: name.to_owned(),
                // A standalone container inherits the label from a committed image.
                is_task: container["Labels"][LABEL_TASK_ID].as_str().is_some_and(|task| name.ends_with(&format!(".{task}"))),
                is_running: is_running(container),
            }
        };
        Ok(containers.iter().map(describe).collect())
    }

    fn list_compose_mounts(&self, request: &SurveyRequest) -> Result<Vec<ComposeMount>, VolumeError> {
        if matches!(self.0, Endpoint::Tcp(_)) && request.sources.iter().any(|source| is_bind_path(source)) {
            return Err(VolumeError::Refused("the agent cannot see the paths of an engine on TCP".to_owned()));
        }
        // A task inherits the label of the project from an image that Compose has built, but not this one.
        let containers: Vec<Value> = self.list("/containers/json?all=1&", r#"{"label":["com.docker.compose.oneoff=False"]}"#)?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut mounts = Vec::new();
        for container in &containers {
            let label = |name: &str| &container["Labels"][format!("com.docker.compose.{name}")];
            if *label("project") == request.project || *label("project.working_dir") == request.folder {
                mounts.extend(container["Mounts"].as_array().into_iter().flatten().map(|mount| ComposeMount {
                    service: text(label("service")),
                    source: text(&mount[if mount["Type"] == "volume" { "Name" } else { "Source" }]),
                    target: text(&mount["Destination"]),
                    has_running_writer: is_running(container) && mount["RW"] == true,
                }));
            }
        }
        Ok(mounts)
    }

    fn remove_container(&self, id: &str) -> Result<(), VolumeError> {
        self.fetch::<Value>(Method::DELETE, &format!("/containers/{}", percent_encode(id))).map(drop)
    }
}

fn is_running(container: &Value) -> bool {
    !matches!(container["State"].as_str(), Some("created" | "exited" | "dead" | "removing"))
}

/// Blocks. Returns `None` for a missing object and for an empty response.
fn wait_for_json<T: DeserializeOwned>(
    request: impl Future<Output = Result<BufferedResponse, BackendError>>,
) -> Result<Option<T>, VolumeError> {
    let response = Handle::current().block_on(request).map_err(|error| VolumeError::Interrupted(chain(&error)))?;
    match response.status {
        StatusCode::NOT_FOUND | StatusCode::NO_CONTENT => Ok(None),
        status if status.is_success() => serde_json::from_slice(&response.body).map_err(|_| invalid_response()),
        _ => Err(VolumeError::Refused(response.error_message())),
    }
}

fn invalid_response() -> VolumeError {
    VolumeError::Refused("the response of the engine is invalid".to_owned())
}

//! Makes the requests of the operations on volumes to the engine. All methods block.

use super::backups::{command_output::CommandOutput, processes::FREEZER};
use crate::{
    backend::{self, BackendError, BufferedResponse, Endpoint},
    chain,
    task_labels::LABEL_TASK_ID,
    usage::UsageReader,
};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{io::Read, path::PathBuf, process::Command};
use swarm_engine_api::percent_encode;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Labels,
    claims::is_bind_path,
    deploy::{ComposeMount, SurveyRequest},
};
use swarm_volumes::{Container, ContainerMounts, ContainerState, Engine, EngineVolume};
use tokio::runtime::Handle;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(super) struct VolumeEngine {
    pub(super) endpoint: Endpoint,
    pub(super) state_dir: PathBuf,
}

impl VolumeEngine {
    fn fetch<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
    ) -> Result<Option<T>, VolumeError> {
        wait_for_json(backend::fetch_from_engine(&self.endpoint, method, path, RESPONSE_BYTES_MAX))
    }

    fn list<T: DeserializeOwned>(&self, path: &str, filters: &str) -> Result<T, VolumeError> {
        self.fetch(Method::GET, &format!("{path}filters={}", percent_encode(filters)))?
            .ok_or_else(invalid_response)
    }
}

impl Engine for VolumeEngine {
    fn list_volumes(&self, filters: &str) -> Result<Vec<EngineVolume>, VolumeError> {
        let volumes = self
            .list::<serde_json::Map<_, _>>("/volumes?", filters)?
            .remove("Volumes")
            .unwrap_or_default();
        serde_json::from_value(volumes)
            .map(Option::unwrap_or_default)
            .map_err(|_| invalid_response())
    }

    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>, VolumeError> {
        self.fetch(Method::GET, &format!("/volumes/{}", percent_encode(name)))
    }

    fn create_volume(&self, name: &str, labels: &Labels) -> Result<EngineVolume, VolumeError> {
        let body = json!({"Name": name, "Driver": "local", "Labels": labels});
        wait_for_json(backend::post_json(
            &self.endpoint,
            "/volumes/create",
            &body,
            backend::ENGINE_REQUEST_TIMEOUT,
            RESPONSE_BYTES_MAX,
        ))?
        .ok_or_else(invalid_response)
    }

    fn remove_volume(&self, name: &str) -> Result<(), VolumeError> {
        self.fetch::<Value>(Method::DELETE, &format!("/volumes/{}", percent_encode(name))).map(drop)
    }

    fn list_users(&self, volume: &str) -> Result<Vec<Container>, VolumeError> {
        let containers: Vec<Value> =
            self.list("/containers/json?all=1&", &json!({"volume": [volume]}).to_string())?;
        Ok(containers.iter().map(describe_user).collect())
    }

    fn list_compose_mounts(
        &self,
        request: &SurveyRequest,
    ) -> Result<Vec<ComposeMount>, VolumeError> {
        if request.sources.iter().any(|source| is_bind_path(source)) {
            self.require_local()?;
        }

        // A task inherits the label of the project from an image that Compose has built, but not
        // this one.
        let containers: Vec<Value> = self
            .list("/containers/json?all=1&", r#"{"label":["com.docker.compose.oneoff=False"]}"#)?;

        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut mounts = Vec::new();
        for container in &containers {
            let label = |name: &str| &container["Labels"][format!("com.docker.compose.{name}")];
            let is_of_project = *label("project") == request.project
                || *label("project.working_dir") == request.folder;
            if !is_of_project {
                continue;
            }

            for mount in container["Mounts"].as_array().into_iter().flatten() {
                let source_key = if mount["Type"] == "volume" { "Name" } else { "Source" };
                mounts.push(ComposeMount {
                    service: text(label("service")),
                    source: text(&mount[source_key]),
                    target: text(&mount["Destination"]),
                    has_running_writer: is_running(container) && mount["RW"] == true,
                });
            }
        }
        Ok(mounts)
    }

    fn remove_container(&self, id: &str) -> Result<(), VolumeError> {
        self.fetch::<Value>(Method::DELETE, &format!("/containers/{}", percent_encode(id)))
            .map(drop)
    }

    fn list_mounts(&self) -> Result<Vec<ContainerMounts>, VolumeError> {
        let containers: Vec<Value> = self.list("/containers/json?all=1&", "")?;
        Ok(containers.iter().map(describe_mounts).collect())
    }

    #[expect(clippy::disallowed_methods, reason = "these files are the kernel's")]
    fn find_cgroup(&self, id: &str) -> Result<PathBuf, VolumeError> {
        let container: Value = self
            .fetch(Method::GET, &format!("/containers/{}/json", percent_encode(id)))?
            .unwrap_or_default();
        let pid = container["State"]["Pid"].as_i64().unwrap_or_default();
        let found = UsageReader::new("").find_freezer(pid, id);

        let missing = || {
            VolumeError::Interrupted(format!(
                "container {id:.12} has ended, or the agent cannot see its cgroup"
            ))
        };
        found
            .map_err(|error| VolumeError::Refused(chain(&error)))?
            .filter(|directory| directory.exists())
            .ok_or_else(missing)
    }

    fn run_in_task(&self, task: &str, command: &str) -> Result<Box<dyn Read + '_>, VolumeError> {
        let containers: Vec<Value> = self.list(
            "/containers/json?",
            &json!({"label": [format!("{LABEL_TASK_ID}={task}")]}).to_string(),
        )?;

        let is_task = |container: &ContainerMounts| {
            container.name.ends_with(&format!(".{task}"))
                && container.state != ContainerState::Paused
        };
        let has_ended = || {
            VolumeError::Interrupted(format!(
                "task {task} does not run, so it cannot run the dump command"
            ))
        };
        let container =
            containers.iter().map(describe_mounts).find(is_task).ok_or_else(has_ended)?;
        let path = format!("/containers/{}/exec", container.id);

        let create_exec = |config: &Value| {
            let request = backend::post_json(
                &self.endpoint,
                &path,
                config,
                backend::ENGINE_REQUEST_TIMEOUT,
                RESPONSE_BYTES_MAX,
            );
            let exec = wait_for_json::<Value>(request)?.ok_or_else(has_ended)?;
            exec["Id"].as_str().map(percent_encode).ok_or_else(invalid_response)
        };
        Ok(Box::new(CommandOutput::start(&self.endpoint, command, create_exec)?))
    }

    fn freezer_command(&self) -> Command {
        let mut command = FREEZER.command();
        command.arg(self.endpoint.to_string()).arg(&self.state_dir);
        command
    }

    fn require_local(&self) -> Result<(), VolumeError> {
        match self.endpoint {
            Endpoint::Unix(_) => Ok(()),
            Endpoint::Tcp(_) => Err(VolumeError::Refused(
                "the agent cannot see the paths of an engine on TCP".to_owned(),
            )),
        }
    }
}

fn describe_user(container: &Value) -> Container {
    let name = container["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');

    // A standalone container inherits the label from a committed image.
    let task = container["Labels"][LABEL_TASK_ID].as_str();
    let is_task = task.is_some_and(|task| name.ends_with(&format!(".{task}")));

    Container {
        id: container["Id"].as_str().unwrap_or_default().to_owned(),
        name: name.to_owned(),
        is_task,
        is_running: is_running(container),
    }
}

fn describe_mounts(container: &Value) -> ContainerMounts {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let state = match container["State"].as_str() {
        Some("paused") => ContainerState::Paused,
        Some("running") => ContainerState::Running,
        _ => ContainerState::Stopped,
    };

    let mounts =
        container["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["RW"] == true);
    // The list omits the source of some volumes.
    let writable = mounts
        .flat_map(|mount| [&mount["Name"], &mount["Source"]])
        .map(text)
        .filter(|source| !source.is_empty());

    let name = text(&container["Names"][0]).trim_start_matches('/').to_owned();
    ContainerMounts {
        id: text(&container["Id"]),
        name,
        state,
        writable: writable.map(PathBuf::from).collect(),
    }
}

fn is_running(container: &Value) -> bool {
    !matches!(container["State"].as_str(), Some("created" | "exited" | "dead" | "removing"))
}

/// Blocks. Returns `None` for a missing object and for an empty response.
fn wait_for_json<T: DeserializeOwned>(
    request: impl Future<Output = Result<BufferedResponse, BackendError>>,
) -> Result<Option<T>, VolumeError> {
    let response = Handle::current()
        .block_on(request)
        .map_err(|error| VolumeError::Interrupted(chain(&error)))?;

    match response.status {
        StatusCode::NOT_FOUND | StatusCode::NO_CONTENT => Ok(None),
        status if status.is_success() => {
            serde_json::from_slice(&response.body).map_err(|_| invalid_response())
        }
        _ => Err(VolumeError::Refused(response.error_message())),
    }
}

fn invalid_response() -> VolumeError {
    VolumeError::Refused("the response of the engine is invalid".to_owned())
}

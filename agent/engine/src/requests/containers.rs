//! The requests about containers and the commands in them. An `id` may also be a name.

use crate::{
    Engine, EngineRequest, JsonBody,
    patience::{Patience, REQUEST_TIMEOUT},
    request::RequestParts,
    response::{read_json, read_status, read_upgrade},
};
use bollard::models::{
    ContainerCreateBody, ContainerCreateResponse, ContainerInspectResponse, ContainerSummary,
    ContainerWaitResponse, ExecInspectResponse, IdResponse,
};
use hyper::upgrade::Upgraded;
use serde_json::json;
use std::time::Duration;
use swarm_types::hooks::StopHook;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerListing {
    /// Includes the paused containers.
    Running,
    All,
}

/// By default, the removal of a running container fails, and all volumes stay.
#[derive(Debug, Clone, Copy, Default)]
pub struct Removal {
    /// Kills a running container.
    pub force: bool,
    /// Also removes the container's anonymous volumes.
    pub anonymous_volumes: bool,
}

impl Engine {
    /// Returns the newest container first. A filter is a pair such as `("volume", "db")`.
    pub fn list_containers(
        &self,
        listing: ContainerListing,
        filters: &[(&str, &str)],
    ) -> EngineRequest<Vec<ContainerSummary>> {
        self.get("/containers/json")
            .flag("all", listing == ContainerListing::All)
            .filters(filters)
            .returns(read_json)
    }

    pub fn inspect_container(&self, id: &str) -> EngineRequest<ContainerInspectResponse> {
        self.container_inspection(id).returns(read_json)
    }

    /// An inspection with `SizeRw`, for which the engine walks the container's files.
    pub fn measure_container(&self, id: &str) -> EngineRequest<ContainerInspectResponse> {
        self.container_inspection(id).flag("size", true).returns(read_json)
    }

    fn container_inspection(&self, id: &str) -> RequestParts {
        self.get(&format!("/containers/{id}/json"))
    }

    pub fn create_container(
        &self,
        name: &str,
        body: &ContainerCreateBody,
    ) -> EngineRequest<ContainerCreateResponse> {
        self.post("/containers/create")
            .query("name", name)
            .body(JsonBody::of(body))
            .returns(read_json)
    }

    /// Succeeds if the container runs already.
    pub fn start_container(&self, id: &str) -> EngineRequest<()> {
        self.post(&format!("/containers/{id}/start")).returns(read_status)
    }

    pub fn restart_container(&self, id: &str) -> EngineRequest<()> {
        self.post(&format!("/containers/{id}/restart")).returns(read_status)
    }

    /// Succeeds if the container has stopped already. The time limit is an hour after `grace`.
    pub fn stop_container(&self, id: &str, grace: Duration) -> EngineRequest<()> {
        let seconds = i32::try_from(grace.as_secs()).unwrap_or(i32::MAX);

        self.with_patience(Patience::AtMost(grace + REQUEST_TIMEOUT))
            .post(&format!("/containers/{id}/stop"))
            .query("t", &seconds.to_string())
            .returns(read_status)
    }

    pub fn kill_container(&self, id: &str, signal: &str) -> EngineRequest<()> {
        self.post(&format!("/containers/{id}/kill")).query("signal", signal).returns(read_status)
    }

    /// The condition is `not-running`, `next-exit` or `removed`.
    pub fn wait_container(
        &self,
        id: &str,
        condition: &str,
    ) -> EngineRequest<ContainerWaitResponse> {
        self.post(&format!("/containers/{id}/wait"))
            .query("condition", condition)
            .returns(read_json)
    }

    pub fn remove_container(&self, id: &str, removal: Removal) -> EngineRequest<()> {
        self.delete(&format!("/containers/{id}"))
            .flag("force", removal.force)
            .flag("v", removal.anonymous_volumes)
            .returns(read_status)
    }

    /// Prepares a command with all three standard streams and without a TTY.
    pub fn create_exec(&self, id: &str, command: &[&str]) -> EngineRequest<IdResponse> {
        let config = json!({
            "Cmd": command,
            "AttachStdin": true,
            "AttachStdout": true,
            "AttachStderr": true,
        });

        self.post(&format!("/containers/{id}/exec")).body(JsonBody::of(&config)).returns(read_json)
    }

    /// Prepares a command without an input.
    pub fn create_hook_exec(&self, id: &str, hook: &StopHook) -> EngineRequest<IdResponse> {
        let config = json!({
            "Cmd": hook.command,
            "User": hook.user,
            "WorkingDir": hook.working_dir,
            "Env": hook.environment,
            "AttachStdout": true,
            "AttachStderr": true,
        });

        self.post(&format!("/containers/{id}/exec")).body(JsonBody::of(&config)).returns(read_json)
    }

    pub fn inspect_exec(&self, exec_id: &str) -> EngineRequest<ExecInspectResponse> {
        self.get(&format!("/exec/{exec_id}/json")).returns(read_json)
    }

    /// Returns the connection to the command's input and its multiplexed output.
    pub fn start_exec(&self, exec_id: &str) -> EngineRequest<Upgraded> {
        self.post(&format!("/exec/{exec_id}/start"))
            .upgrade("tcp")
            .body(JsonBody("{}".into()))
            .returns(read_upgrade)
    }
}

//! Gives the operations on volumes what they need from this host. All methods block.
//!
//! They read plain JSON, so that a container in an unknown state still counts as a user of its
//! data.

use super::backups::{command_output::CommandOutput, processes::FREEZER};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    path::{Path, PathBuf},
    process::Command,
};
use swarm_engine::{
    ContainerListing, Engine, EngineError, Patience, Removal, models::VolumeCreateRequest,
};
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{FileId, Inode, LinkPolicy};
use swarm_host::{container_root::ContainerRoot, task_labels::LABEL_TASK_ID, usage::UsageReader};
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Labels, TaskId,
    anonymous_volumes::VolumesByTarget,
    claims::is_bind_path,
    deploy::{ComposeMount, SurveyRequest},
    error_chain::chain,
};
use swarm_volumes::{ComposeContainers, Container, ContainerMounts, ContainerState, EngineVolume};
use tokio::runtime::Handle;

pub(super) struct VolumeHost {
    pub(super) engine: Engine,
    pub(super) state_dir: PathBuf,
}

impl VolumeHost {
    fn list_containers(
        &self,
        listing: ContainerListing,
        filters: &[(&str, &str)],
    ) -> Result<Vec<Value>, VolumeError> {
        wait_for(self.engine.list_containers(listing, filters).json_items())
    }

    /// Gives each bind of a running container the requested path that has its files now. The engine
    /// lists the path that they had at the start.
    fn follow_moved_binds(
        &self,
        listed: &mut Value,
        paths: &RequestedPaths<'_>,
    ) -> Result<(), VolumeError> {
        let is_bind = |mount: &Value| mount["Type"] == "bind";
        let has_bind = listed["Mounts"].as_array().is_some_and(|mounts| mounts.iter().any(is_bind));
        let user = describe_user(listed);
        if paths.sources.is_empty() || !has_bind || !user.is_running || user.is_task {
            return Ok(());
        }

        let Some(root) = ContainerRoot::open(&user.id, self.fetch_pid(&user.id)?) else {
            return Ok(());
        };

        let mounts = listed["Mounts"].as_array_mut().into_iter().flatten();
        for mount in mounts.filter(|mount| is_bind(mount)) {
            let target = Path::new(mount["Destination"].as_str().unwrap_or_default());
            let Some(mounted) = root.find_mounted(target) else { continue };

            let has_moved = mount["Source"].as_str().and_then(find_file_id) != Some(mounted);
            if has_moved && let Some(requested) = paths.find_requested(mounted) {
                mount["Source"] = requested.into();
            }
        }
        Ok(())
    }

    /// Returns 0 for a container that does not run.
    fn fetch_pid(&self, id: &str) -> Result<i64, VolumeError> {
        let container =
            wait_for(self.engine.inspect_container(id).json().optional())?.unwrap_or_default();
        Ok(container["State"]["Pid"].as_i64().unwrap_or_default())
    }

    /// Whether a listed container is stopped, and the next start of dockerd starts it. Only the
    /// policy `unless-stopped` remembers a `docker stop`.
    fn returns_with_engine(&self, listed: &Value) -> Result<bool, VolumeError> {
        if is_running(listed) {
            return Ok(false);
        }

        let id = listed["Id"].as_str().unwrap_or_default();
        let container =
            wait_for(self.engine.inspect_container(id).json().optional())?.unwrap_or_default();

        Ok(match container["HostConfig"]["RestartPolicy"]["Name"].as_str() {
            Some("always") => true,
            Some("on-failure") => container["State"]["ExitCode"] != 0,
            _ => false,
        })
    }
}

impl swarm_volumes::Engine for VolumeHost {
    fn list_volumes(&self, filters: &str) -> Result<Vec<EngineVolume>, VolumeError> {
        let Value::Object(mut listed) = wait_for(self.engine.list_volumes(filters).json())? else {
            return Err(invalid_response());
        };

        let volumes: Option<_> = decode(listed.remove("Volumes").unwrap_or_default())?;
        Ok(volumes.unwrap_or_default())
    }

    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>, VolumeError> {
        let inspected = wait_for(self.engine.inspect_volume(name).json().optional())?;
        inspected.map(decode).transpose()
    }

    fn create_volume_with(
        &self,
        name: &str,
        labels: &Labels,
        options: &Labels,
    ) -> Result<EngineVolume, VolumeError> {
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some("local".to_owned()),
            labels: Some(labels.clone().into_iter().collect()),
            driver_opts: Some(options.clone().into_iter().collect()),
            ..VolumeCreateRequest::default()
        };

        let creation = self.engine.with_patience(Patience::UntilLost).create_volume(&request);
        decode(wait_for(creation.json())?)
    }

    fn remove_volume(&self, name: &str) -> Result<(), VolumeError> {
        wait_for(self.engine.remove_volume(name).if_present())
    }

    fn list_users(&self, volume: &str) -> Result<Vec<Container>, VolumeError> {
        let containers = self.list_containers(ContainerListing::All, &[("volume", volume)])?;
        Ok(containers.iter().map(describe_user).collect())
    }

    fn survey_containers(&self, request: &SurveyRequest) -> Result<ComposeContainers, VolumeError> {
        if request.sources.iter().any(|source| is_bind_path(source)) {
            self.require_local()?;
        }

        let paths = RequestedPaths::new(request);
        let mut containers = self.list_containers(ContainerListing::All, &[])?;
        for container in &mut containers {
            self.follow_moved_binds(container, &paths)?;
        }
        let (of_services, others) = partition_by_project(&containers, &paths);

        let mut services = BTreeSet::new();
        let mut mounts = Vec::new();
        for &container in &of_services {
            let service = compose_label(container, "service").unwrap_or_default();
            services.insert(service.to_owned());

            let returns_with_engine = self.returns_with_engine(container)?;
            for mount in describe_survey_mounts(container, &paths) {
                mounts.push(ComposeMount {
                    service: service.to_owned(),
                    returns_with_engine,
                    ..mount
                });
            }
        }

        // Any other container matters only as a writer of the same data. One that binds a parent
        // folder, as for a backup, does not count.
        let mut data = request.sources.clone();
        data.extend(mounts.iter().map(|mount| mount.source.clone()));

        let volumes = self.list_volumes(r#"{"driver":["local"]}"#)?;
        let bound_folders = volumes.iter().filter_map(EngineVolume::to_bound_folder).collect();
        let mut candidates = Vec::new();
        for &container in &others {
            let direct = describe_survey_mounts(container, &paths);
            candidates.extend(direct.into_iter().map(|mount| (container, mount)));
        }
        for &container in of_services.iter().chain(&others) {
            let aliased = describe_aliased_mounts(container, &paths, &bound_folders);
            candidates.extend(aliased.into_iter().map(|mount| (container, mount)));
        }

        for (container, mount) in candidates {
            if !mount.is_writable || !data.contains(&mount.source) {
                continue;
            }

            let returns_with_engine = self.returns_with_engine(container)?;
            if mount.has_running_writer || returns_with_engine {
                mounts.push(ComposeMount { returns_with_engine, ..mount });
            }
        }

        Ok(ComposeContainers { services, mounts })
    }

    fn list_task_volumes(&self) -> Result<BTreeMap<TaskId, VolumesByTarget>, VolumeError> {
        let labelled = self.list_containers(ContainerListing::All, &[("label", LABEL_TASK_ID)])?;
        Ok(labelled.iter().filter_map(describe_task_volumes).collect())
    }

    fn remove_container(&self, id: &str) -> Result<(), VolumeError> {
        wait_for(self.engine.remove_container(id, Removal::default()).if_present())
    }

    fn list_mounts(&self) -> Result<Vec<ContainerMounts>, VolumeError> {
        let containers = self.list_containers(ContainerListing::All, &[])?;
        Ok(containers.iter().map(describe_mounts).collect())
    }

    #[expect(clippy::disallowed_methods, reason = "these files are the kernel's")]
    fn find_cgroup(&self, id: &str) -> Result<PathBuf, VolumeError> {
        let found = UsageReader::new("").find_freezer(self.fetch_pid(id)?, id);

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

    fn find_exit_time(&self, id: &str) -> Result<Option<String>, VolumeError> {
        let container =
            wait_for(self.engine.inspect_container(id).json().optional())?.unwrap_or_default();
        Ok(container["State"]["FinishedAt"].as_str().map(str::to_owned))
    }

    fn run_in_task(&self, task: &str, command: &str) -> Result<Box<dyn Read + '_>, VolumeError> {
        let label = format!("{LABEL_TASK_ID}={task}");
        let containers = self.list_containers(ContainerListing::Running, &[("label", &label)])?;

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

        let create_exec = |arguments: &[&str]| {
            let engine = self.engine.with_patience(Patience::UntilLost);
            let exec = wait_for(engine.create_exec(&container.id, arguments).optional())?;
            exec.map(|exec| exec.id).ok_or_else(has_ended)
        };
        Ok(Box::new(CommandOutput::start(&self.engine, command, create_exec)?))
    }

    fn freezer_command(&self) -> Command {
        let mut command = FREEZER.command();
        command.arg(self.engine.to_string()).arg(&self.state_dir);
        command
    }

    fn id_mapping(&self) -> Result<IdMapping, VolumeError> {
        wait_for(self.engine.id_mapping())?.map_err(|error| VolumeError::Refused(chain(&error)))
    }

    fn has_only_host_users(&self, volume: &str) -> Result<bool, VolumeError> {
        let mut has_host_user = false;

        for user in self.list_users(volume)? {
            match wait_for(self.engine.inspect_container(&user.id).json().optional())? {
                Some(found) if found["HostConfig"]["UsernsMode"] == "host" => has_host_user = true,
                Some(_) => return Ok(false),
                // The container was removed meanwhile.
                None => {}
            }
        }
        Ok(has_host_user)
    }

    fn require_local(&self) -> Result<(), VolumeError> {
        if self.engine.is_local() {
            return Ok(());
        }

        Err(VolumeError::Refused("the agent cannot see the paths of an engine on TCP".to_owned()))
    }
}

/// Recognizes the paths of a survey under other names.
///
/// For example, Compose has run in the link `/srv/app`, and its container binds `/srv/app/data`.
/// The request names the same folder as `/srv/releases/7/data`.
struct RequestedPaths<'a> {
    request: &'a SurveyRequest,
    folder: Option<FileId>,
    /// Empty if the client must not learn where a link leads.
    sources: Vec<(FileId, &'a str)>,
}

impl<'a> RequestedPaths<'a> {
    fn new(request: &'a SurveyRequest) -> Self {
        let mut sources = Vec::new();
        if request.follows_links {
            for source in &request.sources {
                sources.extend(find_file_id(source).map(|id| (id, source.as_str())));
            }
        }

        Self { request, folder: find_file_id(&request.folder), sources }
    }

    fn is_folder(&self, path: &str) -> bool {
        path == self.request.folder || (self.folder.is_some() && find_file_id(path) == self.folder)
    }

    fn is_same_data(&self, one: &str, other: &str) -> bool {
        if one == other {
            return true;
        }

        let own_id = if self.request.follows_links { find_file_id(one) } else { None };
        own_id.is_some() && own_id == find_file_id(other)
    }

    /// Returns the name of a listed volume, or the path of a listed bind as the request spells it.
    fn name_source(&self, mount: &Value) -> String {
        let key = if mount["Type"] == "volume" { "Name" } else { "Source" };
        let source = mount[key].as_str().unwrap_or_default();
        if self.sources.is_empty() || self.request.sources.contains(source) {
            return source.to_owned();
        }

        find_file_id(source).and_then(|id| self.find_requested(id)).unwrap_or(source).to_owned()
    }

    fn find_requested(&self, file: FileId) -> Option<&'a str> {
        self.sources.iter().find(|(id, _)| *id == file).map(|(_, requested)| *requested)
    }
}

/// Returns `None` for the name of a volume, and for a path that the agent cannot reach.
fn find_file_id(source: &str) -> Option<FileId> {
    if !is_bind_path(source) {
        return None;
    }

    let inode = Inode::resolve(Path::new(source), LinkPolicy::All).ok()?;
    Some(FileId::of(&inode.metadata))
}

/// Returns the containers of the project's services, and all others that are no tasks.
///
/// The folder leads to a project that had `-p`. It counts only if no container has the name of the
/// project, because `-p prod` and `-p stage` may have run in one folder. The fallback comes last.
fn partition_by_project<'c>(
    containers: &'c [Value],
    paths: &RequestedPaths<'_>,
) -> (Vec<&'c Value>, Vec<&'c Value>) {
    let candidates = containers.iter().filter(|container| !describe_user(container).is_task);
    let of_services = Vec::from_iter(candidates.clone().filter(|one| is_of_compose_service(one)));

    let request = paths.request;
    let has_name =
        |container: &Value, name: &str| compose_label(container, "project") == Some(name);
    let has_folder = |container: &Value| {
        compose_label(container, "project.working_dir").is_some_and(|path| paths.is_folder(path))
    };
    let rules: [&dyn Fn(&Value) -> bool; 3] =
        [&|container| has_name(container, &request.project), &has_folder, &|container| {
            request.fallback_project.as_ref().is_some_and(|name| has_name(container, name))
        }];

    match rules.into_iter().find(|rule| of_services.iter().any(|container| rule(container))) {
        Some(rule) => {
            candidates.partition(|container| is_of_compose_service(container) && rule(container))
        }
        None => (Vec::new(), candidates.collect()),
    }
}

/// Whether `docker compose up` has created the container. A container may inherit the label of the
/// project from an image that Compose has built, but not `oneoff`.
fn is_of_compose_service(container: &Value) -> bool {
    compose_label(container, "oneoff") == Some("False")
}

fn compose_label<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    container["Labels"][format!("com.docker.compose.{name}")].as_str()
}

/// The caller adds the service, and whether the container returns with the engine.
fn describe_survey_mounts(container: &Value, paths: &RequestedPaths<'_>) -> Vec<ComposeMount> {
    let mut mounts = Vec::new();
    for mount in container["Mounts"].as_array().into_iter().flatten() {
        let is_writable = mount["RW"] == true;
        mounts.push(ComposeMount {
            source: paths.name_source(mount),
            target: mount["Destination"].as_str().unwrap_or_default().to_owned(),
            has_running_writer: is_running(container) && is_writable,
            is_writable,
            ..ComposeMount::default()
        });
    }
    mounts
}

/// Describes each mount once for each other source of the request that has the same files.
///
/// For example, the volume `db` has `o: bind` and the device `/srv/db`. A container that mounts
/// either one then writes both. `bound_folders` has these devices by the names of their volumes.
fn describe_aliased_mounts(
    container: &Value,
    paths: &RequestedPaths<'_>,
    bound_folders: &BTreeMap<String, String>,
) -> Vec<ComposeMount> {
    let mut aliased = Vec::new();
    for mount in describe_survey_mounts(container, paths) {
        for source in paths.request.sources.iter().filter(|source| **source != mount.source) {
            let is_alias = match (bound_folders.get(&mount.source), bound_folders.get(source)) {
                (None, None) => false,
                (mounted, requested) => paths
                    .is_same_data(mounted.unwrap_or(&mount.source), requested.unwrap_or(source)),
            };
            if is_alias {
                aliased.push(ComposeMount { source: source.clone(), ..mount.clone() });
            }
        }
    }
    aliased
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

fn describe_task_volumes(container: &Value) -> Option<(TaskId, VolumesByTarget)> {
    if !describe_user(container).is_task {
        return None;
    }

    let task = TaskId::parse(container["Labels"][LABEL_TASK_ID].as_str()?).ok()?;
    let volumes = container["Mounts"].as_array()?.iter().filter_map(|mount| {
        Some((mount["Destination"].as_str()?.to_owned(), mount["Name"].as_str()?.to_owned()))
    });
    Some((task, volumes.collect()))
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

fn wait_for<T>(
    request: impl IntoFuture<Output = Result<T, EngineError>>,
) -> Result<T, VolumeError> {
    Handle::current().block_on(request.into_future()).map_err(|error| match error {
        EngineError::Refused { .. } | EngineError::Failed(_) | EngineError::InvalidRequest(_) => {
            VolumeError::Refused(error.to_string())
        }
        EngineError::Malformed(_) => invalid_response(),
        EngineError::Stalled(_) | EngineError::Transport(_) | EngineError::Unreachable { .. } => {
            VolumeError::Interrupted(chain(&error))
        }
    })
}

fn decode<T: DeserializeOwned>(value: Value) -> Result<T, VolumeError> {
    serde_json::from_value(value).map_err(|_| invalid_response())
}

fn invalid_response() -> VolumeError {
    VolumeError::Refused("the response of the engine is invalid".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_bound_volume_and_its_folder_are_the_same_data() {
        let folders = ["db", "external"].map(|name| (name.to_owned(), "/srv/db".to_owned())).into();
        let sources = ["/srv/db", "/srv/other", "external", "plain"].map(str::to_owned).into();
        let request = SurveyRequest { sources, ..SurveyRequest::default() };

        for (mount, expected) in [
            (json!({"Type": "volume", "Name": "db"}), &["/srv/db", "external"][..]),
            (json!({"Type": "bind", "Source": "/srv/db"}), &["external"]),
            (json!({"Type": "volume", "Name": "plain"}), &[]),
        ] {
            let container = json!({"Mounts": [mount]});

            let aliased =
                describe_aliased_mounts(&container, &RequestedPaths::new(&request), &folders);

            assert_eq!(Vec::from_iter(aliased.iter().map(|mount| &*mount.source)), expected);
        }
    }

    #[test]
    fn the_name_of_the_project_precedes_its_folder_and_the_fallback() {
        let containers =
            [("prod", "False"), ("stage", "False"), ("app", "True")].map(|(project, oneoff)| {
                json!({"Labels": {
                    "com.docker.compose.project": project,
                    "com.docker.compose.project.working_dir": "/srv/app",
                    "com.docker.compose.oneoff": oneoff,
                }})
            });

        for (project, folder, fallback, own_count) in [
            ("prod", "/srv/app", "stage", 1),
            ("app", "/srv/app", "prod", 2),
            ("8", "/srv/releases/8", "prod", 1),
            ("8", "/srv/releases/8", "shop", 0),
        ] {
            let request = SurveyRequest {
                project: project.to_owned(),
                folder: folder.to_owned(),
                fallback_project: Some(fallback.to_owned()),
                ..SurveyRequest::default()
            };

            let (own, others) = partition_by_project(&containers, &RequestedPaths::new(&request));

            assert_eq!(own, Vec::from_iter(&containers[..own_count]), "{project}");
            assert_eq!(others, Vec::from_iter(&containers[own_count..]), "{project}");
        }
    }
}

//! Lists and inspects containers from the state alone. The engine's own inspection has the paths of
//! the host and the whole environment.

use super::task_container::TaskContainer;
use crate::{port::request::PortRequest, services::tasks};
use http::StatusCode;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::{cmp::Reverse, sync::Arc};
use swarm_access::View;
use swarm_admission::status::{ApiResult, json, json_list};
use swarm_engine_api::Filters;
use swarm_template::human;
use swarm_types::{Labels, MountType, TaskState, Timestamp};

const FILTERS: &[&str] = &["id", "label", "name", "status"];

pub(in crate::port) async fn list(call: PortRequest) -> ApiResult {
    let PortRequest { view, query, .. } = call;
    let filters = Filters::parse(query.get("filters"), FILTERS)?;
    // Clients send 0 or -1 for no limit.
    let limit = query.get("limit").parse::<usize>().ok().filter(|limit| *limit > 0);
    let shows_all = query.lenient_flag("all") || limit.is_some() || filters.get("status").is_some();

    let is_match = |container: TaskContainer<'_>| {
        // Docker takes a regular expression, whose cost a viewer could choose. Only its anchors
        // count here.
        let names = ["^", "^/"].map(|start| format!("{start}{}$", container.name()));
        let matches_name = || {
            filters.get("name").is_none_or(|parts| {
                parts.iter().any(|part| names.iter().any(|name| name.contains(part)))
            })
        };
        let matches_labels = || {
            filters.get("label").is_none()
                || filters.matches_labels("label", &labels_of(&container))
        };

        (shows_all || matches!(state_of(&container), "running" | "restarting"))
            && filters.matches_exactly("status", state_of(&container))
            && filters.matches_prefix("id", container.id)
            && matches_name()
            && matches_labels()
    };

    let tasks =
        view.services().into_iter().flat_map(|service| view.state.tasks_of_service(service.id));
    let mut tasks: Vec<_> = tasks
        .filter(|task| TaskContainer::of(&view, task).is_some_and(is_match))
        .map(Arc::clone)
        .collect();
    tasks.sort_by_key(|task| Reverse((task.created_at, task.id)));
    tasks.truncate(limit.unwrap_or(usize::MAX));

    let now = crate::now();
    json_list(
        tasks
            .into_iter()
            .filter_map(move |task| Some(summary(&view, &TaskContainer::of(&view, &task)?, now))),
    )
}

/// Returns `None` until the container has a result of its health check.
fn health_of(container: &TaskContainer<'_>) -> Option<&'static str> {
    let status = container.task.api_status();
    if status.is_failing_check() {
        Some("unhealthy")
    } else if status.container_status?.healthy {
        Some("healthy")
    } else {
        None
    }
}

fn summary(view: &View, container: &TaskContainer<'_>, now: Timestamp) -> Value {
    let TaskContainer { task, spec, id, .. } = container;
    let status = task.status.to_api().container_status.unwrap_or_default();
    let age = |since: Timestamp| human::duration(now.as_nanos().saturating_sub(since.as_nanos()));
    let status_text = match state_of(container) {
        "running" => {
            let health = health_of(container).map(|word| format!(" ({word})")).unwrap_or_default();
            format!("Up {}{health}", age(started_at(container)))
        }
        "exited" => format!("Exited ({}) {} ago", status.exit_code, age(task.status.timestamp)),
        "restarting" => {
            let exit_code = task.status.restarts.as_ref().map_or(0, |restarts| restarts.exit_code);
            format!("Restarting ({exit_code}) {} ago", age(task.updated_at))
        }
        _ => "Created".to_owned(),
    };

    let ports = task.status.port_status.ports.iter();
    let ports = ports.map(|port| {
        json!({
            "IP": "0.0.0.0",
            "PrivatePort": port.target_port,
            "PublicPort": port.published_port,
            "Type": port.protocol,
        })
    });

    json!({
        "Id": id,
        "Names": [format!("/{}", container.name())],
        "Image": spec.image,
        "Command": ([&spec.command[..], &spec.args].concat().join(" ")),
        "Created": task.created_at.as_nanos() / 1_000_000_000,
        "State": state_of(container),
        "Status": status_text,
        "Ports": ports.collect::<Vec<_>>(),
        "Labels": labels_of(container),
        "HostConfig": {},
        "NetworkSettings": {"Networks": networks_of(view, container)},
        "Mounts": mounts_of(container),
    })
}

/// `docker exec TASK_ID` and `docker inspect TASK_ID` send the same request, and the second expects
/// the task.
#[derive(Serialize)]
struct Inspection {
    #[serde(flatten)]
    container: Value,
    /// Comes last, because Go ignores the case of names, and `Id` would replace the task's `ID`.
    #[serde(flatten)]
    task: Option<swarm_types::Task>,
}

pub(in crate::port) async fn inspect(call: PortRequest) -> ApiResult {
    let view = &call.view;
    let container = TaskContainer::find(view, &call.target)?;
    let TaskContainer { task, spec, id, .. } = container;
    let api_task = tasks::to_api(view, task);
    let redacted_env =
        api_task.as_ref().and_then(|task| task.spec.container_spec.as_ref()).map(|spec| &spec.env);
    let status = task.status.to_api().container_status.unwrap_or_default();
    let state = state_of(&container);
    let start_time = if state == "created" { Timestamp::default() } else { started_at(&container) };
    let finish_time = if state == "exited" { task.status.timestamp } else { Timestamp::default() };
    let health = health_of(&container).map(|word| json!({"Status": word}));

    let container = json!({
        "Id": id,
        "Name": format!("/{}", container.name()),
        "Created": task.created_at,
        "Image": spec.image,
        "RestartCount": task.status.restart_count(),
        "State": {
            "Status": state,
            // The engine counts a container that waits for its restart as running.
            "Running": matches!(state, "running" | "restarting"),
            "Restarting": state == "restarting",
            "ExitCode": status.exit_code,
            "Error": api_task.as_ref().map(|task| &task.status.err),
            "StartedAt": start_time,
            "FinishedAt": finish_time,
            "Health": health,
        },
        "Config": {
            "Image": spec.image,
            "Entrypoint": spec.command,
            "Cmd": spec.args,
            "Env": redacted_env,
            "User": spec.user,
            "WorkingDir": spec.dir,
            "Tty": spec.tty,
            "OpenStdin": spec.open_stdin,
            "Labels": labels_of(&container),
        },
        "HostConfig": {"ReadonlyRootfs": spec.read_only},
        "NetworkSettings": {"Networks": networks_of(view, &container)},
        "Mounts": mounts_of(&container),
    });

    let task = api_task.filter(|task| task.id.as_str().starts_with(&call.target));
    json(StatusCode::OK, &Inspection { container, task })
}

/// The container of a starting task runs, and waits for its health check.
fn state_of(container: &TaskContainer<'_>) -> &'static str {
    let status = &container.task.status;
    let has_process = status.container_status.as_ref().is_some_and(|container| container.pid != 0);

    match status.state {
        _ if container.task.is_unreported() => "created",
        _ if status.is_restarting() && !has_process => "restarting",
        TaskState::Starting | TaskState::Running => "running",
        state if state.is_terminal() => "exited",
        _ => "created",
    }
}

fn started_at(container: &TaskContainer<'_>) -> Timestamp {
    let task = &container.task;
    task.up_since().or(task.last_crash_at()).unwrap_or(task.created_at)
}

fn labels_of(container: &TaskContainer<'_>) -> Labels {
    let system = [
        ("task", String::new()),
        ("task.id", container.task.id.to_string()),
        ("task.name", container.name()),
        ("node.id", container.node.to_string()),
        ("service.id", container.task.service_id.map(|id| id.to_string()).unwrap_or_default()),
        ("service.name", container.shared.service_name.clone()),
    ];

    container
        .spec
        .labels
        .clone()
        .into_iter()
        .chain(system.map(|(name, value)| (format!("com.docker.swarm.{name}"), value)))
        .collect()
}

fn networks_of(view: &View, container: &TaskContainer<'_>) -> Map<String, Value> {
    let endpoints = container.task.attachments.iter().filter_map(|attachment| {
        let network =
            view.state.network(attachment.network).filter(|network| view.shows_network(network))?;

        let mut endpoint = json!({"NetworkID": network.id});
        for address in attachment.addresses.iter() {
            let field = if address.addr().is_ipv4() { "IPAddress" } else { "GlobalIPv6Address" };
            endpoint[field] = json!(address.addr());
        }
        Some((network.spec.name.clone(), endpoint))
    });
    endpoints.collect()
}

fn mounts_of(container: &TaskContainer<'_>) -> Vec<Value> {
    let mounts = container.spec.mounts.iter().map(|mount| {
        let name = if mount.kind == MountType::Volume { mount.source.as_str() } else { "" };
        json!({
            "Type": mount.kind,
            "Name": name,
            "Destination": mount.target,
            "RW": !mount.read_only,
        })
    });
    mounts.collect()
}

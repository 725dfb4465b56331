//! Finds the containers of a service or a task, for `exec`, `stats`, `top` and `cp`.

use crate::cli::Cli;
use crate::error::CliResult;
use crate::query::{Filters, escape};
use swarm_types::{Node, NodeState, Service, Task, TaskState};

/// Limits the open connections of a command that addresses all tasks.
pub(super) const CONCURRENT_TASKS_MAX: usize = 64;

pub(super) struct TaskContainer {
    /// `SERVICE.SLOT`, or `SERVICE.NODE_ID` for a global service.
    pub(super) name: String,
    pub(super) hostname: String,
    /// The path of the container in the API.
    pub(super) path: String,
    /// Whether the task is meant to keep running, on a node that is ready.
    is_stable: bool,
}

/// Returns the running tasks of a service or of one `SERVICE.SLOT` in the order of their slots, or
/// the task with this id or full name. With `swarm.unhealthy=keep` a task counts whatever its
/// health. The list is never empty.
pub(super) async fn find_all(target: &str, cli: &Cli) -> CliResult<Vec<TaskContainer>> {
    let (service_name, slot) = match target.split_once('.') {
        Some((service, slot)) => (service, Some(slot)),
        None => (target, None),
    };
    let is_full_name = slot.is_some_and(|slot| slot.contains('.'));
    let service: Option<Service> = if is_full_name {
        None
    } else {
        cli.api.find(&format!("/services/{}", escape(service_name))).await?
    };

    let (service, mut tasks) = match service {
        Some(service) => {
            let mut filters = Filters::default();
            filters.add("service", service.id.as_str());
            let mut tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;
            tasks.retain(|task| {
                task.status.is_up() && slot.is_none_or(|slot| slot_of(task) == slot)
            });
            (service, tasks)
        }
        None => {
            let task: Option<Task> = cli.api.find(&format!("/tasks/{}", escape(target))).await?;
            let Some((service_id, task)) = task.and_then(|task| Some((task.service_id?, task)))
            else {
                let suggestion = cli.api.suggest_name(&["/services"], service_name).await;
                return Err(format!("no such task or service: {target}{suggestion}").into());
            };
            (cli.api.get(&format!("/services/{service_id}")).await?, vec![task])
        }
    };

    let nodes: Vec<Node> = cli.api.get("/nodes").await?;
    let node_of = |task: &Task| nodes.iter().find(|node| Some(node.id) == task.node_id);
    let is_ready =
        |task: &Task| node_of(task).is_some_and(|node| node.status.state == NodeState::Ready);

    // The replaced task of a node that is down keeps its last state.
    tasks.retain(|task| is_ready(task) || task.desired_state <= TaskState::Running);
    tasks.sort_by_key(|task| (task.slot, task.node_id));

    let container_of = |task: &Task| {
        let id = &task.status.container_status.as_ref()?.container_id;
        if id.is_empty() {
            return None;
        }

        Some(TaskContainer {
            name: format!("{}.{}", service.spec.name, slot_of(task)),
            hostname: node_of(task)?.description.hostname.clone(),
            path: format!("/containers/{}", escape(id)),
            is_stable: is_ready(task)
                && task.desired_state == TaskState::Running
                && !task.status.is_unready(),
        })
    };
    let containers: Vec<_> = tasks.iter().filter_map(container_of).collect();

    if containers.is_empty() {
        Err(format!("{target} has no running task").into())
    } else {
        Ok(containers)
    }
}

/// Picks the lowest slot, so that consecutive commands reach the same task. Prefers a task that is
/// not about to stop.
pub(super) async fn find_one(target: &str, cli: &Cli) -> CliResult<TaskContainer> {
    let containers = find_all(target, cli).await?;
    let preferred = containers.into_iter().min_by_key(|container| !container.is_stable);
    Ok(preferred.expect("the list is never empty"))
}

fn slot_of(task: &Task) -> String {
    match task.node_id {
        // The task of a global service has no slot.
        Some(node) if task.slot == 0 => node.to_string(),
        _ => task.slot.to_string(),
    }
}

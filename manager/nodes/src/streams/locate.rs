//! Finds the container of the task that a client names.

use std::sync::Arc;
use swarm_protocol::node_stream::ContainerLocation;
use swarm_state::{State, Task};
use swarm_types::{TaskId, TaskState};

/// A shorter prefix of a task id is more likely the name of another object.
const TASK_PREFIX_CHARS_MIN: usize = 4;
/// A shorter prefix of a container id may also match a container that is not a task, so the agent
/// asks the engines.
const CONTAINER_PREFIX_CHARS_MIN: usize = 12;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is the prefix of several ids")]
pub struct AmbiguousPrefix(String);

pub(super) fn find_task_container(
    state: &State,
    name: &str,
) -> Result<Option<ContainerLocation>, AmbiguousPrefix> {
    Ok(find_task(state, name, |_| true)?.and_then(|task| {
        let is_named_by_id = task.id.as_str().starts_with(name);
        let api_task = if is_named_by_id { state.api_task(task) } else { None };
        let container_name = task.full_name(state.spec(task.spec)?);

        Some(ContainerLocation {
            node: task.node_id?,
            container_id: container_id(task)?.to_owned(),
            container_name,
            task: api_task,
        })
    }))
}

/// Accepts `SERVICE.SLOT`, `SERVICE.NODE_ID`, the full name of a task, and the id of a task or of
/// its container, or a prefix of either.
pub fn find_task<'a>(
    state: &'a State,
    name: &str,
    is_visible: impl Fn(&Task) -> bool,
) -> Result<Option<&'a Arc<Task>>, AmbiguousPrefix> {
    if name.contains('.') {
        Ok(find_by_name(state, name).filter(|task| is_visible(task)))
    } else {
        find_by_id(state, name, is_visible)
    }
}

fn find_by_name<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let full_name = |task: &Task| state.spec(task.spec).map(|spec| task.full_name(spec));
    let (start, end) = name.rsplit_once('.')?;

    // The full name of a task ends with its id.
    if let Some(task) = TaskId::parse(end).ok().and_then(|id| state.task(id)) {
        return Some(task).filter(|task| full_name(task).as_deref() == Some(name));
    }

    let tasks = state
        .tasks_of_service(state.service_named(start)?.id)
        .filter(|task| container_id(task).is_some());
    let in_slot = tasks.filter(|task| full_name(task) == Some(format!("{name}.{}", task.id)));

    // In a crash loop the newest task waits for its start, and the one before it has the logs.
    in_slot.max_by_key(|task| {
        (
            task.is_observed_running(),
            task.is_unready(),
            task.status.state >= TaskState::Starting,
            task.created_at,
        )
    })
}

fn find_by_id<'a>(
    state: &'a State,
    prefix: &str,
    is_visible: impl Fn(&Task) -> bool,
) -> Result<Option<&'a Arc<Task>>, AmbiguousPrefix> {
    let has_prefix = |id: &str, chars_min| prefix.len() >= chars_min && id.starts_with(prefix);
    let mut tasks = state.tasks().filter(|task| {
        let Some(container) = container_id(task) else { return false };
        let is_named = has_prefix(container, CONTAINER_PREFIX_CHARS_MIN)
            || has_prefix(task.id.as_str(), TASK_PREFIX_CHARS_MIN);
        is_named && is_visible(task)
    });

    match (tasks.next(), tasks.next()) {
        (task, None) => Ok(task),
        _ => Err(AmbiguousPrefix(prefix.to_owned())),
    }
}

pub fn container_id(task: &Task) -> Option<&str> {
    task.status
        .container_status
        .as_ref()
        .map(|status| status.container_id.as_str())
        .filter(|id| !id.is_empty())
}

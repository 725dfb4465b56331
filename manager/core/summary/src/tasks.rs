//! Summarizes tasks: the slots of a service or a node, and a single task.

use crate::{Inputs, NaturalOrder, Page, Parameters, Reference, SummaryError, Usage};
use serde::Serialize;
use std::{cmp::Reverse, sync::Arc};
use swarm_access::{check_task_access, resolve};
use swarm_health::{
    Phase, Reason, SlotKey, container_id, has_container, image_name, node_name, slot_key, slot_rank,
};
use swarm_state::{IdMap, State, Task};
use swarm_types::{ServiceId, TaskId, Timestamp, access::Right};

/// The history limit of a cluster may be infinite.
const HISTORY_MAX: usize = 50;

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct TaskRow {
    #[serde(rename = "ID")]
    id: TaskId,
    /// `web.3`, or `web.HOSTNAME` in a global service.
    name: String,
    service: String,
    node: Option<Reference>,
    image: String,
    phase: Phase,
    /// Whether the name of a service with `swarm.primary` leads to this task.
    is_primary: bool,
    /// Why the task waits or failed. Otherwise empty.
    reason: String,
    /// What its failed health check printed. Empty without the right to read logs.
    health_output: String,
    /// How often its node has restarted the container in place.
    restarts: u64,
    /// Why the node last did so. Empty without restarts.
    restart_reason: String,
    /// The time of the last change of its state.
    since: Timestamp,
    /// Whether a container has run, so that a log may exist.
    has_container: bool,
    usage: Option<Usage>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SlotRow {
    #[serde(flatten)]
    task: TaskRow,
    /// The number of earlier tasks in the slot.
    earlier: usize,
    /// The earlier tasks, newest first. Empty unless the parameter `expand` is the name of this
    /// row.
    history: Vec<TaskRow>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TaskDetail {
    #[serde(flatten)]
    task: TaskRow,
    #[serde(rename = "ContainerID")]
    container_id: String,
    addresses: Vec<String>,
    can_exec: bool,
}

pub(crate) struct Slot<'a> {
    pub(crate) newest: &'a Task,
    earlier: usize,
}

pub fn slots(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<Page<SlotRow>, SummaryError> {
    let view = inputs.view;
    let state = &view.state;
    let key = parameters.sort_key(&["name", "state", "node", "cpu", "memory"])?;
    let service = parameters.service(view)?.map(|service| service.id);

    let mut slots = match (service, parameters.node(view)?) {
        (_, Some(node)) => {
            let is_match = |task: &Task| {
                task.service_id.is_some_and(|id| service.is_none_or(|service| service == id))
            };
            let tasks = state.tasks_of_node(node.id()).filter(|task| {
                !task.status.state.is_terminal() && is_match(task) && view.shows_task(task)
            });
            group_slots(tasks)
        }
        (Some(service), None) => group_slots(state.tasks_of_service(service)),
        (None, None) => return Err(SummaryError::MissingParameter("service or node")),
    };
    if !parameters.search().is_empty() {
        slots.retain(|Slot { newest, .. }| {
            parameters.matches(&task_name(state, newest), newest.id.as_str())
                || parameters.matches(host_name(state, newest), "")
        });
    }

    let page = parameters.sorted_page(slots, |&Slot { newest: task, .. }| {
        let rank = match key {
            "state" => Phase::of(task, state) as u64,
            "cpu" | "memory" => Usage::rank(task_usage(inputs, task), key),
            _ => 0,
        };
        let is_by_host = key == "node" || (task.slot == 0 && service.is_some());
        let host = if is_by_host { Some(NaturalOrder(host_name(state, task))) } else { None };
        let owner =
            if service.is_none() { Some(NaturalOrder(service_name(state, task))) } else { None };
        (rank, host, owner, task.slot, &task.id)
    });

    Ok(page.map(|Slot { newest, earlier }| {
        let task = TaskRow::new(inputs, newest);
        let history = if parameters.get("expand") == Some(&task.name) {
            list_history(inputs, newest)
        } else {
            Vec::new()
        };
        SlotRow { task, earlier, history }
    }))
}

pub fn detail(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<TaskDetail, SummaryError> {
    let view = inputs.view;
    let task = resolve::task(view, parameters.require("task")?)?;
    let row = TaskRow::new(inputs, task);
    let is_reachable =
        row.has_container && !task.status.state.is_terminal() && row.phase != Phase::Lost;

    Ok(TaskDetail {
        task: row,
        container_id: container_id(task).to_owned(),
        addresses: task
            .attachments
            .iter()
            .flat_map(|attachment| &attachment.addresses)
            .map(|address| address.addr().to_string())
            .collect(),
        can_exec: is_reachable
            && view.principal.rights.has(Right::Exec)
            && check_task_access(view, task).is_ok(),
    })
}

pub(crate) fn group_slots<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<Slot<'a>> {
    let mut positions = IdMap::<(&Option<ServiceId>, SlotKey), usize>::default();
    let mut slots = Vec::<Slot<'_>>::new();
    for task in tasks {
        let position = *positions.entry((&task.service_id, slot_key(task))).or_insert(slots.len());
        match slots.get_mut(position) {
            Some(slot) => {
                *slot = Slot {
                    newest: std::cmp::max_by_key(slot.newest, task, |task| slot_rank(task)),
                    earlier: slot.earlier + 1,
                }
            }
            None => slots.push(Slot { newest: task, earlier: 0 }),
        }
    }

    slots
}

fn list_history(inputs: &Inputs<'_>, newest: &Task) -> Vec<TaskRow> {
    let tasks = newest.service_id.into_iter().flat_map(|id| inputs.view.state.tasks_of_service(id));
    let mut earlier: Vec<_> = tasks
        .filter(|task| {
            slot_key(task) == slot_key(newest)
                && task.id != newest.id
                && inputs.view.shows_task(task)
        })
        .collect();

    earlier.sort_by_key(|task| Reverse((task.created_at, task.id)));
    earlier.into_iter().take(HISTORY_MAX).map(|task| TaskRow::new(inputs, task)).collect()
}

impl TaskRow {
    fn new(inputs: &Inputs<'_>, task: &Task) -> Self {
        let state = &inputs.view.state;
        let phase = Phase::of(task, state);
        let since = match task.up_since() {
            Some(running_since) if phase == Phase::Running => running_since,
            _ => task.updated_at,
        };

        Self {
            id: task.id,
            name: task_name(state, task),
            service: service_name(state, task).to_owned(),
            node: task.node_id.and_then(|id| state.node(id)).map(|node| Reference::node(node)),
            image: state.spec(task.spec).map_or("", |spec| image_name(&spec.template)).to_owned(),
            phase,
            is_primary: swarm_state::is_primary(state, task),
            reason: Reason::of(state, task, inputs.now).to_sentence(inputs.view),
            health_output: swarm_health::health_output(inputs.view, task),
            restarts: task.status.restart_count(),
            restart_reason: swarm_health::explain_last_crash(inputs.view, task),
            since,
            has_container: has_container(task),
            usage: task_usage(inputs, task),
        }
    }
}

fn task_usage(inputs: &Inputs<'_>, task: &Task) -> Option<Usage> {
    if task.status.state.is_terminal() {
        return None;
    }

    inputs.usage.tasks.get(&task.id).copied()
}

pub(crate) fn task_name(state: &State, task: &Task) -> String {
    match task.slot {
        0 => format!("{}.{}", service_name(state, task), host_name(state, task)),
        slot => format!("{}.{slot}", service_name(state, task)),
    }
}

pub(crate) fn service_name<'a>(state: &'a State, task: &Task) -> &'a str {
    state.spec(task.spec).map_or("", |spec| &spec.service_name)
}

fn host_name<'a>(state: &'a State, task: &'a Task) -> &'a str {
    let Some(id) = &task.node_id else { return "" };

    match state.node(*id) {
        Some(node) => node_name(node),
        None => id.short(),
    }
}

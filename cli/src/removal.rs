//! Waits until the tasks of removed services have stopped.
//!
//! For example, a script runs `swarm stack rm shop` and then copies the files of `shop_data`. The
//! managers delete the services at once, while the database still writes for its grace period.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::Filters;
use crate::wait::{outlast_outage, poll};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use swarm_types::{Node, NodeState, ServiceId, Task, TaskState};

/// The engine's grace period for a spec that names none.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Open connections, the hooks and the stop signal get one grace period each. A sidecar stops after
/// its primary, and gets as many.
const GRACE_PERIODS: u32 = 6;
/// Covers an election, and the time until a silent node counts as down.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// A longer list would hide the advice.
const NAMED_TASKS_MAX: usize = 10;

/// The names of services by their ids, because a new service may have taken a name.
pub(crate) type ServiceNames = BTreeMap<String, String>;

/// Succeeds only when the nodes have reported the end of all tasks of `services`. Does not wait for
/// a node that is down, and fails with its tasks. `filters` must select at least those tasks.
pub(crate) async fn wait_until_stopped(
    services: &ServiceNames,
    filters: &Filters,
    cli: &Cli,
) -> CliResult {
    if services.is_empty() {
        return Ok(());
    }

    wait_for_tasks(|task| service_name(task, services).is_some(), services, filters, cli).await
}

/// Like [`wait_until_stopped`], for all tasks that `filters` select. An earlier command may have
/// removed their services, which `services` then lacks.
pub(crate) async fn wait_until_all_stopped(
    services: &ServiceNames,
    filters: &Filters,
    cli: &Cli,
) -> CliResult {
    wait_for_tasks(|_| true, services, filters, cli).await
}

async fn wait_for_tasks(
    is_awaited: impl Fn(&Task) -> bool,
    services: &ServiceNames,
    filters: &Filters,
    cli: &Cli,
) -> CliResult {
    let path = filters.url("/tasks", &[]);
    let mut tasks: Vec<Task> = outlast_outage(async || cli.api.get(&path).await).await?;
    tasks.retain(|task| may_run(task) && is_awaited(task));
    if tasks.is_empty() {
        return Ok(());
    }

    let awaited = BTreeSet::from_iter(tasks.iter().map(|task| task.id));
    let result = poll(stop_timeout(&tasks), async || {
        let mut left: Vec<Task> = cli.api.get(&path).await?;
        left.retain(|task| may_run(task) && awaited.contains(&task.id));
        if left.is_empty() {
            return Ok(None);
        }

        let nodes: Vec<Node> = cli.api.get("/nodes").await?;
        let names = name_tasks(&left, services, &nodes);
        if left.iter().all(|task| is_on_down_node(task, &nodes)) {
            Ok(Some(names))
        } else {
            Err(CliError::new(format!("these tasks have not stopped yet: {names}")))
        }
    })
    .await;

    match result {
        Ok(None) => Ok(()),
        Ok(Some(names)) => Err(CliError::new(format!(
            "these tasks may still run, because their node is down: {names}\n\
             The removal is stored, and a node stops its tasks when it returns."
        ))),
        Err(error) => Err(CliError::new(format!(
            "{error}\nThe removal is stored. `swarm doctor` on the host of a task names the cause."
        ))),
    }
}

fn may_run(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

fn service_name<'a>(task: &Task, services: &'a ServiceNames) -> Option<&'a String> {
    services.get(task.service_id?.as_str())
}

fn stop_timeout(tasks: &[Task]) -> Duration {
    let longest = tasks.iter().map(stop_grace).max().unwrap_or(STOP_GRACE);
    longest.saturating_mul(GRACE_PERIODS).saturating_add(REPORT_TIMEOUT)
}

fn stop_grace(task: &Task) -> Duration {
    let container = task.spec.container_spec.as_ref();
    match container.and_then(|container| container.stop_grace_period) {
        Some(nanos) => Duration::from_nanos(nanos.unsigned_abs()),
        None => STOP_GRACE,
    }
}

fn find_node<'a>(task: &Task, nodes: &'a [Node]) -> Option<&'a Node> {
    nodes.iter().find(|node| task.node_id == Some(node.id))
}

fn is_on_down_node(task: &Task, nodes: &[Node]) -> bool {
    find_node(task, nodes).is_some_and(|node| node.status.state == NodeState::Down)
}

/// Returns a list such as `agent on h2, web.1 on h3`.
fn name_tasks(tasks: &[Task], services: &ServiceNames, nodes: &[Node]) -> String {
    let mut names = Vec::from_iter(tasks.iter().map(|task| name_task(task, services, nodes)));
    names.sort();

    if names.len() > NAMED_TASKS_MAX {
        let others = names.split_off(NAMED_TASKS_MAX);
        names.push(format!("and {} more", others.len()));
    }
    names.join(", ")
}

fn name_task(task: &Task, services: &ServiceNames, nodes: &[Node]) -> String {
    let id = task.service_id.as_ref().map_or("", ServiceId::as_str);
    let service = service_name(task, services).map_or(id, String::as_str);
    let host =
        find_node(task, nodes).map_or("a removed node", |node| node.description.hostname.as_str());

    match task.slot {
        0 => format!("{service} on {host}"),
        slot => format!("{service}.{slot} on {host}"),
    }
}

//! Checks what a drain does to tasks and their data, drains, and waits until the tasks run again.

use super::cluster::{print_step, update_node};
use crate::cli::{Api, Cli};
use crate::error::CliResult;
use crate::node::drain::{move_volumes, read_volume_uses, wait_until_empty};
use crate::query::Filters;
use crate::wait::{require, wait_for, within};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use swarm_client::paths;
use swarm_hosts::Host;
use swarm_hosts::maintenance::{DataKind, DrainEffects, DrainPolicy, LocalData, Member, TaskMove};
use swarm_types::{Availability, NodeState, RestartCondition, Service, Task, TaskState, volumes::data_bind_sources};

/// After this time dockerd counts as stopped.
pub(super) const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PreviewPage {
    total: usize,
    rows: Vec<TaskMove>,
}

/// A running task of a service that is not a job.
pub(super) struct Replica {
    name: String,
    task: Task,
}

/// Returns the notes for the plan. Only a login shows anonymous volumes.
pub(super) async fn check_drain(member: &Member, host: Option<&Host>, policy: DrainPolicy, cli: &Cli) -> CliResult<Vec<String>> {
    let uses = read_volume_uses(member.id, cli).await?.into_iter();
    let mut data = Vec::from_iter(uses.map(|used| LocalData { task: used.slot_name(), kind: DataKind::Volume, name: used.volume }));
    let replicas = read_replicas(member, cli).await?;
    let containers: Vec<Value> = match host.filter(|_| !replicas.is_empty()) {
        Some(host) => within(ENGINE_TIMEOUT, Api::new(host.engine().clone()).get("/containers/json")).await?,
        None => Vec::new(),
    };
    data.extend(replicas.iter().flat_map(|replica| find_unrecorded_data(replica, &containers)));
    let effects = DrainEffects::of(&read_preview(member, cli).await?, &data, policy);
    require(effects.obstacles.is_empty(), effects.obstacles.join("\n"))?;
    Ok(effects.notes)
}

/// Checks again, because the drain of an earlier host may have moved tasks here. Returns the tasks that ran on the node.
pub(super) async fn prepare_drain(member: &Member, host: Option<&Host>, policy: DrainPolicy, cli: &Cli) -> CliResult<Vec<Replica>> {
    let replicas = read_replicas(member, cli).await?;
    if policy.move_volumes {
        check_drain(member, host, policy, cli).await?;
        move_volumes(member.id, cli).await?;
    }
    check_drain(member, host, DrainPolicy { move_volumes: false, ..policy }, cli).await?;
    Ok(replicas)
}

/// Writes `labels` together with the availability. A node that is down cannot confirm the end of its tasks.
pub(super) async fn drain(member: &Member, labels: &[(&str, Option<String>)], timeout: Duration, cli: &Cli) -> CliResult {
    update_node(member.id, &[("Availability", Availability::Drain.as_str())], labels, cli).await?;
    print_step(member, "draining")?;
    if member.state != NodeState::Ready {
        return Ok(());
    }
    within(timeout, wait_until_empty(member.id, &member.name, cli)).await.map_err(|error| error.context("the drain did not finish"))
}

/// Waits until the slots run again, so that the next drain does not take the last replica of a service.
pub(super) async fn wait_for_replacements(replicas: &[Replica], policy: DrainPolicy, timeout: Duration, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&["desired-state=ready".to_owned(), "desired-state=running".to_owned()]).url("/tasks", &[]);
    wait_for("the replacements of its tasks", timeout, async || {
        let tasks: Vec<Task> = cli.api.get(&path).await?;
        for Replica { name, task: old } in replicas {
            let is_global = old.slot == 0;
            let is_in_slot =
                |new: &&Task| (new.service_id, new.slot) == (old.service_id, old.slot) && (!is_global || new.node_id == old.node_id);
            match tasks.iter().filter(is_in_slot).max_by_key(|new| new.created_at) {
                Some(new) if new.node_id.is_none() && !new.status.err.is_empty() && policy.allow_downtime && !policy.is_reactivated => {}
                Some(Task { status, .. }) => {
                    require(status.state == TaskState::Running, format!("{name} is {} {}", status.state, status.err).trim_end())?;
                }
                None => require(!(is_global && policy.is_reactivated && is_restarted(old, cli).await?), format!("{name} has no task"))?,
            }
        }
        Ok(())
    })
    .await
}

async fn is_restarted(task: &Task, cli: &Cli) -> CliResult<bool> {
    let allows_restart = task.spec.restart_policy.as_ref().is_none_or(|policy| policy.condition != RestartCondition::None);
    let Some(service) = task.service_id.filter(|_| allows_restart) else { return Ok(false) };
    Ok(cli.api.find_text(&format!("/services/{service}")).await?.is_some())
}

async fn read_replicas(member: &Member, cli: &Cli) -> CliResult<Vec<Replica>> {
    let filters = Filters::from_flags(&[format!("node={}", member.id), "desired-state=running".to_owned()]);
    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;
    name_replicas(tasks.into_iter().filter(|task| task.status.state == TaskState::Running), member, cli).await
}

/// Returns the node's stopped replicated tasks and its current global ones. They replace the list that an interrupted run has lost.
pub(super) async fn read_former_replicas(member: &Member, cli: &Cli) -> CliResult<Vec<Replica>> {
    let tasks: Vec<Task> = cli.api.get(&Filters::from_flags(&[format!("node={}", member.id)]).url("/tasks", &[])).await?;
    let is_relevant =
        |task: &Task| if task.slot == 0 { task.desired_state <= TaskState::Running } else { task.status.state == TaskState::Shutdown };
    name_replicas(tasks.into_iter().filter(is_relevant), member, cli).await
}

async fn name_replicas(tasks: impl Iterator<Item = Task>, member: &Member, cli: &Cli) -> CliResult<Vec<Replica>> {
    let services: Vec<Service> = cli.api.get("/services").await?;
    let to_replica = |task: Task| {
        let service = services.iter().find(|service| Some(service.id) == task.service_id)?;
        let slot = if task.slot == 0 { member.name.clone() } else { task.slot.to_string() };
        Some(Replica { name: format!("{}.{slot}", service.spec.name), task })
    };
    Ok(tasks.filter(|task| task.job_iteration.is_none()).filter_map(to_replica).collect())
}

async fn read_preview(member: &Member, cli: &Cli) -> CliResult<Vec<TaskMove>> {
    let mut moves = Vec::new();
    loop {
        let page: PreviewPage =
            cli.api.get(&format!("{}?node={}&limit=200&offset={}", paths::read_summary("drain"), member.id, moves.len())).await?;
        let is_empty = page.rows.is_empty();
        moves.extend(page.rows);
        if is_empty || moves.len() >= page.total {
            return Ok(moves);
        }
    }
}

/// Returns the writable bind mounts and the anonymous volumes, of which the managers keep no record.
fn find_unrecorded_data(Replica { name, task }: &Replica, containers: &[Value]) -> Vec<LocalData> {
    let container = containers.iter().find(|container| container["Labels"]["com.docker.swarm.task.id"] == task.id.as_str());
    let volumes = container.and_then(|container| container["Mounts"].as_array()).into_iter().flatten();
    let anonymous = volumes.filter(|mount| mount["Name"].as_str().is_some_and(is_generated_name));
    let anonymous = anonymous.filter_map(|mount| Some((DataKind::AnonymousVolume, mount["Destination"].as_str()?)));
    let paths = data_bind_sources(&task.spec).map(|source| (DataKind::Bind, source)).chain(anonymous);
    paths.map(|(kind, path)| LocalData { task: name.clone(), kind, name: path.to_owned() }).collect()
}

/// Engines before 23 have no label for anonymous volumes.
pub(super) fn is_generated_name(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}

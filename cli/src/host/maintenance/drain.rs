//! Checks what a drain does to tasks and their data, drains, and waits until the tasks run again.

use super::cluster::{edit_node, print_step};
use crate::cli::{Api, Cli};
use crate::error::CliResult;
use crate::node::drain::{move_volumes, wait_until_empty};
use crate::query::Filters;
use crate::quorum::QuorumFlag;
use crate::wait::{outlast_outage, require, wait_for, within};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use swarm_client::paths;
use swarm_hosts::Host;
use swarm_hosts::maintenance::{DrainEffects, DrainPolicy, Member, TaskMove};
use swarm_types::{
    Availability, NodeState, RestartCondition, Service, Task, TaskId, TaskState,
    volumes::{DrainWarning, DrainWarningKind},
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PreviewPage {
    total: usize,
    rows: Vec<TaskMove>,
    warnings: Vec<DrainWarning>,
    #[serde(default)]
    staying_tasks: Vec<TaskId>,
    #[serde(default)]
    immovable_data: BTreeSet<String>,
}

/// A running task of a service that is not a job.
pub(super) struct Replica {
    name: String,
    task: Task,
}

/// Returns the notes for the plan.
pub(super) async fn check_drain(
    member: &Member,
    policy: DrainPolicy,
    cli: &Cli,
) -> CliResult<Vec<String>> {
    let PreviewPage { rows, mut warnings, immovable_data, .. } =
        read_preview(member, policy, cli).await?;

    // The volume of a plugin needs the same flags as a bind, because no move copies either.
    for warning in warnings.iter_mut().filter(|warning| immovable_data.contains(&warning.name)) {
        warning.kind = DrainWarningKind::Bind;
    }

    let policy = DrainPolicy { is_down: member.state == NodeState::Down, ..policy };
    let effects = DrainEffects::of(&rows, &warnings, policy);
    require(effects.obstacles.is_empty(), effects.obstacles.join("\n"))?;
    Ok(effects.notes)
}

/// Checks again, because the drain of an earlier host may have moved tasks here. Returns the tasks
/// that ran on the node.
pub(super) async fn prepare_drain(
    member: &Member,
    policy: DrainPolicy,
    cli: &Cli,
) -> CliResult<Vec<Replica>> {
    let replicas = read_replicas(member, cli).await?;

    if policy.move_volumes {
        check_drain(member, policy, cli).await?;
        let immovable = read_preview(member, policy, cli).await?.immovable_data;
        let staying = immovable.iter().map(String::as_str).collect();
        move_volumes(member.id, &staying, QuorumFlag::new(policy.ignore_quorum), cli).await?;
    }

    check_drain(member, DrainPolicy { move_volumes: false, ..policy }, cli).await?;
    Ok(replicas)
}

/// Writes `labels` together with the availability. A node that is down cannot confirm the end of
/// its tasks.
pub(super) async fn drain(
    member: &Member,
    labels: &[(&str, Option<String>)],
    policy: DrainPolicy,
    timeout: Duration,
    cli: &Cli,
) -> CliResult {
    let fields = [("Availability", Availability::Drain.as_str())];
    edit_node(member.id, &fields, labels, Some(QuorumFlag::new(policy.ignore_quorum)), cli).await?;
    print_step(member, "draining")?;
    if member.state != NodeState::Ready {
        return Ok(());
    }

    let path = format!("{}&limit=0", preview_path(member, policy));
    let preview: PreviewPage = outlast_outage(async || cli.api.get(&path).await).await?;
    within(timeout, wait_until_empty(member.id, &member.name, &preview.staying_tasks, cli))
        .await
        .map_err(|error| error.context("the drain did not finish"))
}

/// Waits for the containers that the host has kept through its reboot. It asks the engine, because
/// the managers may still have a status from before the reboot.
pub(super) async fn wait_for_kept_containers(
    member: &Member,
    host: &Host,
    timeout: Duration,
    cli: &Cli,
) -> CliResult {
    let engine = Api::new(host.agent().clone());

    wait_for("its containers", timeout, async || {
        for Replica { name, task } in read_replicas(member, cli).await? {
            let Some(container) = task.status.container_status else { continue };
            let path = format!("/containers/{}/json", container.container_id);
            let inspected: serde_json::Value = engine.get(&path).await?;

            let state = &inspected["State"];
            let has_started = state["Running"] == true && state["Health"]["Status"] != "starting";
            require(has_started, format!("{name} has not started again"))?;
        }
        Ok(())
    })
    .await
}

/// Waits until the slots run again, so that the next drain does not take the last replica of a
/// service.
pub(super) async fn wait_for_replacements(
    replicas: &[Replica],
    policy: DrainPolicy,
    timeout: Duration,
    cli: &Cli,
) -> CliResult {
    let filters = ["desired-state=ready".to_owned(), "desired-state=running".to_owned()];
    let path = Filters::from_flags(&filters).url("/tasks", &[]);

    wait_for("the replacements of its tasks", timeout, async || {
        let tasks: Vec<Task> = cli.api.get(&path).await?;
        for Replica { name, task: old } in replicas {
            let is_global = old.slot == 0;
            let is_in_slot = |new: &&Task| {
                new.service_id == old.service_id
                    && new.slot == old.slot
                    && (!is_global || new.node_id == old.node_id)
            };

            match tasks.iter().filter(is_in_slot).max_by_key(|new| new.created_at) {
                // No node can take the replacement, and the operator has accepted the downtime.
                Some(new)
                    if new.node_id.is_none()
                        && !new.status.err.is_empty()
                        && policy.allow_downtime
                        && !policy.is_reactivated => {}
                Some(Task { status, .. }) => {
                    require(
                        status.state == TaskState::Running,
                        format!("{name} is {} {}", status.state, status.err).trim_end(),
                    )?;
                }
                None => {
                    // A global service starts a new task once the node is active again.
                    let expects_task =
                        is_global && policy.is_reactivated && is_restarted(old, cli).await?;
                    require(!expects_task, format!("{name} has no task"))?;
                }
            }
        }
        Ok(())
    })
    .await
}

async fn is_restarted(task: &Task, cli: &Cli) -> CliResult<bool> {
    let allows_restart = task
        .spec
        .restart_policy
        .as_ref()
        .is_none_or(|policy| policy.condition != RestartCondition::None);
    if !allows_restart {
        return Ok(false);
    }

    let Some(service) = task.service_id else { return Ok(false) };
    Ok(cli.api.find_text(&format!("/services/{service}")).await?.is_some())
}

async fn read_replicas(member: &Member, cli: &Cli) -> CliResult<Vec<Replica>> {
    let filters =
        Filters::from_flags(&[format!("node={}", member.id), "desired-state=running".to_owned()]);
    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;

    let running = tasks.into_iter().filter(|task| task.status.state == TaskState::Running);
    name_replicas(running, member, cli).await
}

/// Returns the node's current tasks and its stopped replicated ones. They replace the list
/// that an interrupted run has lost.
pub(super) async fn read_former_replicas(member: &Member, cli: &Cli) -> CliResult<Vec<Replica>> {
    let filters = Filters::from_flags(&[format!("node={}", member.id)]);
    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;

    let is_relevant = |task: &Task| {
        let has_moved = task.slot > 0 && task.status.state == TaskState::Shutdown;
        has_moved || task.desired_state <= TaskState::Running
    };
    name_replicas(tasks.into_iter().filter(is_relevant), member, cli).await
}

async fn name_replicas(
    tasks: impl Iterator<Item = Task>,
    member: &Member,
    cli: &Cli,
) -> CliResult<Vec<Replica>> {
    let services: Vec<Service> = cli.api.get("/services").await?;
    let to_replica = |task: Task| {
        let service = services.iter().find(|service| Some(service.id) == task.service_id)?;
        let slot = if task.slot == 0 { member.name.clone() } else { task.slot.to_string() };
        Some(Replica { name: format!("{}.{slot}", service.spec.name), task })
    };
    Ok(tasks.filter(|task| task.job_iteration.is_none()).filter_map(to_replica).collect())
}

/// Returns the rows of all pages.
async fn read_preview(member: &Member, policy: DrainPolicy, cli: &Cli) -> CliResult<PreviewPage> {
    let path = format!("{}&limit=200", preview_path(member, policy));
    let mut preview: PreviewPage = cli.api.get(&format!("{path}&containers=1")).await?;

    while preview.rows.len() < preview.total {
        let page: PreviewPage =
            cli.api.get(&format!("{path}&offset={}", preview.rows.len())).await?;
        if page.rows.is_empty() {
            break;
        }
        preview.rows.extend(page.rows);
    }
    Ok(preview)
}

pub(super) fn preview_path(member: &Member, policy: DrainPolicy) -> String {
    let reboot = u8::from(policy.is_temporary);
    format!("{}?node={}&reboot={reboot}", paths::read_summary("drain"), member.id)
}

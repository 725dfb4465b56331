//! Decides which tasks of a service must run after its move.

use super::draft::ServiceDraft;
use crate::inventory::{DockerTask, Inventory};
use crate::plan::Handover;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{Availability, RestartCondition, Service, TaskState, UpdateState};

/// Matches no node. A global service has no count that could be 0.
const FINISHED_CONSTRAINT: &str = "node.id==finished";

pub(super) fn current_tasks<'a>(
    inventory: &'a Inventory,
    service: &Service,
) -> Vec<&'a DockerTask> {
    let is_current = |task: &&DockerTask| {
        task.service_id == Some(service.id) && task.desired_state != TaskState::Remove
    };
    let mut tasks: Vec<_> = inventory.tasks.iter().filter(is_current).collect();

    // The last task of a slot replaces the others: the running one, or else the newest.
    tasks.sort_by_key(|task| (task.is_running(), task.created_at));
    let mut by_slot = BTreeMap::new();
    for task in tasks {
        // All tasks of a global service have slot 0, so the node tells them apart.
        let node = if task.slot == 0 { task.node_id } else { None };
        by_slot.insert((task.slot, node), task);
    }

    // The history keeps the tasks of slots that no longer exist.
    by_slot
        .into_values()
        .filter(|task| !matches!(task.status.state, TaskState::Shutdown | TaskState::Orphaned))
        .collect()
}

pub(super) fn plan_activity(draft: &mut ServiceDraft, service: &Service) {
    check_update(draft, service);

    let mode = &service.spec.mode;
    let policy = service.spec.task_template.restart_policy.as_ref();
    let condition = policy.map_or(RestartCondition::Any, |policy| policy.condition);
    let may_finish = condition != RestartCondition::Any
        || policy.is_some_and(|policy| policy.max_attempts > Some(0));
    let live = draft
        .tasks
        .iter()
        .filter(|task| !task.status.state.is_terminal() || awaits_restart(task, condition))
        .count() as u64;
    let is_job = mode.replicated_job.is_some() || mode.global_job.is_some();
    let has_finished = may_finish && live == 0 && !draft.eligible_nodes.is_empty();

    if draft.replicas() == Some(0) {
        draft.plan.handover = Handover::Idle;
        return;
    }

    // A task that has done its work must not run again because of the move.
    if is_job || has_finished {
        if live > 0 {
            draft.block("the job has not finished. Wait for it, or remove it.");
        }
        keep_finished(draft);
        return;
    }

    let running = draft.running_tasks().len() as u64;
    let desired = draft.replicas().unwrap_or(draft.tasks.len() as u64);
    let has_completed_task =
        draft.tasks.iter().any(|task| task.status.state == TaskState::Complete);
    if may_finish && live < desired && has_completed_task {
        draft.block(
            "some of its tasks have completed and would run again. Wait for the others, or run \
             `docker service update --force`.",
        );
    } else if running < desired {
        draft.note(format!(
            "only {running} of {desired} tasks run now. The move waits for no more than that."
        ));
    }
    if condition == RestartCondition::None {
        draft.note(
            "never restarts in Docker, but the move starts it again. If it must run only once, \
             let it finish first.",
        );
    }

    draft.plan.running_tasks = running.min(desired);
    number_slots(draft);
}

/// Docker changes the desired state when it has decided on a successor.
fn awaits_restart(task: &DockerTask, condition: RestartCondition) -> bool {
    task.desired_state <= TaskState::Running
        && task.status.state != TaskState::Complete
        && condition != RestartCondition::None
}

fn check_update(draft: &mut ServiceDraft, service: &Service) {
    let is_outdated =
        |task: &&DockerTask| task.spec.container_spec != service.spec.task_template.container_spec;
    match service.update_status.as_ref().map(|status| status.state) {
        // The state stays `updating` for the monitor period after the last task has started.
        Some(UpdateState::Updating | UpdateState::RollbackStarted)
            if draft.tasks.iter().any(|task| !task.is_running() || is_outdated(task)) =>
        {
            draft.block("an update is in progress. Wait for it, or run `docker service rollback`.");
        }
        Some(UpdateState::Paused | UpdateState::RollbackPaused)
            if draft.running_tasks().iter().any(is_outdated) =>
        {
            draft.block(
                "its update is paused, and tasks run an older spec. Complete it, or run `docker \
                 service rollback`.",
            );
        }
        _ => {}
    }
}

fn keep_finished(draft: &mut ServiceDraft) {
    draft.plan.handover = Handover::Idle;

    let name = draft.plan.spec.name.clone();
    let mode = &mut draft.plan.spec.mode;
    let command = if let Some(replicated) = &mut mode.replicated {
        let former_count = replicated.replicas.replace(0).unwrap_or(1);
        format!("scale {name}={former_count}")
    } else if let Some(job) = &mut mode.replicated_job {
        let former_count = job.total_completions.replace(0).unwrap_or(1);
        format!("scale {name}={former_count}")
    } else {
        draft.add_constraint(FINISHED_CONSTRAINT.to_owned());
        format!("update --constraint-rm {FINISHED_CONSTRAINT} {name}")
    };

    draft.note(format!(
        "has finished. It runs again only after a deploy, or after `swarm service {command}`."
    ));
}

/// Docker leaves gaps when it scales down. A new service numbers its slots from 1, so the slots
/// above the count fill the gaps.
fn number_slots(draft: &mut ServiceDraft) {
    let Some(replicas) = draft.replicas() else { return };
    let running = draft.running_tasks();
    let taken: BTreeSet<u64> = running.iter().map(|task| task.slot).collect();
    let mut gaps = (1..=replicas).filter(|slot| !taken.contains(slot));

    for task in running {
        let slot = if task.slot <= replicas { Some(task.slot) } else { gaps.next() };
        if let Some(slot) = slot
            && let Some(node) = task.node_id
        {
            draft.plan.slots.insert(slot, node);
        }
    }
}

/// Checks that the new tasks can take the places of the old ones.
pub(super) fn check_placement(draft: &mut ServiceDraft) {
    let has_data = !draft.plan.data_nodes.is_empty();
    let highest = draft.running_tasks().iter().map(|task| task.slot).max().unwrap_or(0);
    let has_gaps = draft.replicas().is_some_and(|replicas| highest > replicas);
    if has_data && has_gaps && draft.plan.docker_spec.to_string().contains(".Task.Slot") {
        draft.block(format!(
            "its slots have gaps, so slot {highest} would get another number and lose its data. \
             Scale it to {highest} first."
        ));
    }

    let nodes = draft.inventory.nodes.iter();
    let active: BTreeSet<_> = nodes
        .filter(|node| node.spec.availability == Availability::Active)
        .map(|node| node.id)
        .collect();
    let placement = draft.plan.spec.task_template.placement.as_ref();
    let is_limited = placement.is_some_and(|placement| placement.max_replicas > 0);
    let needs_same_nodes =
        has_data || is_limited || draft.is_global() || draft.eligible_nodes.is_disjoint(&active);

    if needs_same_nodes {
        for host in
            draft.running_nodes().difference(&active).map(|node| draft.inventory.hostname(*node))
        {
            draft.block(format!(
                "must start on {host}, which accepts no tasks. Run `docker node update \
                 --availability active {host}`."
            ));
        }
    }
}

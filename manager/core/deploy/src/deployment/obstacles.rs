//! Judges one service outside a deployment, for every command that waits: an update, a scaling, a
//! rollback, a rotation, a move or a drain.

use super::{
    observation::{Observation, find_held_stop},
    waiting::has_begun,
};
use crate::history::revision_of;
use std::{collections::BTreeSet, time::Duration};
use swarm_access::View;
use swarm_health::{CleanExit, slot_holders};
use swarm_specs::{
    is_up_to_date,
    predicates::{is_desired, is_unschedulable},
    service_status::replicas,
};
use swarm_state::{Service, StackRevision, State, Task};
use swarm_types::{
    Availability, CauseKind, NodeState, PayloadVersionId, TaskId, TaskState, Timestamp,
    access::stack_of,
    causes::Filter,
    deploy::{
        DeadSlot, Dependency, DependencyCondition, Outcome, ServiceObstacles, ServicePhase,
        UnmetDependency,
    },
};

/// A restarted task of a dependency counts after this time, which is Docker's monitor period.
const RESTART_PROBATION: Duration = Duration::from_secs(5);

#[must_use]
pub fn find_obstacles(view: &View, service: &Service, now: Timestamp) -> ServiceObstacles {
    let state = &view.state;
    let primary = state
        .primary_of(&service.current.spec)
        .map(|primary| &**primary)
        .filter(|primary| view.shows_service(primary));

    let is_rejected = |own: &PayloadVersionId| {
        let current = state.current_payload_version(own.payload);
        let newest = PayloadVersionId::selected(own.payload, &service.newest_payload_versions);
        own.number < current && current <= newest.number
    };
    let payloads = service.current.spec.task_template.payloads(&service.current.payload_versions);

    ServiceObstacles {
        dead_slots: primary
            .into_iter()
            .chain([service])
            .flat_map(|service| find_dead_slots(state, service))
            .collect(),
        dependencies: find_unmet_dependencies(view, service, now),
        rejected_payloads: payloads.filter(is_rejected).map(|id| id.payload.to_string()).collect(),
        may_exit: Some(!CleanExit::of_service(state, service).is_fault()),
        held_stop: find_held_stop(state, service),
        unhealthy_tasks: find_unhealthy_tasks(state, service, now),
        task_apart_from_data: find_task_apart_from_data(state, service).map(|task| task.id),
    }
}

/// Finds a task that only the operator can start: its constraints exclude the node of its data.
pub(super) fn find_task_apart_from_data<'a>(
    state: &'a State,
    service: &Service,
) -> Option<&'a Task> {
    let cause = CauseKind::Volume { filter: Some(Filter::Constraint) };

    state.tasks_of_service(service.id).map(|task| &**task).find(|task| {
        task.spec == service.current.template
            && is_desired(task)
            && is_unschedulable(task)
            && task.status.cause_kind() == Some(&cause)
    })
}

/// The grace begins again with each change of the service, because that may be the cure.
fn find_unhealthy_tasks(state: &State, service: &Service, now: Timestamp) -> Vec<TaskId> {
    if service.job.is_some() {
        return Vec::new();
    }

    state
        .tasks_of_service(service.id)
        .filter(|task| is_desired(task) && task.stays_unhealthy(service.updated_at, now))
        .map(|task| task.id)
        .collect()
}

/// Returns nothing while the planner has yet to update or to remove a slot.
fn find_dead_slots(state: &State, service: &Service) -> Vec<DeadSlot> {
    let spec = &service.current.spec;
    let is_job = service.job.is_some();

    let is_beside_replica = |task: &Task| {
        task.primary().is_none_or(|id| state.task(id).is_some_and(|primary| is_desired(primary)))
    };
    let is_on_active_node = |task: &Task| {
        let node = task.node_id.and_then(|id| state.node(id));
        node.is_some_and(|node| {
            node.api.status.state != NodeState::Down
                && node.api.spec.availability == Availability::Active
        })
    };
    let mut holders = slot_holders(&Vec::from_iter(state.tasks_of_service(service.id)));
    holders.retain(|task| {
        is_beside_replica(task) && (is_job || task.slot > 0 || is_on_active_node(task))
    });

    let is_updated = service.canary.is_some()
        || !service.is_updating() && holders.iter().all(|task| is_up_to_date(state, task));
    let numbers = BTreeSet::from_iter(
        holders
            .iter()
            .filter(|task| !task.is_canary() && task.primary().is_none())
            .map(|task| task.slot),
    );
    let has_surplus = spec.mode.replicated.is_some() && numbers.len() as u64 > replicas(service);
    if !is_updated || has_surplus || service.schedule.is_some() {
        return Vec::new();
    }

    holders.retain(|task| {
        let is_finished_job = is_job && task.status.state == TaskState::Complete;
        !is_desired(task) && !is_finished_job
    });
    holders.sort_by_key(|task| (task.slot, task.id));
    holders
        .iter()
        .map(|task| DeadSlot {
            service: spec.name.clone(),
            last_task: task.id,
            is_canary: task.is_canary(),
        })
        .collect()
}

/// A job only orders a deployment, and a service that the file itself stops is not needed.
fn find_unmet_dependencies(view: &View, service: &Service, now: Timestamp) -> Vec<UnmetDependency> {
    let state = &view.state;
    let Some(revision) = find_deployed_revision(state, service) else { return Vec::new() };
    let own_name = &service.current.spec.name;
    let Some(own) = revision.service(own_name) else { return Vec::new() };
    if Observation::of(state, service, now).desired == 0 {
        return Vec::new();
    }

    let mut visited = BTreeSet::from([own_name]);
    let mut pending = vec![own];
    let mut unmet = Vec::new();
    while let Some(dependent) = pending.pop() {
        for entry in &dependent.depends_on {
            if entry.optional || !visited.insert(&entry.service) {
                continue;
            }
            let Some(deployed) = revision.service(&entry.service) else { continue };
            pending.push(deployed);

            let mode = &deployed.spec.mode;
            let is_stopped_by_file =
                mode.replicated.as_ref().is_some_and(|mode| mode.replicas == Some(0));
            if !mode.is_job()
                && !is_stopped_by_file
                && entry.condition != DependencyCondition::CompletedSuccessfully
            {
                unmet.extend(judge_dependency(view, own_name, entry, now));
            }
        }
    }

    unmet
}

/// A deployment that has not reached the service gives it no new dependencies.
fn find_deployed_revision<'a>(state: &'a State, service: &Service) -> Option<&'a StackRevision> {
    let spec = &service.current.spec;
    let stack = state.stacks().named(stack_of(&spec.labels)?)?;
    let step = stack.deployment.steps.iter().find(|step| step.name == spec.name);

    let id = if step.is_none_or(|step| has_begun(step) && step.phase != ServicePhase::RolledBack) {
        stack.deployment.target
    } else {
        stack.revisions.iter().rfind(|entry| entry.api.outcome == Outcome::Succeeded)?.id
    };

    Some(revision_of(state, id))
}

/// One working task of any spec suffices.
fn judge_dependency(
    view: &View,
    dependent: &str,
    dependency: &Dependency,
    now: Timestamp,
) -> Option<UnmetDependency> {
    let state = &view.state;
    let name = dependency.service.as_str();
    let unmet = |is_starting, text: &str| {
        Some(UnmetDependency {
            message: format!("{dependent} depends on {name}, which {text}"),
            is_starting,
        })
    };

    let Some(service) = state.service_named(name).filter(|service| view.shows_service(service))
    else {
        return unmet(false, "does not exist. Deploy the stack again.");
    };

    let is_steady = |task: &Task| {
        task.failures.is_empty()
            || task.up_since().is_none_or(|since| now.since(since) >= RESTART_PROBATION)
    };
    let needs_health = dependency.condition == DependencyCondition::Healthy;
    let works = |task: &Task| task.can_serve() || task.is_fallback() && !needs_health;
    let mut reported = state.tasks_of_service(service.id).filter(|task| !task.is_unreported());
    if reported.any(|task| works(task) && is_steady(task)) {
        return None;
    }

    let observed = Observation::of(state, service, Timestamp::default());
    // The task of an update may be the cure, or may wait for the place of its predecessor.
    let is_stuck = |task: &&Task| {
        if task.is_failing_check() {
            return task.stays_unhealthy(task.created_at, now);
        }
        if task.status.is_restarting() {
            return observed.crashed_at.is_some();
        }

        !task.is_part_of_update()
            && (is_unschedulable(task)
                || observed.crashed_at.is_some() && task.status.state < TaskState::Starting)
    };

    if observed.desired == 0 || observed.lacks_node {
        let counted = &state.primary_of(&service.current.spec).unwrap_or(service).current.spec;
        let scaled =
            format!("has no replicas. `swarm service scale {}=1` starts it.", counted.name);
        unmet(false, if counted.mode.is_global() { "has no suitable node." } else { &scaled })
    } else if (observed.exhausted.len() + observed.stopped.len()) as u64 >= observed.desired {
        unmet(
            false,
            &format!("has stopped. `swarm service update --force {name}` starts it again."),
        )
    } else if observed.has_exited() {
        None
    } else {
        let is_starting = observed.ready > 0
            || observed.unready.is_empty()
            || !observed.unready.iter().all(is_stuck);
        let fault =
            if observed.unhealthy_task().is_some() { "is unhealthy" } else { "does not run" };
        unmet(is_starting, &format!("{fault}. `swarm service ps {name}` shows why."))
    }
}

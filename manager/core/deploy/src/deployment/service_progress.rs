//! Completes the verdict on one service with what its stack knows: the services that it depends on.

use super::waiting::has_begun;
use crate::history::revision_of;
use std::{collections::BTreeSet, time::Duration};
use swarm_access::View;
use swarm_health::{Observation, ProgressQuery, judge_service};
use swarm_specs::predicates::is_unschedulable;
use swarm_state::{Service, StackRevision, State, Task};
use swarm_types::{
    PayloadVersionId, TaskState, Timestamp,
    access::stack_of,
    deploy::{
        Dependency, DependencyCondition, Outcome, ProgressCause, ServicePhase, ServiceProgress,
    },
};

/// A restarted task of a dependency counts after this time, which is Docker's monitor period.
const RESTART_PROBATION: Duration = Duration::from_secs(5);
/// Covers the recovery of a database and its first health check.
const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the verdict for a command that waits for the service.
#[must_use]
pub fn service_progress(
    view: &View,
    service: &Service,
    query: ProgressQuery<'_>,
) -> ServiceProgress {
    let progress = ServiceProgress {
        rejected_payloads: list_rejected_payloads(&view.state, service),
        ..judge_service(view, service, query)
    };
    if progress.cause.is_some() {
        return progress;
    }

    let unmet = find_unmet_dependencies(view, service, query.now);
    if unmet.is_empty() {
        return progress;
    }

    let running_since = Observation::of(&view.state, service, query.since).running_since;
    let may_start = unmet.iter().all(|dependency| dependency.is_starting)
        && query.now.since(query.since.max(running_since)) < DEPENDENCY_TIMEOUT;
    ServiceProgress {
        phase: if may_start { ServicePhase::Updating } else { ServicePhase::Failed },
        cause: Some(ProgressCause::Dependency),
        message: Vec::from_iter(unmet.into_iter().map(|dependency| dependency.message)).join("\n"),
        ..progress
    }
}

fn list_rejected_payloads(state: &State, service: &Service) -> Vec<String> {
    let is_rejected = |own: &PayloadVersionId| {
        let current = state.current_payload_version(own.payload);
        let newest = PayloadVersionId::selected(own.payload, &service.newest_payload_versions);
        own.number < current && current <= newest.number
    };

    let payloads = service.current.spec.task_template.payloads(&service.current.payload_versions);
    payloads.filter(is_rejected).map(|id| id.payload.to_string()).collect()
}

/// A direct or indirect dependency without a working task.
struct UnmetDependency {
    /// Names both services, and gives advice.
    message: String,
    /// Whether the dependency may still start without an operator.
    is_starting: bool,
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
        let fault = if observed.unhealthy_task().is_some() {
            "is unhealthy"
        } else if observed.unready.iter().any(|task| task.awaits_port()) {
            "does not listen yet"
        } else {
            "does not run"
        };
        unmet(is_starting, &format!("{fault}. `swarm service ps {name}` shows why."))
    }
}

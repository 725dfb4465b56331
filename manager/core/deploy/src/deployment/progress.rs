//! Describes a deployment for its clients. The counts come from the tasks, so they cost no write.

use super::{
    jobs::describe_awaited_run,
    waiting::{DeploymentView, is_open},
};
use crate::history::{count_of, revision_of, visible_stack};
use std::borrow::Cow;
use swarm_access::View;
use swarm_health::{Observation, Reason, Trouble};
use swarm_planner::canary::{canary_count, canary_tasks};
use swarm_specs::predicates::{is_desired, last_end};
use swarm_state::{DeploymentStep, Service, Stack, State};
use swarm_types::{
    Timestamp,
    deploy::{Deployment, Outcome, ProgressCause, ServicePhase, ServiceProgress},
};

/// Returns the deployment with this number, or the newest. Only the newest lists its services.
#[must_use]
pub fn stack_deployment(
    view: &View,
    name: &str,
    number: Option<u64>,
    now: Timestamp,
) -> Option<Deployment> {
    let stack = visible_stack(view, name)?;
    let mut deployment = match number.filter(|number| *number != stack.deployment.number) {
        Some(number) => {
            stack.former_deployments.iter().find(|former| former.number == number)?.clone()
        }
        None => {
            Deployment { services: describe_services(&view.state, stack, now), ..summarize(stack) }
        }
    };

    if !deployment.outcome.is_final()
        && !stack.deployment.steps.iter().any(|step| is_open(step.phase))
    {
        let notes = [deployment.message]
            .into_iter()
            .chain(describe_awaited_run(&view.state, &stack.deployment));
        deployment.message = Vec::from_iter(notes.filter(|note| !note.is_empty())).join("; ");
    }

    view.redact_error(&mut deployment.message);
    deployment.services.iter_mut().for_each(|service| view.redact_error(&mut service.message));
    Some(deployment)
}

pub(super) fn summarize(Stack { deployment, revisions, .. }: &Stack) -> Deployment {
    let revision = revisions.last().map_or(0, |entry| entry.api.number);
    Deployment {
        number: deployment.number,
        revision,
        outcome: deployment.outcome,
        message: deployment.message.clone(),
        services: Vec::new(),
    }
}

fn describe_services(state: &State, stack: &Stack, now: Timestamp) -> Vec<ServiceProgress> {
    let deployment = &stack.deployment;
    let view = DeploymentView::new(state, stack);
    let describe = |step: &DeploymentStep| {
        let observed = view.observations.get(&*step.name);
        let planned = revision_of(state, deployment.target)
            .service(&step.name)
            .and_then(|service| count_of(&service.spec));
        let is_taken_back = step.phase == ServicePhase::Done
            && matches!(deployment.outcome, Outcome::RollingBack | Outcome::RolledBack);

        let trouble = match observed {
            Some(observed)
                if matches!(step.phase, ServicePhase::Updating | ServicePhase::Failed) =>
            {
                view.find_trouble(state, observed, now)
            }
            _ => None,
        };

        let phase = if is_taken_back {
            ServicePhase::RolledBack
        } else if deployment.outcome.is_final() && is_open(step.phase) {
            phase_after_verdict(step, observed)
        } else {
            step.phase
        };

        let progress = ServiceProgress {
            cause: trouble.as_ref().map(|trouble| trouble.cause),
            repair: match &trouble {
                Some(trouble) if step.phase == ServicePhase::Failed => {
                    trouble.reason.advice.to_owned()
                }
                _ => String::new(),
            },
            name: step.name.clone(),
            id: step.baseline.map(|baseline| baseline.id),
            phase,
            ready: observed.map_or(0, |observed| observed.ready.min(observed.desired)),
            desired: observed.map_or(planned.unwrap_or(1), |observed| observed.desired),
            message: match phase {
                ServicePhase::Waiting => view.describe_wait(step).unwrap_or_default(),
                ServicePhase::Updating if !deployment.outcome.is_final() => {
                    observed.map(|observed| describe_update(observed, trouble)).unwrap_or_default()
                }
                ServicePhase::Canary => "waits for the promotion of its canary".to_owned(),
                ServicePhase::Done | ServicePhase::Unchanged
                    if observed.is_some_and(Observation::has_exited) =>
                {
                    "has exited with code 0, and does not run".to_owned()
                }
                _ => step.message.clone(),
            },
            failed_task: step.failed_task.or_else(|| Some(observed?.last_failure.as_ref()?.id)),
            ..ServiceProgress::default()
        };

        match observed {
            Some(observed)
                if step.phase == ServicePhase::Canary && observed.service.canary.is_some() =>
            {
                describe_canary(state, observed.service, progress)
            }
            _ => progress,
        }
    };

    let mut services: Vec<_> = deployment.steps.iter().map(describe).collect();
    for failed in deployment.failed_steps.iter().map(describe) {
        match services.iter_mut().find(|service| service.name == failed.name) {
            Some(service) if service.phase == ServicePhase::Failed => {}
            Some(service) if service.phase == ServicePhase::Unchanged => *service = failed,
            Some(service) => *service = ServiceProgress { phase: service.phase, ..failed },
            None => services.push(failed),
        }
    }

    services
}

/// The failure of one service ends the deployment while the others still update. No step records
/// how they end, so their tasks tell.
fn phase_after_verdict(step: &DeploymentStep, observed: Option<&Observation<'_>>) -> ServicePhase {
    // A client has removed the service.
    let Some(observed) = observed else { return ServicePhase::Skipped };

    let service = observed.service;
    let is_replaced =
        step.baseline.is_some_and(|baseline| service.revision.index > baseline.revision_index);
    if is_replaced && service.is_rolled_back() {
        ServicePhase::RolledBack
    } else if service.canary.is_some() {
        ServicePhase::Canary
    } else if service.is_paused() {
        ServicePhase::Failed
    } else if service.is_updating() || observed.is_starting() {
        ServicePhase::Updating
    } else if !observed.is_ready() {
        ServicePhase::Failed
    } else if step.owns_update {
        ServicePhase::Done
    } else {
        ServicePhase::Unchanged
    }
}

/// Counts the canary tasks in place of the replicas. No timeout ends this phase, so the message
/// must say why they do not run.
fn describe_canary(state: &State, service: &Service, progress: ServiceProgress) -> ServiceProgress {
    let desired = canary_count(service);
    let running = canary_tasks(state, service)
        .filter(|task| is_desired(task) && task.is_observed_running())
        .count() as u64;

    let troubled = canary_tasks(state, service)
        .map(|task| last_end(task).unwrap_or(Cow::Borrowed(task)))
        .filter(|task| {
            !task.status.err.is_empty() || task.is_failing_check() || task.awaits_port()
        });
    let message = match troubled.max_by_key(|task| task.updated_at) {
        Some(task) if running < desired => Reason::of(state, &task, task.updated_at).text,
        _ => progress.message,
    };

    ServiceProgress { ready: running.min(desired), desired, message, ..progress }
}

fn describe_update(observed: &Observation<'_>, trouble: Option<Trouble>) -> String {
    match trouble {
        Some(trouble) if trouble.cause == ProgressCause::NoPrimary => trouble.reason.text,
        Some(trouble) if trouble.cause == ProgressCause::NotListening => trouble.reason.text,
        _ if observed.is_ready() && !observed.probation.is_zero() => {
            let seconds = observed.probation.as_secs();
            format!("a task has failed; verifying for {seconds} s that the tasks are stable")
        }
        _ if observed.is_ready() => "verifying that the tasks are stable".to_owned(),
        None if observed.service.is_paused() => {
            "the paused update resumes when its new tasks run".to_owned()
        }
        trouble => trouble.map(|trouble| trouble.reason.text).unwrap_or_default(),
    }
}

//! Ends a deployment, or turns it into the rollback of its stack.

use super::{
    baseline::find_other_author,
    displaced::{gives_back, plan_returns},
    jobs::{awaited_runs, cancel_jobs},
    start::new_step,
    takeover::takes_over,
    waiting::{has_begun, has_failed},
};
use crate::history::{baseline_of, is_deployed, revision_of, stack_services};
use std::time::Duration;
use swarm_state::{Change, Stack, StackDeployment, State};
use swarm_types::{
    StackRevisionId, Timestamp,
    deploy::{Outcome, ServicePhase},
    limits::truncate_status_text,
};

/// A stack without services stays this long after a failure, so that the client can read the
/// reason.
const FAILURE_RETENTION: Duration = Duration::from_secs(10);

/// Returns the time at which the leader deletes a stack that has lost all its services, as after
/// `docker stack rm`.
#[must_use]
pub fn orphan_deadline(state: &State, stack: &Stack) -> Option<Timestamp> {
    let deployment = &stack.deployment;
    if !deployment.outcome.is_final() || stack_services(state, &stack.name).next().is_some() {
        return None;
    }

    let needs_retention = deployment.outcome != Outcome::Succeeded || deployment.steps.is_empty();
    if needs_retention {
        Some(deployment.progressed_at.after(FAILURE_RETENTION))
    } else {
        Some(Timestamp::default())
    }
}

/// Ends the deployment, unless it has a revision to return to or a port to give back. Returns the
/// changes of its jobs.
#[must_use]
pub fn fail_deployment(
    state: &State,
    stack: &mut Stack,
    mut reason: String,
    now: Timestamp,
) -> Vec<Change> {
    let deployment = &mut stack.deployment;
    let changes = cancel_jobs(state, deployment, deployment.fallback.is_some());

    truncate_status_text(&mut reason);
    if gives_back(deployment) {
        deployment.message += &format!("; a service could not be restored: {reason}");
        end_deployment(stack, Outcome::Failed, now);
        return changes;
    }

    deployment.message = match deployment.outcome {
        Outcome::RollingBack if has_target_specs(state, deployment) => {
            format!(
                "{}; the earlier specs are restored, but do not work yet: {reason}",
                deployment.message
            )
        }
        Outcome::RollingBack => {
            format!("{}; the rollback failed too: {reason}", deployment.message)
        }
        _ => reason,
    };

    if let Some(fallback) = deployment.fallback.take() {
        begin_rollback(state, stack, fallback, now);
        return changes;
    }

    plan_returns(state, stack);
    if !gives_back(&stack.deployment) {
        end_deployment(stack, Outcome::Failed, now);
    }
    changes
}

/// Whether each step has written its service, and no client has changed it since.
fn has_target_specs(state: &State, deployment: &StackDeployment) -> bool {
    let target = revision_of(state, deployment.target);
    let is_restored = |name: &str| target.service(name).is_some_and(|old| is_deployed(state, old));

    !deployment.steps.is_empty()
        && deployment.steps.iter().all(|step| has_begun(step) && is_restored(&step.name))
}

/// Takes back the services of the deployment, except jobs without a schedule and those that another
/// client has changed.
fn begin_rollback(state: &State, stack: &mut Stack, fallback: StackRevisionId, now: Timestamp) {
    let failed = stack.clone();
    let deployment = &mut stack.deployment;
    deployment.target = fallback;
    deployment.is_rollback = true;
    // The override covers only the stops that its command has asked for.
    deployment.author.ignores_quorum = false;
    let pruned = std::mem::take(&mut deployment.prune);
    deployment.payload_baseline.clear();
    deployment.displaced.clear();

    for step in std::mem::take(&mut deployment.steps) {
        let own = step.baseline.and_then(|baseline| {
            state.service(baseline.id).filter(|live| {
                !swarm_planner::cron::runs_on_update(live)
                    && find_other_author(state, live, baseline).is_none()
            })
        });
        match own {
            Some(_) if revision_of(state, fallback).service(&step.name).is_some() => {
                deployment.steps.push(new_step(state, Some(&failed), &step.name))
            }
            // The failed deployment has added the service.
            Some(added) => {
                deployment.prune.insert(step.name.clone(), baseline_of(added));
            }
            None => {}
        }

        if has_failed(step.phase) {
            deployment.failed_steps.push(step);
        }
    }

    // A service that has made way for another one returns, unless that one stays.
    let restored = revision_of(state, fallback).services.iter().map(|service| &service.spec);
    for removed in restored.filter(|spec| state.service_named(&spec.name).is_none()) {
        let holders = stack_services(state, &stack.name)
            .map(|live| &live.current.spec)
            .filter(|live| takes_over(state, removed, live));
        let added = Vec::from_iter(
            holders.filter(|live| revision_of(state, fallback).service(&live.name).is_none()),
        );

        let has_made_way = pruned.contains_key(&removed.name) || !added.is_empty();
        let are_holders_pruned = added.iter().all(|live| deployment.prune.contains_key(&live.name));
        if has_made_way && are_holders_pruned {
            deployment.steps.push(new_step(state, None, &removed.name));
        }
    }

    set_outcome(stack, Outcome::RollingBack, now);
}

/// Ends a deployment whose steps are done. A job that it could not prune fails it, but takes
/// nothing back: its revision works.
pub(super) fn finish_deployment(state: &State, stack: &mut Stack, now: Timestamp) {
    let jobs =
        Vec::from_iter(awaited_runs(state, &stack.deployment).map(|(name, _)| name.as_str()))
            .join(" ");

    let is_taken_back = stack.deployment.outcome == Outcome::RollingBack;
    let outcome = if is_taken_back { Outcome::RolledBack } else { Outcome::Succeeded };
    end_deployment(stack, outcome, now);
    if jobs.is_empty() {
        return;
    }

    let deployment = &mut stack.deployment;
    let mut note = format!(
        "a job was not removed, because its run outlasts the timeout; \
         run `swarm service rm {jobs}` after that run"
    );
    truncate_status_text(&mut note);
    if is_taken_back {
        deployment.message = format!("{}; {note}", deployment.message);
    } else {
        deployment.message = note;
        deployment.outcome = Outcome::Failed;
    }
}

pub(super) fn end_deployment(stack: &mut Stack, outcome: Outcome, now: Timestamp) {
    stack.deployment.fallback = None;
    stack.deployment.displaced.clear();
    for step in stack.deployment.steps.iter_mut().filter(|step| !has_begun(step)) {
        step.phase = ServicePhase::Skipped;
    }

    set_outcome(stack, outcome, now);
}

/// A revision that has succeeded once stays a target for rollbacks.
pub(super) fn set_outcome(stack: &mut Stack, outcome: Outcome, now: Timestamp) {
    stack.deployment.outcome = outcome;
    stack.deployment.progressed_at = now;

    if let Some(entry) =
        stack.revisions.last_mut().filter(|entry| entry.api.outcome != Outcome::Succeeded)
    {
        entry.api.outcome = outcome;
    }
}

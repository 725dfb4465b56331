//! Accepts a deployment: records its revision, and replaces the deployment that runs.

use super::{
    displaced::inherit_displaced,
    jobs::cancel_jobs,
    progress::summarize,
    verdict::{end_deployment, orphan_deadline, set_outcome},
};
use crate::history::{
    History, baseline_of, current_payload_versions, former_count, stack_services, without_canaries,
};
use std::{collections::BTreeMap, sync::Arc};
use swarm_health::Observation;
use swarm_state::{
    Change, DeploymentAuthor, DeploymentStep, Object, Stack, StackDeployment, StackRevision, State,
};
use swarm_types::{
    IdSource, Timestamp,
    deploy::{Outcome, RollbackScope},
    limits::truncate_status_text,
};

const TIMEOUT_SECONDS: u64 = 600;
/// A client that asks for an older deployment gets an error.
const FORMER_DEPLOYMENTS_MAX: usize = 10;

#[derive(Debug, Clone, Default)]
pub struct DeploymentOptions {
    pub author: DeploymentAuthor,
    /// The author's name in the history.
    pub created_by: String,
    /// The services to deploy, in order. The other services of the revision stay as they are, and
    /// those that it lacks are removed.
    pub services: Vec<String>,
    pub rollback: RollbackScope,
    /// Zero selects the default.
    pub timeout_seconds: u64,
    /// The revision that a rollback restores.
    pub restores: Option<u64>,
    /// See [`Stack::offered_images`]. A rollback asks no registry, and keeps the stored ones.
    pub offered_images: BTreeMap<String, String>,
    /// See [`Stack::file_note`]. A rollback reads no file, and keeps the stored one.
    pub file_note: String,
}

/// Returns the number of the deployment, and the changes that store it. It takes no step yet.
pub fn start_deployment(
    state: &State,
    name: &str,
    revision: StackRevision,
    options: DeploymentOptions,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> (u64, Vec<Change>) {
    let mut old = state.stacks().named(name).map(|stack| Stack::clone(stack));
    let displaced = match &old {
        Some(old) if options.restores.is_none() => {
            inherit_displaced(state, &old.deployment, &revision)
        }
        _ => Vec::new(),
    };
    if let Some(old) = old.as_mut().filter(|old| !old.deployment.outcome.is_final()) {
        old.deployment.message =
            format!("a newer deployment by {} has replaced this one", options.created_by);
        end_deployment(old, Outcome::Superseded, now);
    }

    let mut former_deployments: Vec<_> = old
        .iter()
        .flat_map(|old| old.former_deployments.iter().cloned().chain([summarize(old)]))
        .collect();
    former_deployments.drain(..former_deployments.len().saturating_sub(FORMER_DEPLOYMENTS_MAX));

    // A new stack starts without a history, whether or not the leader has deleted its orphaned
    // predecessor yet.
    let entries = old
        .iter()
        .filter(|old| options.restores.is_some() || orphan_deadline(state, old).is_none())
        .flat_map(|old| old.revisions.clone());
    let mut history = History::new(state, name, entries.collect());
    let drift = history.record_drift(|| live_outcome(state, name), ids);
    let good_drift = if drift == history.last_good() { drift } else { None };

    let pruned = stack_services(state, name)
        .filter(|live| revision.service(&live.current.spec.name).is_none());
    let prune = pruned.map(|live| (live.current.spec.name.clone(), baseline_of(live))).collect();

    let revision = without_canaries(state, revision, &options.services);
    let target = history.record(revision, &options.created_by, options.restores, now);
    // Without a good revision, a return to what ran still takes the working services back.
    let fallback = good_drift.or(history.last_good()).or(drift).filter(|id| {
        options.rollback == RollbackScope::Stack && *id != target && history.contains(*id)
    });
    let (revisions, mut changes) = history.finish(fallback);

    if let Some(old) = &old
        && options.restores.is_some()
        && old.deployment.outcome != Outcome::Succeeded
    {
        changes.extend(cancel_jobs(state, &old.deployment, true));
    }
    changes.extend(swarm_data::volumes::accept_listed_writers(state, &options.services));

    // A client may still wait for a deployment of a removed stack with this name. The log index has
    // passed all numbers of that stack.
    let number = old.as_ref().map_or(state.applied(), |old| old.deployment.number) + 1;
    let deployment = StackDeployment {
        number,
        author: options.author,
        target,
        fallback,
        is_rollback: options.restores.is_some(),
        outcome: Outcome::Deploying,
        message: String::new(),
        timeout_seconds: if options.timeout_seconds == 0 {
            TIMEOUT_SECONDS
        } else {
            options.timeout_seconds
        },
        progressed_at: now,
        steps: options.services.iter().map(|name| new_step(state, old.as_ref(), name)).collect(),
        failed_steps: Vec::new(),
        prune,
        payload_baseline: current_payload_versions(state, name),
        displaced,
    };

    let (offered_images, mut file_note) = match &old {
        Some(old) if deployment.is_rollback => (old.offered_images.clone(), old.file_note.clone()),
        _ => (options.offered_images, options.file_note),
    };
    truncate_status_text(&mut file_note);

    let version = old.map(|old| old.version).unwrap_or_default();
    let mut stack = Stack {
        id: Stack::id_of(name),
        version,
        name: name.to_owned(),
        revisions,
        deployment,
        former_deployments,
        offered_images,
        file_note,
    };
    set_outcome(&mut stack, Outcome::Deploying, now);
    changes.push(Change::update(Object::Stack(Arc::new(stack))));
    (number, changes)
}

/// `earlier` holds the deployment that the step follows.
pub(super) fn new_step(state: &State, earlier: Option<&Stack>, name: &str) -> DeploymentStep {
    let live = state.service_named(name);
    let former_replicas = match (earlier, live) {
        (Some(stack), Some(live)) => former_count(stack, live),
        _ => None,
    };

    DeploymentStep {
        name: name.to_owned(),
        baseline: live.map(|live| baseline_of(live)),
        former_replicas,
        ..DeploymentStep::default()
    }
}

/// Judges the services that other clients have deployed. A spec whose first task still starts has
/// proved nothing, and the new deployment ends the wait for it.
fn live_outcome(state: &State, stack: &str) -> Outcome {
    let services = stack_services(state, stack).filter(|service| service.job.is_none());
    let observations = Vec::from_iter(
        services.map(|service| Observation::of(state, service, Timestamp::default())),
    );

    let has_failed = observations.iter().any(|observed| match observed.service.canary {
        Some(_) => {
            observed.desired > 0
                && !state
                    .tasks_of_service(observed.service.id)
                    .any(|task| !task.is_canary() && task.is_running())
        }
        None if observed.service.is_paused() => true,
        None if observed.is_ready() => false,
        // A wrong port looks like a slow start until its timeout.
        None => !observed.is_starting() || observed.unready.iter().any(|task| task.awaits_port()),
    });
    let is_unproven = observations.iter().any(|observed| {
        observed.service.canary.is_none() && observed.ready == 0 && observed.desired > 0
    });

    if has_failed {
        Outcome::Failed
    } else if is_unproven {
        Outcome::Superseded
    } else {
        Outcome::Succeeded
    }
}

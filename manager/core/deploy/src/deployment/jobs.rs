//! Decides what the end of a deployment means for the jobs that have not finished.

use super::baseline::find_other_author;
use crate::{history::revision_of, order::awaits_completion};
use std::sync::Arc;
use swarm_health::Observation;
use swarm_state::{Change, Object, Service, StackDeployment, State};
use swarm_types::{Timestamp, deploy::ServicePhase};

/// Keeps the jobs of an unsuccessful deployment from starting later. Without a rollback this
/// concerns only the migrations.
pub(super) fn cancel_jobs(
    state: &State,
    deployment: &StackDeployment,
    is_rollback: bool,
) -> Vec<Change> {
    let dependencies = || {
        revision_of(state, deployment.target)
            .services
            .iter()
            .flat_map(|service| &service.depends_on)
    };
    let is_migration = |name: &str| {
        dependencies().any(|dependency| dependency.service == name && awaits_completion(dependency))
    };

    let mut changes = Vec::new();
    for step in &deployment.steps {
        if matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged) {
            continue;
        }
        let Some(baseline) = step.baseline else { continue };
        let Some(service) = state.service(baseline.id) else { continue };
        let Some(job) = service.job else { continue };
        if service.schedule.is_some() || service.is_cancelled() {
            continue;
        }

        let is_due = (is_rollback || is_migration(&step.name))
            && find_other_author(state, service, baseline).is_none()
            && !Observation::of(state, service, Timestamp::default()).is_ready();
        if is_due {
            let cancelled =
                Service { cancelled_iteration: Some(job.job_iteration), ..Service::clone(service) };
            changes.push(Change::update(Object::Service(Arc::new(cancelled))));
        }
    }

    changes
}

/// Returns the pruned jobs that delay the prune, each with its run. A run that has started since
/// the last step does not count.
pub(super) fn awaited_runs<'a>(
    state: &'a State,
    deployment: &'a StackDeployment,
) -> impl Iterator<Item = (&'a String, u64)> {
    deployment.prune.iter().filter_map(|(name, baseline)| {
        let schedule = state.service(baseline.id)?.schedule.as_ref()?;
        let is_awaited = |number: &&u64| {
            schedule.run(**number).is_some_and(|run| run.started_at <= deployment.progressed_at)
        };
        Some((name, *schedule.active.keys().find(is_awaited)?))
    })
}

pub(super) fn describe_awaited_run(state: &State, deployment: &StackDeployment) -> Option<String> {
    awaited_runs(state, deployment)
        .next()
        .map(|(name, number)| format!("waits for run {number} of {name} to end"))
}

//! Chooses the versions for a spec that a client sends.

use crate::cron::runs_on_update;
use std::{cell::LazyCell, collections::BTreeMap};
use swarm_specs::defaults::normalized;
use swarm_state::{Service, StackDeployment, State};
use swarm_types::{
    PIN_LABEL, PayloadId, PayloadVersionId, ServiceSpec, TaskSpec,
    access::stack_of,
    deploy::{PayloadVersions, ServicePhase},
};

/// Returns the versions that a new or updated service gets. A deployment passes the versions of its
/// file as `of_stack`, including each 1.
///
/// A pin keeps the versions. Otherwise the service gets a current version that is new to it. A
/// version from which it was rolled back returns only with a changed task template, a changed pin,
/// or the next run of a job.
#[must_use]
pub fn choose_payload_versions(
    state: &State,
    existing: Option<&Service>,
    spec: &ServiceSpec,
    of_stack: Option<&PayloadVersions>,
) -> PayloadVersions {
    let stored = existing.iter().flat_map(|service| {
        service.current.spec.task_template.payloads(&service.current.payload_versions)
    });
    let stored: BTreeMap<PayloadId, u64> = stored.map(|id| (id.payload, id.number)).collect();

    let pin = spec.labels.get(PIN_LABEL);
    let moves_pin = existing
        .and_then(|service| service.current.spec.labels.get(PIN_LABEL))
        .is_some_and(|old| Some(old) != pin);
    let takes_current = LazyCell::new(|| {
        moves_pin
            || existing.is_some_and(|service| {
                runs_on_update(service) && of_stack.is_none() || changes_template(service, spec)
            })
    });

    let choose = |id: PayloadId| {
        let current = state.current_payload_version(id);
        let of_file = of_stack.and_then(|versions| versions.get(id.as_str())).copied();
        // A new service, or one that has not used this secret or config so far.
        let (Some(service), Some(&stored)) = (existing, stored.get(&id)) else {
            return of_file.unwrap_or(current);
        };
        if pin.is_some() && !moves_pin {
            return stored;
        }
        if let Some(of_file) = of_file {
            return of_file;
        }

        // A running deployment has given the service a version that is not current yet.
        let is_staged = stored > current && running_deployment(state, service).is_some();
        let advances = stored != current
            && !is_staged
            && (has_newer_version(state, service, id) || *takes_current);
        if advances { current } else { stored }
    };

    let chosen = spec.task_template.payload_ids().map(|id| (id, choose(id)));
    chosen.filter(|(_, number)| *number != 1).map(|(id, number)| (id.to_string(), number)).collect()
}

/// Returns the versions that the leader will give to a service which lags behind.
#[must_use]
pub fn due_payload_versions(state: &State, service: &Service) -> Option<PayloadVersions> {
    let spec = &service.current.spec;
    let lags = !spec.labels.contains_key(PIN_LABEL)
        && spec.task_template.payload_ids().any(|id| has_newer_version(state, service, id));
    if lags { Some(choose_payload_versions(state, Some(service), spec, None)) } else { None }
}

/// Whether the service should follow the current version. That would run a job again, or replace
/// the spec that a canary tests.
pub(super) fn has_newer_version(state: &State, service: &Service, id: PayloadId) -> bool {
    !runs_on_update(service)
        && service.canary.is_none()
        && state.current_payload_version(id)
            > PayloadVersionId::selected(id, &service.newest_payload_versions).number
}

/// Whether a new version waits for the deployment of the service's stack. A canary may wait for
/// days, so it holds back no other service.
pub(super) fn awaits_deployment(state: &State, service: &Service) -> bool {
    let Some(deployment) = running_deployment(state, service) else { return false };

    let is_updated = deployment
        .steps
        .iter()
        .any(|step| step.phase == ServicePhase::Updating && step.name == service.current.spec.name);
    if is_updated {
        return true;
    }

    let has_step = |phase| deployment.steps.iter().any(|step| step.phase == phase);
    !has_step(ServicePhase::Canary)
        && (has_step(ServicePhase::Updating) || has_step(ServicePhase::Waiting))
}

fn running_deployment<'a>(state: &'a State, service: &Service) -> Option<&'a StackDeployment> {
    let stack = state.stacks().named(stack_of(&service.current.spec.labels)?)?;
    if stack.deployment.outcome.is_final() { None } else { Some(&stack.deployment) }
}

/// A forced restart is no change.
fn changes_template(service: &Service, spec: &ServiceSpec) -> bool {
    let template =
        |spec: &ServiceSpec| TaskSpec { force_update: 0, ..normalized(&spec.task_template) };
    template(&service.current.spec) != template(spec)
}

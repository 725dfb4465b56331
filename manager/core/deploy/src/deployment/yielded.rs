//! Gives a port or a route back to the service that has yielded it to a failed one, if both stay.
//!
//! For example, a file moves port 8080 in host mode from `web` to `api`, so `web` cannot keep it
//! (`givers.rs`). If `api` crashes and rolls back, no service publishes the port. The deployment has
//! kept the spec of `web` among its displaced services, and writes it again.

use super::{
    displaced::has_other_author,
    takeover::{needs_host_port, shares_entry_point, shares_route},
    waiting::has_failed,
};
use crate::history::{
    capture_service, count_of, former_count, revision_of, stack_services, with_count,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_data::volumes::has_lasting_data;
use swarm_planner::allocator::awaited_ports::without_claimed_ports;
use swarm_state::{
    DeploymentStep, DisplacedService, ReturnPhase, RevisionService, Service, Stack,
    StackDeployment, State,
};
use swarm_types::{
    ServiceSpec, bound_ports::PUBLISH_LABEL, deploy::ServicePhase, is_request_label,
};

/// Keeps the spec of each running service whose port or route the deployment gives to another one.
/// `state` precedes the batch that may take it.
pub(super) fn record_yielding(state: &State, deployment: &mut StackDeployment) {
    let target = revision_of(state, deployment.target);

    for kept in &target.services {
        let name = &kept.spec.name;
        let Some(live) = state.service_named(name) else { continue };
        let is_recorded = deployment.displaced.iter().any(|entry| entry.service.spec.name == *name);
        let serves = state.tasks_of_service(live.id).any(|task| task.is_running());
        if is_recorded || !serves || live.job.is_some() {
            continue;
        }

        let old = live.stable().unwrap_or(&live.current);
        if !list_claimants(state, deployment, &old.spec, &kept.spec).is_empty() {
            deployment.displaced.push(DisplacedService {
                service: capture_service(state, old),
                added_successors: BTreeSet::new(),
                phase: ReturnPhase::NotDue,
            });
        }
    }
}

/// Returns the steps that get a port or a route from a service that stays.
pub(super) fn list_all_claimants<'a>(
    state: &State,
    deployment: &'a StackDeployment,
) -> Vec<&'a DeploymentStep> {
    let target = revision_of(state, deployment.target);

    let mut claimants = Vec::new();
    for entry in &deployment.displaced {
        let old = &entry.service.spec;
        if let Some(kept) = target.service(&old.name) {
            claimants.extend(list_claimants(state, deployment, old, &kept.spec));
        }
    }
    claimants
}

/// Returns the steps that get a port or the route which `old` has, and its later spec `kept` lacks.
fn list_claimants<'a>(
    state: &State,
    deployment: &'a StackDeployment,
    old: &ServiceSpec,
    kept: &ServiceSpec,
) -> Vec<&'a DeploymentStep> {
    let target = revision_of(state, deployment.target);

    let mut claimants = Vec::new();
    for step in deployment.steps.iter().filter(|step| step.name != old.name) {
        let Some(new) = target.service(&step.name) else { continue };
        if shares_entry_point(old, &new.spec) && !shares_entry_point(kept, &new.spec) {
            claimants.push(step);
        }
    }
    claimants
}

/// Returns the entry with the spec to write and the successors to remove, or `None` if the service
/// gets nothing back.
pub(super) fn plan_yielded_return(
    state: &State,
    stack: &Stack,
    entry: &DisplacedService,
) -> Option<DisplacedService> {
    let deployment = &stack.deployment;
    let old = &*entry.service.spec;
    let live = state.service_named(&old.name)?;
    if has_other_author(state, deployment, live) {
        return None;
    }

    let mut has_unready_claimant = false;
    let mut losers = BTreeSet::new();
    let mut removed = BTreeSet::new();
    for step in list_claimants(state, deployment, old, &live.current.spec) {
        let is_ready = matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged);
        let holder = match state.service_named(&step.name) {
            Some(holder) if shares_entry_point(old, &holder.current.spec) => holder,
            // The claimant has rolled back, or its step has not begun.
            _ => {
                has_unready_claimant |= !is_ready;
                continue;
            }
        };

        let must_give_up =
            has_failed(step.phase) && can_give_up(state, deployment, holder, live, old);
        if needs_host_port(old, &holder.current.spec) {
            // The restored tasks would wait for that port.
            if !must_give_up || !entry.added_successors.contains(&step.name) {
                return None;
            }
            removed.insert(step.name.clone());
        }
        if must_give_up {
            has_unready_claimant = true;
            losers.insert(holder.id);
        }
    }
    if !has_unready_claimant {
        return None;
    }

    // The write takes its ingress ports from the other services, and only the losers shall yield.
    let keepers = stack_services(state, &stack.name)
        .filter(|other| other.id != live.id && !losers.contains(&other.id));
    let taken = Vec::from_iter(keepers.flat_map(|other| other.current.spec.claimed_ports()));
    let count = match count_of(&live.current.spec) {
        Some(0) => former_count(stack, live).or(Some(0)),
        count => count,
    };

    let mut service = choose_spec(state, live, &entry.service);
    service.spec = with_count(&without_claimed_ports(&service.spec, &taken), count);
    Some(DisplacedService { service, added_successors: removed, phase: ReturnPhase::Due })
}

/// Whether a failed service that still has the port or the route can lose it to `returning`.
fn can_give_up(
    state: &State,
    deployment: &StackDeployment,
    holder: &Service,
    returning: &Service,
    former: &ServiceSpec,
) -> bool {
    // The loss of a port is an update, which would replace the replicas that a pause has spared.
    let has_spared_task = state.tasks_of_service(holder.id).any(|task| {
        task.spec != holder.current.template && task.is_running() && !task.awaits_port()
    });

    // The older service wins a route.
    let is_older = (holder.created_at, holder.id) < (returning.created_at, returning.id);
    let wins_route = is_older && shares_route(former, &holder.current.spec);

    !has_spared_task && !wins_route && !has_other_author(state, deployment, holder)
}

/// The new version may not listen on the port, so the former one returns. A service with data keeps
/// its version, because that may have converted the files.
fn choose_spec(state: &State, live: &Service, former: &RevisionService) -> RevisionService {
    if !has_lasting_data(state, live) {
        return former.clone();
    }

    let mut service = capture_service(state, live.stable().unwrap_or(&live.current));
    let spec = Arc::make_mut(&mut service.spec);
    spec.endpoint_spec.clone_from(&former.spec.endpoint_spec);
    for (name, value) in &former.spec.labels {
        if name == PUBLISH_LABEL || is_request_label(name) {
            spec.labels.insert(name.clone(), value.clone());
        }
    }
    service
}

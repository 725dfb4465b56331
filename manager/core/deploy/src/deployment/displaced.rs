//! Gives a port in host mode back to the pruned service that has made way for a failed successor.
//!
//! For example, a file renames `proxy` to `edge`, and both need port 80 of their node. The
//! deployment must remove `proxy` first, and keeps its spec. If `edge` crashes, it removes `edge`,
//! creates `proxy` again, and fails once `proxy` serves. The other services keep their new specs.
//!
//! `yielded.rs` decides the same for a service that stays, and that only gives a port or a route up.

use super::{
    LeaderTime,
    baseline::find_other_author,
    takeover::{needs_host_port, takes_data},
    yielded::plan_yielded_return,
};
use crate::history::{capture_service, revision_of, stack_services};
use std::{collections::BTreeSet, sync::Arc};
use swarm_health::Observation;
use swarm_state::{
    DisplacedService, ReturnPhase, Service, Stack, StackDeployment, StackRevision, State,
};
use swarm_types::{ServiceSpec, deploy::ServicePhase};

/// Updates the list for a batch that removes the `holders` and begins the steps of the
/// `successors`. `state` precedes that batch.
pub(super) fn record_displaced(
    state: &State,
    displaced: &mut Vec<DisplacedService>,
    holders: &[&Arc<Service>],
    successors: &[&ServiceSpec],
) {
    for holder in holders {
        // The successor of an interrupted deployment has proved nothing, and a job would run again.
        let name = &holder.current.spec.name;
        let is_unproven = displaced.iter().any(|entry| entry.added_successors.contains(name));
        if is_unproven || holder.job.is_some() {
            continue;
        }

        displaced.push(DisplacedService {
            service: capture_service(state, holder.stable().unwrap_or(&holder.current)),
            added_successors: BTreeSet::new(),
            phase: ReturnPhase::NotDue,
        });
    }

    // A successor may convert the data to a format that the old service cannot read.
    displaced
        .retain(|entry| !successors.iter().any(|new| takes_data(state, new, &entry.service.spec)));

    for entry in displaced {
        for new in successors {
            if state.service_named(&new.name).is_none() && needs_host_port(new, &entry.service.spec)
            {
                entry.added_successors.insert(new.name.clone());
            }
        }
    }
}

/// Returns the displaced services that a deployment of `revision` takes over from the one that it
/// replaces.
pub(super) fn inherit_displaced(
    state: &State,
    replaced: &StackDeployment,
    revision: &StackRevision,
) -> Vec<DisplacedService> {
    let mut inherited = Vec::new();
    for entry in &replaced.displaced {
        let name = &entry.service.spec.name;
        let stays = revision_of(state, replaced.target).service(name).is_some();
        let exists = state.service_named(name).is_some();
        if exists == stays && revision.service(name).is_some() == stays {
            inherited.push(DisplacedService { phase: ReturnPhase::NotDue, ..entry.clone() });
        }
    }
    inherited
}

/// Keeps the displaced services that a failed deployment must write again, and marks them as due.
pub(super) fn plan_returns(state: &State, stack: &mut Stack) {
    let displaced = std::mem::take(&mut stack.deployment.displaced);

    // `docker stack rm` may be under way, and must leave no service.
    let mut baselines = stack.deployment.steps.iter().filter_map(|step| step.baseline);
    if baselines.any(|baseline| state.service(baseline.id).is_none()) {
        return;
    }

    let target = revision_of(state, stack.deployment.target);
    let mut due = Vec::new();
    for entry in displaced {
        if target.service(&entry.service.spec.name).is_some() {
            due.extend(plan_yielded_return(state, stack, &entry));
        } else if should_return(state, stack, &entry) {
            due.push(DisplacedService { phase: ReturnPhase::Due, ..entry });
        }
    }
    stack.deployment.displaced = due;
}

fn should_return(state: &State, stack: &Stack, entry: &DisplacedService) -> bool {
    let deployment = &stack.deployment;
    let old = &*entry.service.spec;

    if state.service_named(&old.name).is_some() {
        return false;
    }

    let target = revision_of(state, deployment.target);
    let has_unready_successor = deployment.steps.iter().any(|step| {
        let is_ready = matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged);
        !is_ready && target.service(&step.name).is_some_and(|new| needs_host_port(&new.spec, old))
    });

    // An older service has given the port up if its update has rolled back. Otherwise it stays.
    let holders = list_port_holders(state, &stack.name, old);
    let may_remove_holders = holders.iter().all(|holder| {
        entry.added_successors.contains(&holder.current.spec.name)
            && !has_other_author(state, deployment, holder)
    });

    has_unready_successor && may_remove_holders
}

pub(super) fn has_other_author(
    state: &State,
    deployment: &StackDeployment,
    service: &Service,
) -> bool {
    let mut baselines = deployment.steps.iter().filter_map(|step| step.baseline);
    let own = baselines.find(|baseline| baseline.id == service.id);
    own.is_some_and(|baseline| find_other_author(state, service, baseline).is_some())
}

/// Returns the services of the stack that keep `returning` from a port in host mode.
pub(super) fn list_port_holders<'a>(
    state: &'a State,
    stack: &'a str,
    returning: &ServiceSpec,
) -> Vec<&'a Arc<Service>> {
    stack_services(state, stack)
        .filter(|live| needs_host_port(returning, &live.current.spec))
        .collect()
}

/// Whether the deployment has failed, and only brings its displaced services back.
pub(super) fn gives_back(deployment: &StackDeployment) -> bool {
    deployment.displaced.iter().any(|entry| entry.phase != ReturnPhase::NotDue)
}

/// Says how the services that were written again have fared. Returns `None` while one may still
/// become ready.
pub(super) fn judge_returns(
    state: &State,
    deployment: &StackDeployment,
    time: LeaderTime,
) -> Option<Vec<String>> {
    let since = deployment.progressed_at.max(time.leader_since);
    let has_timed_out = time.now.since(since).as_secs() >= deployment.timeout_seconds;

    let mut results = Vec::new();
    for entry in &deployment.displaced {
        let name = &entry.service.spec.name;
        // A client has removed the service.
        let Some(service) = state.service_named(name) else { continue };

        let observed = Observation::of(state, service, deployment.progressed_at);
        if observed.is_ready() {
            let has_port = entry.service.spec.claimed_ports().next().is_some();
            let entry_point = if has_port { "port" } else { "route" };
            results.push(format!("service {name} serves its {entry_point} again"));
        } else if has_timed_out || observed.find_failure(since, time.now).is_some() {
            results.push(format!("service {name} is restored, but does not work yet"));
        } else {
            return None;
        }
    }
    Some(results)
}

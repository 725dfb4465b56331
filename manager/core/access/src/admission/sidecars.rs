//! Keeps a deployer from the privileges of a service whose namespaces it shares.
//!
//! Example: an admin's `shop_vpn` has the capability `NET_ADMIN`, which the stack is not granted.
//! A deployer may give it no sidecar.
//!
//! Invariant: the services of a group, which is a primary with its sidecars, share a stack. A
//! deployer changes one of them only while all others stay within the grants of that stack.

use super::{Admission, refusal::AdmissionRefusal, service::check_placement};
use crate::{Denial, View};
use std::collections::BTreeSet;
use swarm_specs::predicates::is_on_node;
use swarm_state::{Service, State};
use swarm_types::{ServiceSpec, access::stack_of, sidecar::primary_name};

/// Checks a new or changed spec. The write must conflict with any other that adds a sidecar to the
/// stack.
pub fn check_sidecar_group(
    view: &View,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), Denial> {
    let View { state, principal } = view;
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };

    let primary = primary_name(&spec.labels);
    // A stored sidecar is among them, because its old and its new task may run beside one primary.
    let members =
        state.sidecars_naming(primary.as_ref().unwrap_or(&spec.name)).chain(state.primary_of(spec));
    let others = Vec::from_iter(
        members
            .map(|member| &**member)
            .filter(|member| stack_of(&member.current.spec.labels) == Some(stack)),
    );
    if primary.is_none() && others.is_empty() {
        return Ok(());
    }

    let admission = Admission::of_stack(view, stack);
    if principal.is_cluster_admin() {
        check_admin_member(&admission, stack, spec, stored)
    } else {
        check_deployer_member(&admission, stack, spec, &others)
    }
}

/// A deployer may have prepared a sidecar for a service that an admin deploys later.
fn check_admin_member(
    admission: &Admission<'_>,
    stack: &str,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), Denial> {
    let is_restricted = admission.view.state.access().restriction(&spec.labels).is_some();
    if !is_restricted || !admission.is_privileged(spec) {
        return Ok(());
    }

    match stored {
        // The service has exceeded the grants of this stack before, as after a revocation.
        Some(old) if stack_of(&old.labels) == Some(stack) && admission.is_privileged(old) => Ok(()),
        // The service is new, enters the stack, or gets its first privilege.
        _ => Err(AdmissionRefusal::PrivilegedMember { service: &spec.name, stack }.into()),
    }
}

/// `others` are the stored services that share namespaces with `spec`.
fn check_deployer_member(
    admission: &Admission<'_>,
    stack: &str,
    spec: &ServiceSpec,
    others: &[&Service],
) -> Result<(), Denial> {
    let View { state, principal } = admission.view;
    if let Some(other) = others.iter().find(|other| may_run_privileged(admission, state, other)) {
        let refusal = AdmissionRefusal::PrivilegedNeighbour {
            principal,
            service: &spec.name,
            other: &other.current.spec.name,
            stack,
        };
        return Err(refusal.into());
    }

    // The constraints of a sidecar also bind its primary, which must keep a node.
    let Some(name) = primary_name(&spec.labels) else { return Ok(()) };
    let primary = others.iter().map(|other| &other.current.spec).find(|other| other.name == name);
    let placement = primary.and_then(|primary| primary.task_template.placement.as_ref());
    let Some(placement) = placement else { return Ok(()) };

    admission
        .enforce(format!("service {}", spec.name), |checker| check_placement(checker, placement))
}

/// Includes the old tasks of an unfinished update, and the spec to which that update may roll back.
fn may_run_privileged(admission: &Admission<'_>, state: &State, service: &Service) -> bool {
    let specs =
        service.active_specs().chain(service.rollout.as_ref().and(service.previous.as_ref()));
    let running =
        state.tasks_of_service(service.id).filter(|task| is_on_node(task)).map(|task| task.spec);
    let templates: BTreeSet<_> = specs.map(|stored| stored.template).chain(running).collect();

    templates.into_iter().filter_map(|id| state.spec(id)).any(|shared| {
        let labels = shared.service_labels.clone();
        admission.is_privileged(&ServiceSpec {
            labels,
            task_template: shared.template.clone(),
            ..ServiceSpec::default()
        })
    })
}

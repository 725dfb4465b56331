//! Keeps a deployer from the privileges of a service whose namespaces it shares.
//!
//! Invariant: the services of a group, which is a primary with its sidecars, share a stack. A
//! deployer changes one of them only while all others stay within the grants of that stack.

use super::{Admission, service::check_placement};
use crate::{Denial, View};
use std::collections::BTreeSet;
use swarm_planner::is_on_node;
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
        members.filter(|member| stack_of(&member.current.spec.labels) == Some(stack)),
    );
    if primary.is_none() && others.is_empty() {
        return Ok(());
    }

    let admission = Admission::of_stack(view, stack);
    let hint = || format!("`swarm stack check -c FILE {stack}` lists the missing grants");
    if !principal.is_cluster_admin() {
        return match others.iter().find(|other| may_run_privileged(&admission, state, other)) {
            Some(other) => Err(Denial(format!(
                "{principal} may not deploy service {}: it shares its namespaces with {}, which \
                 exceeds the grants of the stack; {}",
                spec.name,
                other.current.spec.name,
                hint()
            ))),
            // The constraints of a sidecar also bind its primary, which must keep a node.
            None => admission.enforce(format!("service {}", spec.name), |checker| {
                let primary =
                    others.iter().find(|other| Some(&other.current.spec.name) == primary.as_ref());
                if let Some(placement) = primary
                    .and_then(|primary| primary.current.spec.task_template.placement.as_ref())
                {
                    check_placement(checker, placement);
                }
            }),
        };
    }

    // A deployer may have prepared a sidecar for a service that an admin deploys later.
    let gains_privileges = state.access().restriction(&spec.labels).is_some()
        && admission.is_privileged(spec)
        && stored.is_none_or(|stored| {
            stack_of(&stored.labels) != Some(stack) || !admission.is_privileged(stored)
        });
    if gains_privileges {
        return Err(Denial(format!(
            "service {} exceeds the grants of the restricted stack {stack}, so it cannot be a \
             sidecar or have one; {}",
            spec.name,
            hint()
        )));
    }

    Ok(())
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

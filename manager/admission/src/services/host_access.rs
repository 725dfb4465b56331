//! Ties the labels for devices and privileges to the cluster's host access.
//!
//! Invariant: the setting changes only while no service can start a task with such a label. Turning
//! it on therefore makes no stored label effective, and turning it off takes no device or security
//! option from a service.

use crate::{ApiError, status::ApiResult};
use std::collections::BTreeSet;
use swarm_planner::pending_rollbacks::pending_rollback;
use swarm_specs::predicates::is_stop_final;
use swarm_state::{Guard, Key, Service, State, Table};
use swarm_types::{
    FailureAction, GenericResource, Labels, ServiceSpec, SwarmSpec, UpdateState,
    host_access::{HostOption, HostSettings},
};

/// An error names this many services.
const NAMES_MAX: usize = 20;

/// A service keeps what it has while host access is off, so that it can be scaled.
pub(super) fn check_service(
    state: &State,
    spec: &ServiceSpec,
    existing: Option<&Service>,
) -> ApiResult<Option<Guard>> {
    let stored = existing.map(|service| list_requests(&service.current.spec)).unwrap_or_default();

    match list_requests(spec).difference(&stored).next() {
        None => Ok(None),
        Some(request) if !state.has_host_access() => Err(ApiError::bad_request(format!(
            "{request} needs host access, which is off; an admin turns it on with \
             `swarm update --host-access=on`"
        ))),
        // The guard conflicts with a concurrent write that turns host access off.
        Some(_) => Ok(state.cluster().map(|cluster| Guard::At(Key::Cluster, cluster.api.version))),
    }
}

fn list_requests(spec: &ServiceSpec) -> BTreeSet<String> {
    let reservations =
        spec.task_template.resources.iter().flat_map(|resources| &resources.reservations);
    let named =
        reservations.flat_map(|reserved| &reserved.generic_resources).filter_map(|resource| {
            match resource {
                GenericResource::Named { kind, value } => {
                    Some(format!("the named generic resource {kind}={value}"))
                }
                GenericResource::Discrete { .. } => None,
            }
        });

    HostOption::in_labels(&spec.labels)
        .map(|(option, value)| format!("{}={value}", option.label()))
        .chain(named)
        .collect()
}

pub fn check_settings(state: &State, spec: &SwarmSpec) -> ApiResult<Option<Guard>> {
    let is_on = spec.host_access == Some(true);
    if is_on == state.has_host_access() {
        return Ok(None);
    }

    let stored = state.services().flat_map(|service| {
        active_labels(state, service).map(|labels| (&service.current.spec.name, labels))
    });

    // A running deployment may still write its target or its fallback.
    let running = state
        .stacks()
        .iter()
        .map(|stack| &stack.deployment)
        .filter(|deployment| !deployment.outcome.is_final());
    let revisions =
        running.flat_map(|deployment| deployment.fallback.into_iter().chain([deployment.target]));
    let deployed = revisions
        .filter_map(|id| state.stacks().revision(id))
        .flat_map(|revision| &revision.services);

    let all = stored.chain(deployed.map(|service| (&service.spec.name, &service.spec.labels)));
    let users = all.filter_map(|(name, labels)| {
        Some(format!("{name} ({})", HostOption::in_labels(labels).next()?.0.label()))
    });
    let mut services = Vec::from_iter(BTreeSet::from_iter(users));
    if services.is_empty() {
        return Ok(Some(Guard::Unchanged(Table::Services, state.changed(Table::Services))));
    }

    let more = services.split_off(services.len().min(NAMES_MAX)).len();
    if more > 0 {
        services.push(format!("and {more} more"));
    }
    Err(ApiError::HostAccessInUse {
        setting: if is_on { "on" } else { "off" },
        services: services.join(", "),
    })
}

/// Returns the labels with which tasks of the service run, or may start without a further
/// admission.
fn active_labels<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Labels> {
    let may_still_fail =
        service.update.as_ref().is_none_or(|update| update.state == UpdateState::Updating);
    let update_config = service.current.spec.update_config.as_ref();
    let rolls_back_on_failure =
        update_config.is_some_and(|config| config.failure_action == Some(FailureAction::Rollback));
    let may_return =
        may_still_fail && rolls_back_on_failure || pending_rollback(state, service).is_some();
    let fallback = if may_return { service.previous.as_ref() } else { None };
    let specs = service.active_specs().chain(fallback);

    let live = state
        .tasks_of_service(service.id)
        .filter(|task| !is_stop_final(task) && !task.status.state.is_terminal());
    let templates =
        BTreeSet::from_iter(live.map(|task| task.spec)).into_iter().filter_map(|id| state.spec(id));

    specs
        .map(|stored| &stored.spec.labels)
        .chain(templates.map(|template| &template.service_labels))
}

/// Names the access that a write gives to the tasks of a service. `old` is the spec before the
/// write.
pub(crate) fn describe_new_access(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Option<String> {
    let is_new = |(option, value): &(HostOption, &str)| {
        old.and_then(|old| old.labels.get(option.label())).is_none_or(|old| old != value)
    };
    let added: Vec<_> = HostOption::in_labels(&new.labels).filter(is_new).collect();
    if added.is_empty() {
        return None;
    }

    let settings = HostSettings::of(&new.labels);
    let risk = if added.iter().any(|(option, _)| settings.equals_root(*option)) {
        ", which can equal root on their nodes"
    } else {
        ""
    };
    let options: Vec<_> = added.iter().map(|(option, value)| format!("{option}={value}")).collect();
    Some(format!("the tasks get host access{risk}: {}", options.join("; ")))
}

/// Names the access that the failure of a stack's deployment would give back to its services.
pub fn describe_fallback_access(state: &State, stack: &str) -> Vec<String> {
    if !state.has_host_access() {
        return Vec::new();
    }

    let stacks = state.stacks();
    let Some(deployment) = stacks.named(stack).map(|stack| &stack.deployment) else {
        return Vec::new();
    };

    let services = deployment
        .fallback
        .and_then(|id| stacks.revision(id))
        .into_iter()
        .flat_map(|revision| &revision.services);
    let describe = |spec: &ServiceSpec| {
        let current = state.service_named(&spec.name).map(|service| &*service.current.spec);
        let access = describe_new_access(current, spec)?;
        Some(format!("service {}: if the deployment fails, {access}", spec.name))
    };
    services.filter_map(|service| describe(&service.spec)).collect()
}

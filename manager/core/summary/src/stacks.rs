//! Summarizes stacks.

use crate::{Inputs, NaturalOrder, Page, Parameters, SummaryError, Usage};
use serde::Serialize;
use std::collections::BTreeMap;
use swarm_access::{View, resolve::ResolveError, stack_usage};
use swarm_data::backups::share_of;
use swarm_deploy::{stack_deployment, stack_history};
use swarm_health::Health;
use swarm_planner::revisions::service_revisions;
use swarm_state::{Service, State};
use swarm_types::{
    access::{StackStatus, stack_of},
    deploy::{Deployment, Outcome, Revision, ServicePhase},
};

#[derive(Serialize, Default, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StackRow {
    name: String,
    health: Health,
    services: u64,
    running: u64,
    desired: u64,
    usage: Option<Usage>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StackDetail {
    #[serde(flatten)]
    row: StackRow,
    status: StackStatus,
    deployment: Option<Deployment>,
}

pub fn list(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<Page<StackRow>, SummaryError> {
    let key = parameters.sort_key(&["name", "health", "services", "tasks", "cpu", "memory"])?;
    let stacks =
        group_services(inputs.view).into_iter().filter(|(name, _)| parameters.matches(name, ""));
    let rows = stacks.map(|(name, services)| (name, StackRow::new(inputs, name, &services)));

    let page = parameters.sorted_page(rows, |&(name, ref row)| {
        let rank = match key {
            "health" => row.health as u64,
            "services" => row.services,
            "tasks" => row.desired,
            _ => Usage::rank(row.usage, key),
        };
        (rank, NaturalOrder(name))
    });
    Ok(page.map(|(_, row)| row))
}

pub fn detail(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<StackDetail, SummaryError> {
    let name = parameters.require("stack")?;
    let status = find_stack(inputs.view, name)?;

    let mut deployment = stack_deployment(inputs.view, name, None, inputs.now);
    if let Some(Deployment { outcome, services, .. }) = &mut deployment {
        services.retain(|service| {
            *outcome != Outcome::Succeeded && service.phase != ServicePhase::Unchanged
        });
    }

    let services = group_services(inputs.view).remove(name).unwrap_or_default();
    Ok(StackDetail { row: StackRow::new(inputs, name, &services), status, deployment })
}

/// Lists the revisions of a service or a stack, newest first.
pub fn history(view: &View, parameters: &Parameters) -> Result<Page<Revision>, SummaryError> {
    let revisions: Vec<Revision> = match parameters.service(view)? {
        Some(service) => service_revisions(&view.state, service)
            .into_iter()
            .map(|revision| revision.api)
            .collect(),
        None => stack_history(view, parameters.require("stack")?),
    };

    Ok(parameters.page(revisions))
}

/// A stack exists while it has an object or a policy.
pub fn find_stack(view: &View, name: &str) -> Result<StackStatus, ResolveError> {
    let not_found = || ResolveError::NotFound { kind: "stack", input: name.to_owned() };
    if !view.principal.rights.covers(Some(name)) {
        return Err(not_found());
    }

    let stack = describe_stack(&view.state, name);
    let exists =
        stack.services > 0 || stack.policy.is_some() || stack.usage.values().any(|used| *used > 0);
    if exists { Ok(stack) } else { Err(not_found()) }
}

#[must_use]
pub fn describe_stack(state: &State, name: &str) -> StackStatus {
    let policy = state.access().policy(name).map(|policy| &**policy);
    let services =
        state.stack_objects(name).filter(|object| object.as_service().is_some()).count() as u64;
    let has_backup_share = state.backups().settings().is_some()
        || policy.is_some_and(|policy| policy.backup_bytes.is_some());

    StackStatus {
        name: name.to_owned(),
        services,
        usage: stack_usage(state, name, policy),
        backups: if has_backup_share { Some(share_of(state, name)) } else { None },
        policy: policy.cloned(),
        compose: is_compose_stack(state, name),
        file_note: state
            .stacks()
            .named(name)
            .map(|stack| stack.file_note.clone())
            .unwrap_or_default(),
    }
}

/// Whether the last deployment or rollback had `--compose`. Services that its file lacks, and the
/// writes of other clients, do not count.
#[must_use]
pub fn is_compose_stack(state: &State, name: &str) -> bool {
    let Some(deployment) = state.stacks().named(name).map(|stack| &stack.deployment) else {
        return false;
    };
    let Some(revision) = state.stacks().revision(deployment.target) else { return false };

    // The record of a stack outlives `docker stack rm` for a while.
    let exists = state.stack_objects(name).any(|object| object.as_service().is_some());
    if !exists {
        return false;
    }

    let has_label = |name: &str| {
        revision.service(name).is_some_and(|service| {
            service.spec.labels.contains_key(swarm_types::deploy::COMPOSE_LABEL)
        })
    };
    match &deployment.steps[..] {
        // A rollback has no step for a job.
        [] => revision.services.iter().any(|service| has_label(&service.spec.name)),
        steps => steps.iter().any(|step| has_label(&step.name)),
    }
}

/// Returns the services of each visible stack that has a service or a policy.
#[must_use]
pub fn group_services(view: &View) -> BTreeMap<&str, Vec<&Service>> {
    let policies = view
        .state
        .access()
        .policies()
        .filter(|policy| view.principal.rights.covers(Some(&policy.name)));
    let mut stacks: BTreeMap<_, Vec<&Service>> =
        policies.map(|policy| (policy.name.as_str(), Vec::new())).collect();

    for service in view.services() {
        if let Some(stack) = stack_of(&service.current.spec.labels) {
            stacks.entry(stack).or_default().push(service);
        }
    }
    stacks
}

impl StackRow {
    fn new(inputs: &Inputs<'_>, name: &str, services: &[&Service]) -> Self {
        let usage = services
            .iter()
            .filter_map(|service| inputs.usage.services.get(&service.id).copied())
            .reduce(|a, b| a + b);
        let mut row = Self {
            name: name.to_owned(),
            services: services.len() as u64,
            usage,
            ..Self::default()
        };

        let mut steady = 0;
        for service in services {
            let tally = &inputs.tally.services[&service.id];
            row.health = row.health.min(tally.health);
            row.running += tally.running;
            row.desired = row.desired.saturating_add(tally.expected(service));
            steady += tally.steady;
        }

        // A stack with a working task is not down, even if one of its services is.
        if steady > 0 {
            row.health = row.health.max(Health::Degraded);
        }
        row
    }
}

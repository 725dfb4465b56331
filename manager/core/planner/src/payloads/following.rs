//! Updates the services that lag behind the current version of a secret or config.
//!
//! `docker stack deploy` sends the data first, and then every service, changed or not. Each of
//! those updates takes the new version along. An earlier update by the leader would roll the
//! service twice, and fail the client with "update out of sequence". So a *held* version reaches
//! the services of its own stack only after that stack has been quiet.

use super::{
    choice::{awaits_deployment, choose_payload_versions, has_newer_version},
    versions::{current_version, delete_unused_versions},
};
use crate::{
    commands::update_service_with, plan::CHANGES_PER_PASS_MAX, revisions::record_revision,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_specs::{predicates::is_live, spec_diff::is_up_to_date};
use swarm_state::{Batch, Change, Guard, Key, Object, Service, State};
use swarm_types::{
    Actor, IdSource, PIN_LABEL, PayloadId, ServiceSpec, Timestamp, UpdateState, access::stack_of,
};

/// Exceeds the time that a client needs for one service, including a registry that times out.
const QUIET_PERIOD: Duration = Duration::from_secs(120);
/// Ends the hold in a stack that is never quiet.
const HOLD_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub struct PayloadPlan {
    /// The batches do not depend on each other.
    pub batches: Vec<Batch>,
    /// The end of the next hold.
    pub next_pass_at: Option<Timestamp>,
}

/// Plans one update for each service that is due, and the deletion of unused versions.
pub fn plan_payloads(state: &State, now: Timestamp, ids: &mut dyn IdSource) -> PayloadPlan {
    let mut plan = PayloadPlan::default();
    if state.payload_versions().next().is_none() {
        return plan;
    }

    let mut last_writes = BTreeMap::new();
    for service in
        state.services().filter(|service| !service.current.spec.labels.contains_key(PIN_LABEL))
    {
        let spec = &service.current.spec;
        let newer =
            spec.task_template.payload_ids().filter(|id| has_newer_version(state, service, *id));
        let due = newer.map(|id| match hold_of(state, spec, id) {
            // A start far in the future comes from a wrong clock.
            Some((stack, since)) if since.since(now) < QUIET_PERIOD => {
                let last_write =
                    *last_writes.entry(stack).or_insert_with(|| last_write(state, stack, now));
                last_write.max(since).after(QUIET_PERIOD).min(since.after(HOLD_MAX))
            }
            _ => now,
        });
        let Some(due) = due.min() else { continue };

        // A running update keeps its verdict and its rollback.
        if service.is_updating() || awaits_deployment(state, service) {
            continue;
        }

        if due <= now {
            plan.batches.push(follow_versions(state, service, now, ids));
        } else {
            plan.next_pass_at = Some(plan.next_pass_at.map_or(due, |other| other.min(due)));
        }
    }

    let changes: Vec<_> = delete_unused_versions(state).take(CHANGES_PER_PASS_MAX).collect();
    if !changes.is_empty() {
        plan.batches.push(Batch { by: Actor::Planner, guards: Vec::new(), changes });
    }
    plan
}

/// Returns the stack and the start of the hold, if the current version is held for the service.
fn hold_of<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    id: PayloadId,
) -> Option<(&'a str, Timestamp)> {
    let stack = stack_of(&state.payload(id)?.labels)?;
    if stack_of(&spec.labels) != Some(stack) {
        return None;
    }

    let (_, details) = current_version(state, id);
    Some((stack, details.held_since?))
}

/// Ignores a time far in the future. A leader with a fast clock has written it, and the stack would
/// never be quiet again.
fn last_write(state: &State, stack: &str, now: Timestamp) -> Timestamp {
    let times = state.stack_objects(stack).filter_map(|object| match object {
        // Each run changes `updated_at`.
        Object::Service(service) if service.schedule.is_some() => Some(service.revision.created_at),
        Object::Service(service) => Some(service.updated_at),
        Object::Secret(secret) => Some(secret.updated_at),
        Object::Config(config) => Some(config.updated_at),
        _ => None,
    });
    times.filter(|at| at.since(now) < QUIET_PERIOD).max().unwrap_or_default()
}

fn follow_versions(
    state: &State,
    service: &Service,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Batch {
    let spec = &service.current.spec;
    let versions = choose_payload_versions(state, Some(service), spec, None);

    let keys = spec.task_template.payloads(&versions).map(Key::PayloadVersion);
    let mut guards: Vec<_> =
        keys.filter_map(|key| Some(Guard::At(key, state.version(key)?))).collect();
    let stack = stack_of(&spec.labels).and_then(|name| state.stacks().named(name));
    guards.extend(stack.map(|stack| Guard::At(Key::Stack(stack.id), stack.version)));

    // The spec of an update that has failed or not begun must not become the target of a rollback.
    let keeps_previous = match &service.update {
        Some(update) => update.state == UpdateState::Paused,
        None => state
            .tasks_of_service(service.id)
            .any(|task| is_live(task) && !is_up_to_date(state, task)),
    };

    let mut changes = update_service_with(service, ServiceSpec::clone(spec), versions, now, ids);
    for change in &mut changes {
        if let Change::Put { object: Object::Service(updated), .. } = change {
            let updated = Arc::make_mut(updated);
            if keeps_previous && service.previous.is_some() && updated.canary.is_none() {
                updated.previous.clone_from(&service.previous);
            }
            record_revision(state, updated, "", now);
        }
    }

    Batch { by: Actor::Planner, guards, changes }
}

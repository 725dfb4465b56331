//! Starts, promotes and rolls back a canary by changing its service.

use super::{CanaryError, canary_count, canary_tasks, check_canary_spec, count_running_slots};
use crate::allocator::endpoints::endpoint_after;
use std::{sync::Arc, time::Duration};
use swarm_specs::{
    defaults::UPDATE_MONITOR, service_status::replicas, spec_diff::SpecDiff, template::new_template,
};
use swarm_state::{Canary, Change, Object, Service, State, StoredSpec, Task};
use swarm_types::{TaskId, Timestamp, UpdateState, UpdateStatus, Version, canary::CanaryPolicy};

/// Completes `updated`, which is `old` with a new spec. A restart, a new placement and a service
/// without replicas start no canary.
pub(crate) fn continue_or_start_canary(old: &Service, updated: &mut Service, now: Timestamp) {
    let spec = &updated.current.spec;
    let has_label = CanaryPolicy::of(spec).count > 0 && check_canary_spec(spec).is_ok();
    let may_start = has_label && replicas(old) > 0 && replicas(updated) > 0;
    if old.canary.is_none() && !may_start {
        return;
    }

    let template = |stored: &StoredSpec| {
        new_template(old.id, &stored.spec, &stored.payload_versions, &mut || [0; 16])
    };
    let mut stable = old.stable().unwrap_or(&old.current).clone();
    let desired = template(&updated.current);
    let mut restarted = template(&stable);
    restarted.template.force_update = desired.template.force_update;

    let needs_canary = has_label && SpecDiff::of(&restarted, &desired) == SpecDiff::Different;
    updated.canary = match old.canary {
        _ if !needs_canary => None,
        // The tasks of the running canary stay, for example when the service is scaled.
        Some(canary) if SpecDiff::of(&template(&old.current), &desired) != SpecDiff::Different => {
            Some(canary)
        }
        // Another spec replaces the one that the canary tested.
        Some(canary) => {
            Some(Canary { started: now.max(canary.started.after(Duration::from_nanos(1))) })
        }
        None => Some(Canary { started: now }),
    };

    if old.canary.is_some() || updated.canary.is_some() {
        Arc::make_mut(&mut stable.spec).mode = spec.mode.clone();
        updated.previous = Some(stable);
    }
    updated.update = updated.canary.map(|canary| {
        new_status(UpdateState::Updating, "canary waits for its promotion", canary.started)
    });
}

/// Starts the rolling update of the replicas. Propose as `Actor::Operator`.
pub fn promote_canary(
    state: &State,
    service: &Service,
    now: Timestamp,
) -> Result<Change, CanaryError> {
    if service.canary.is_none() {
        return Err(CanaryError::Absent(service.current.spec.name.clone()));
    }

    // A task in a crash loop runs for a moment after each restart.
    let is_steady = |task: &&Task| {
        task.failures.is_empty() && !task.has_crashed()
            || task.up_since().is_some_and(|since| now.since(since) >= UPDATE_MONITOR)
    };
    let running = count_running_slots(canary_tasks(state, service).filter(is_steady));
    let desired = canary_count(service);
    if running < desired {
        return Err(CanaryError::NotRunning { running, desired });
    }

    Ok(Change::update(Object::Service(Arc::new(promoted(service, now)))))
}

pub(super) fn promoted(service: &Service, now: Timestamp) -> Service {
    Service {
        canary: None,
        update: Some(new_status(UpdateState::Updating, "canary promoted", now)),
        updated_at: now,
        ..service.clone()
    }
}

/// Restores the stable spec. Like the rollback of a failed update, it leaves no previous spec.
pub(crate) fn roll_back_canary(
    service: &mut Service,
    reason: &str,
    failed_task: Option<TaskId>,
    now: Timestamp,
) {
    if service.canary.take().is_none() {
        return;
    }
    let Some(stable) = service.previous.take() else { return };

    service.endpoint = endpoint_after(&service.endpoint, &stable.spec);
    service.current = stable;
    service.spec_version = Version::default();
    service.updated_at = now;

    let message = format!("canary rolled back {reason}");
    let status = new_status(UpdateState::RollbackStarted, &message, now);
    service.update = Some(UpdateStatus { failed_task, is_canary_rollback: true, ..status });
}

fn new_status(state: UpdateState, message: &str, started_at: Timestamp) -> UpdateStatus {
    UpdateStatus {
        state,
        started_at: Some(started_at),
        message: message.to_owned(),
        ..UpdateStatus::default()
    }
}

//! Stores the count of an autoscaled service, and keeps it when the spec is replaced.

use crate::service_status::replicas;
use std::sync::Arc;
use swarm_state::{Service, StoredSpec};
use swarm_types::{
    ServiceSpec,
    autoscale::{AutoscalePolicy, ScalingDecision},
};

/// Each write of the service carries its decisions. The oldest one beyond this number is dropped.
const DECISIONS_MAX: usize = 5;

/// Returns the service with the decided count. Its spec version stays, so that no client's update
/// and no saved plan becomes outdated.
#[must_use]
pub fn scaled_service(service: &Service, decision: ScalingDecision) -> Service {
    let mut scaled = service.clone();
    let stable = scaled.previous.as_mut().filter(|_| service.canary.is_some());
    for stored in stable.into_iter().chain([&mut scaled.current]) {
        set_count(Arc::make_mut(&mut stored.spec), decision.to);
    }
    scaled
        .scaling_decisions
        .drain(..service.scaling_decisions.len().saturating_sub(DECISIONS_MAX - 1));
    scaled.scaling_decisions.push(decision);
    scaled
}

/// Returns the count with which a client's spec is stored, or `None` if the spec is not autoscaled
/// or stops the service.
#[must_use]
pub fn autoscaled_count(spec: &ServiceSpec, stored: Option<&Service>) -> Option<u64> {
    let policy = AutoscalePolicy::of(spec)?;
    let requested = running_count(spec)?;
    Some(
        stored
            .map(replicas)
            .filter(|count| *count > 0)
            .unwrap_or(requested)
            .clamp(policy.min, policy.max),
    )
}

pub(crate) fn keep_count(mut spec: ServiceSpec, stored: Option<&Service>) -> ServiceSpec {
    if let Some(count) = autoscaled_count(&spec, stored) {
        set_count(&mut spec, count);
    }
    spec
}

/// Returns the count after a rollback to `previous`, or `None` if that spec brings its own.
#[must_use]
pub fn restored_count(previous: &ServiceSpec, service: &Service) -> Option<u64> {
    let current = &service.current.spec;
    autoscaled_count(previous, Some(service)).or_else(|| {
        AutoscalePolicy::of(current).and(running_count(previous)).and(running_count(current))
    })
}

pub(crate) fn restore_count(mut previous: StoredSpec, service: &Service) -> StoredSpec {
    if let Some(count) = restored_count(&previous.spec, service) {
        set_count(Arc::make_mut(&mut previous.spec), count);
    }
    previous
}

fn running_count(spec: &ServiceSpec) -> Option<u64> {
    Some(spec.mode.replicated.as_ref()?.replicas.unwrap_or(1)).filter(|count| *count > 0)
}

fn set_count(spec: &mut ServiceSpec, count: u64) {
    spec.mode.replicated.iter_mut().for_each(|mode| mode.replicas = Some(count));
}

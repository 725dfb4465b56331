//! Stores the count of an autoscaled service, and keeps it when the spec is replaced.

use std::sync::Arc;
use swarm_specs::service_status::replicas;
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
    if service.canary.is_some()
        && let Some(stable) = &mut scaled.previous
    {
        set_count(Arc::make_mut(&mut stable.spec), decision.to);
    }
    set_count(Arc::make_mut(&mut scaled.current.spec), decision.to);

    let surplus = service.scaling_decisions.len().saturating_sub(DECISIONS_MAX - 1);
    scaled.scaling_decisions.drain(..surplus);
    scaled.scaling_decisions.push(decision);
    scaled
}

/// Returns the count with which a client's spec is stored, or `None` if the spec is not autoscaled
/// or stops the service.
#[must_use]
pub fn autoscaled_count(spec: &ServiceSpec, stored: Option<&Service>) -> Option<u64> {
    let policy = AutoscalePolicy::of(spec)?;
    let requested = running_count(spec)?;

    // Only a new or a stopped service takes the count of the client.
    let count = stored.map(replicas).filter(|count| *count > 0).unwrap_or(requested);
    Some(count.clamp(policy.min, policy.max))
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
    if let Some(count) = autoscaled_count(previous, Some(service)) {
        return Some(count);
    }

    // A rollback that ends the autoscaling keeps the count, unless one of the specs is stopped.
    let current = &service.current.spec;
    let ends_autoscaling =
        AutoscalePolicy::of(current).is_some() && running_count(previous).is_some();
    if ends_autoscaling { running_count(current) } else { None }
}

pub(crate) fn restore_count(mut previous: StoredSpec, service: &Service) -> StoredSpec {
    if let Some(count) = restored_count(&previous.spec, service) {
        set_count(Arc::make_mut(&mut previous.spec), count);
    }
    previous
}

pub(crate) fn running_count(spec: &ServiceSpec) -> Option<u64> {
    Some(spec.mode.replicated.as_ref()?.replicas.unwrap_or(1)).filter(|count| *count > 0)
}

pub(crate) fn set_count(spec: &mut ServiceSpec, count: u64) {
    spec.mode.replicated.iter_mut().for_each(|mode| mode.replicas = Some(count));
}

//! Decides which count of replicas a rollback restores.

use super::{count_of, revision_of};
use swarm_state::{Service, ServiceBaseline, Stack, State};
use swarm_types::{
    ServiceSpec,
    autoscale::AutoscalePolicy,
    deploy::Outcome,
    volumes::{VolumeWriters, writers_label},
};

pub(crate) fn baseline_of(service: &Service) -> ServiceBaseline {
    let spec = &service.current.spec;
    // A client only stops or starts an autoscaled service.
    let replicas = count_of(spec)
        .map(|count| if AutoscalePolicy::of(spec).is_some() { count.min(1) } else { count });

    ServiceBaseline { id: service.id, revision_index: service.revision.index, replicas }
}

/// Returns the count that the service had before the stack's unsuccessful deployments, unless a
/// client has scaled it since.
pub(crate) fn former_count(stack: &Stack, live: &Service) -> Option<u64> {
    if stack.deployment.outcome == Outcome::Succeeded {
        return None;
    }

    let is_unscaled = |baseline: ServiceBaseline| {
        baseline.id == live.id && baseline.replicas == baseline_of(live).replicas
    };
    let step = stack.deployment.steps.iter().find(|step| step.baseline.is_some_and(is_unscaled))?;
    step.former_replicas
}

/// Returns the count after the rollback to a revision that has the count `recorded`. The live count
/// stays, unless it comes from a failed deployment, or the deployed file has stopped the service.
pub(super) fn rollback_count(
    state: &State,
    stack: &Stack,
    live: &Service,
    recorded: Option<u64>,
) -> Option<u64> {
    let count = count_of(&live.current.spec);
    let deployed = revision_of(state, stack.deployment.target)
        .service(&live.current.spec.name)
        .and_then(|service| count_of(&service.spec));
    let is_stopped_by_file = count == Some(0) && deployed == count;

    match former_count(stack, live) {
        Some(former) => Some(former),
        None if is_stopped_by_file => recorded,
        None => count,
    }
}

/// Lowers the count that a rollback keeps to that of the `restored` spec, if the rollback ends the
/// sharing of a copy. For example, `--compose` has set `one` for a single replica, and `many` for
/// the three of the next file. All three would stay on a copy that allows one writer.
pub(crate) fn limit_to_writers(
    kept: Option<u64>,
    live: &ServiceSpec,
    restored: &ServiceSpec,
) -> Option<u64> {
    let ends_sharing = writers_label(&live.labels) == Some(VolumeWriters::Many)
        && writers_label(&restored.labels) == Some(VolumeWriters::One);
    if !ends_sharing {
        return kept;
    }

    let recorded = count_of(restored).unwrap_or(1).max(1);
    kept.map(|kept| kept.min(recorded))
}

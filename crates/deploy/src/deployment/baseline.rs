//! Detects the changes that other clients make to a service during a deployment.

use crate::history::{count_of, revision_of};
use swarm_planner::is_same_revision;
use swarm_state::{Service, ServiceBaseline, Stack, State};
use swarm_types::{autoscale::AutoscalePolicy, deploy::Outcome};

pub(super) fn baseline_of(service: &Service) -> ServiceBaseline {
    let spec = &service.current.spec;
    // A client only stops or starts an autoscaled service.
    let replicas = count_of(spec).map(|count| if AutoscalePolicy::of(spec).is_some() { count.min(1) } else { count });
    ServiceBaseline { id: service.id, revision_index: service.revision.index, replicas }
}

/// Returns the count that the service had before the stack's unsuccessful deployments, unless a client has scaled it since.
pub(super) fn former_count(stack: &Stack, live: &Service) -> Option<u64> {
    let mut steps = stack.deployment.steps.iter().filter(|_| stack.deployment.outcome != Outcome::Succeeded);
    let is_unscaled = |baseline: ServiceBaseline| baseline.id == live.id && baseline.replicas == baseline_of(live).replicas;
    steps.find(|step| step.baseline.is_some_and(is_unscaled))?.former_replicas
}

/// Returns the count after the rollback to a revision that has the count `recorded`. The live count stays, unless it comes from a failed
/// deployment, or the deployed file has stopped the service.
pub(crate) fn rollback_count(state: &State, stack: &Stack, live: &Service, recorded: Option<u64>) -> Option<u64> {
    let count = count_of(&live.current.spec);
    let deployed = revision_of(state, stack.deployment.target).service(&live.current.spec.name).and_then(|it| count_of(&it.spec));
    former_count(stack, live).or(if count == Some(0) && deployed == count { recorded } else { count })
}

/// Returns the revision index that a staged service gets when its batch is committed on `stored`.
pub(super) fn staged_revision_index(stored: &State, staged: &Service) -> u64 {
    stored.service(staged.id).map_or(0, |old| old.revision.index + u64::from(!is_same_revision(&old.current, &staged.current)))
}

/// Returns the client that has changed more than the count. The managers' own revisions, such as a rollback, have no author.
pub(super) fn find_other_author<'a>(state: &'a State, service: &'a Service, baseline: ServiceBaseline) -> Option<&'a str> {
    let former = state.former_revisions(service.id).iter().map(|former| (former.api.number - 1, &*former.api.created_by));
    let mut authors = former.chain([(service.revision.index, &*service.revision.created_by)]);
    authors.rfind(|(index, author)| *index > baseline.revision_index && !author.is_empty()).map(|(_, author)| author)
}

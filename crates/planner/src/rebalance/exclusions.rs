//! Decides which services a rebalance leaves alone.

use crate::{
    accounting::affinities::Affinities,
    predicates::{has_open_relocation, is_live, is_on_node},
    service_status::replicas,
    volumes::mounts::has_anonymous_data,
};
use swarm_state::{Service, State};
use swarm_types::{
    RestartCondition, TaskState, UpdateState,
    claims::{DataClaim, Storage},
    host_access::HostOption,
};

/// Returns why no task of the service may move.
pub(super) fn exclusion_reason(
    state: &State,
    service: &Service,
    affinities: &Affinities,
) -> Option<String> {
    let spec = &service.current.spec;
    let update = service.update.as_ref().map(|update| update.state);
    let mut placed =
        state.tasks_of_service(service.id).filter(|task| is_live(task) && is_on_node(task));
    let follower =
        affinities.rules(service.id).and_then(|rules| state.service(*rules.followers.first()?));
    let storage_of_sidecar = |sidecar: &Service| {
        Some(format!(
            "its sidecar {} {}",
            sidecar.current.spec.name,
            describe_claim(state, sidecar, replicas(service))?
        ))
    };
    Some(if service.job.is_some() {
        "it is a job".to_owned()
    } else if spec.mode.global.is_some() {
        "it is a global service".to_owned()
    } else if let Some(storage) = describe_claim(state, service, replicas(service)) {
        format!("it {storage}")
    } else if let Some(reason) =
        state.sidecars_of(spec).find_map(|sidecar| storage_of_sidecar(sidecar))
    {
        reason
    } else if let Some(follower) = follower {
        format!("service {} must run with it", follower.current.spec.name)
    } else if spec
        .task_template
        .restart_policy
        .as_ref()
        .is_some_and(|policy| policy.condition == RestartCondition::None)
    {
        "its restart policy allows no new task".to_owned()
    } else if service.canary.is_some()
        || !matches!(update, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted))
    {
        "its update has not completed".to_owned()
    } else if placed.any(|task| {
        task.status.state != TaskState::Running
            || task.replaced
            || task.canary
            || has_open_relocation(task)
    }) {
        "some of its tasks are starting or moving".to_owned()
    } else {
        return None;
    })
}

/// Read-only mounts, anonymous volumes and named devices count too, because another node has other
/// contents.
fn describe_claim(state: &State, service: &Service, replicas: u64) -> Option<String> {
    if service.current.spec.labels.contains_key(HostOption::Device.label()) {
        return Some("uses a device of its node".to_owned());
    }
    let describe = |claim: DataClaim<'_>| match claim.storage {
        Storage::Bind | Storage::Device => {
            Some(format!("mounts the path {} of its node", claim.source()))
        }
        Storage::Anonymous => Some(format!("has a local volume at {}", claim.mount.target)),
        Storage::Volume => Some(format!("has the local volume {}", claim.source())),
        Storage::Network => claim
            .has_single_writer(replicas)
            .then(|| "has a volume that must not get a second writer".to_owned()),
    };
    DataClaim::of_spec(&service.current.spec).find_map(describe).or_else(|| {
        let has_data = state
            .tasks_of_service(service.id)
            .any(|task| is_live(task) && has_anonymous_data(state, task));
        has_data.then(|| "has a local volume that its image declares".to_owned())
    })
}

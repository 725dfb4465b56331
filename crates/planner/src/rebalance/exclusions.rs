//! Decides which services a rebalance leaves alone.

use crate::{
    accounting::affinities::Affinities,
    orchestrator::replacement::settings::has_single_writer_storage,
    predicates::{has_anonymous_volume, has_open_relocation, is_live, is_on_node},
};
use swarm_state::{Service, State};
use swarm_types::{MountType, RestartCondition, TaskState, UpdateState, host_access::HostOption, volumes::is_local_volume};

/// Returns why no task of the service may move.
pub(super) fn exclusion_reason(state: &State, service: &Service, affinities: &Affinities) -> Option<String> {
    let spec = &service.current.spec;
    let update = service.update.as_ref().map(|update| update.state);
    let mut placed = state.tasks_of_service(service.id).filter(|task| is_live(task) && is_on_node(task));
    let follower = affinities.rules(service.id).and_then(|rules| state.service(*rules.followers.first()?));
    let storage_of_sidecar =
        |sidecar: &Service| Some(format!("its sidecar {} {}", sidecar.current.spec.name, describe_storage(state, sidecar)?));
    Some(if service.job.is_some() {
        "it is a job".to_owned()
    } else if spec.mode.global.is_some() {
        "it is a global service".to_owned()
    } else if let Some(storage) = describe_storage(state, service) {
        format!("it {storage}")
    } else if let Some(reason) = state.sidecars_of(spec).find_map(|sidecar| storage_of_sidecar(sidecar)) {
        reason
    } else if has_single_writer_storage(state, service) {
        "it has a volume that must not get a second writer".to_owned()
    } else if let Some(follower) = follower {
        format!("service {} must run with it", follower.current.spec.name)
    } else if spec.task_template.restart_policy.as_ref().is_some_and(|policy| policy.condition == RestartCondition::None) {
        "its restart policy allows no new task".to_owned()
    } else if service.canary.is_some() || !matches!(update, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted)) {
        "its update has not completed".to_owned()
    } else if placed.any(|task| task.status.state != TaskState::Running || task.replaced || task.canary || has_open_relocation(task)) {
        "some of its tasks are starting or moving".to_owned()
    } else {
        return None;
    })
}

/// Read-only mounts, anonymous volumes and named devices count too, because another node has other contents.
fn describe_storage(state: &State, service: &Service) -> Option<String> {
    if service.current.spec.labels.contains_key(HostOption::Device.label()) {
        return Some("uses a device of its node".to_owned());
    }
    let mut mounts = service.current.spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let local = mounts.find(|mount| {
        mount.kind == MountType::Bind || mount.kind == MountType::Volume && mount.source.is_empty() || is_local_volume(mount)
    });
    if local.is_none() && state.tasks_of_service(service.id).any(|task| has_anonymous_volume(task)) {
        return Some("has a local volume that its image declares".to_owned());
    }
    local.map(|mount| match mount.kind {
        MountType::Bind => format!("mounts the path {} of its node", mount.source),
        _ if mount.source.is_empty() => format!("has a local volume at {}", mount.target),
        _ => format!("has the local volume {}", mount.source),
    })
}

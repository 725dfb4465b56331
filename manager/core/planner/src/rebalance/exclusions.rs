//! Decides which services a rebalance leaves alone.

use crate::accounting::affinities::Affinities;
use swarm_data::volumes::{anonymous::first_kept_mount, mounts::has_anonymous_data};
use swarm_specs::{
    predicates::{is_live, is_on_node, restarts_in_place},
    service_status::replicas,
};
use swarm_state::{Service, State};
use swarm_types::{
    RestartCondition, UpdateState,
    claims::{DataClaim, Storage},
    host_access::HostOption,
    members::MemberSettings,
};

/// Returns why no task of the service may move.
pub(super) fn exclusion_reason(
    state: &State,
    service: &Service,
    affinities: &Affinities,
) -> Option<String> {
    let spec = &service.current.spec;
    if service.job.is_some() {
        return Some("it is a job".to_owned());
    }
    if spec.mode.global.is_some() {
        return Some("it is a global service".to_owned());
    }

    if let Some(storage) = describe_claim(state, service, replicas(service)) {
        return Some(format!("it {storage}"));
    }
    for sidecar in state.sidecars_of(spec) {
        if let Some(storage) = describe_claim(state, sidecar, replicas(service)) {
            return Some(format!("its sidecar {} {storage}", sidecar.current.spec.name));
        }
    }

    let mut specs = state.sidecars_of(spec).map(|sidecar| &sidecar.current.spec).chain([spec]);
    if specs.any(|spec| MemberSettings::from_labels(&spec.labels).has_members()) {
        return Some("it has a primary or a quorum".to_owned());
    }

    let follower =
        affinities.rules(service.id).and_then(|rules| state.service(*rules.followers.first()?));
    if let Some(follower) = follower {
        return Some(format!("service {} must run with it", follower.current.spec.name));
    }

    let restart_policy = spec.task_template.restart_policy.as_ref();
    if restart_policy.is_some_and(|policy| policy.condition == RestartCondition::None) {
        return Some("its restart policy allows no new task".to_owned());
    }

    let update = service.update.as_ref().map(|update| update.state);
    let has_completed =
        matches!(update, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted));
    if service.canary.is_some() || !has_completed {
        return Some("its update has not completed".to_owned());
    }

    let mut placed =
        state.tasks_of_service(service.id).filter(|task| is_live(task) && is_on_node(task));
    let is_unsettled = placed.any(|task| {
        !task.is_running()
            || task.is_being_replaced()
            || task.is_canary()
            || task.has_open_relocation()
    });
    if is_unsettled { Some("some of its tasks are starting or moving".to_owned()) } else { None }
}

/// Read-only mounts, anonymous volumes and named devices count too, because another node has other
/// contents.
fn describe_claim(state: &State, service: &Service, replicas: u64) -> Option<String> {
    if service.current.spec.labels.contains_key(HostOption::Device.label()) {
        return Some("uses a device of its node".to_owned());
    }

    if restarts_in_place(service) {
        return Some("restarts in place, and keeps files in its containers".to_owned());
    }

    let describe = |claim: DataClaim<'_>| match claim.storage {
        Storage::Bind | Storage::Device => {
            Some(format!("mounts the path {} of its node", claim.source()))
        }
        Storage::Anonymous => Some(format!("has a local volume at {}", claim.mount.target)),
        Storage::Volume | Storage::Plugin => {
            Some(format!("has the local volume {}", claim.source()))
        }
        Storage::Network if claim.has_single_writer(replicas) => {
            Some("has a volume that must not get a second writer".to_owned())
        }
        Storage::Network => None,
    };
    if let Some(description) = DataClaim::of_spec(&service.current.spec).find_map(describe) {
        return Some(description);
    }

    let has_data = first_kept_mount(state, service).is_some()
        || state
            .tasks_of_service(service.id)
            .any(|task| is_live(task) && has_anonymous_data(state, task));
    if has_data { Some("has a local volume that its image declares".to_owned()) } else { None }
}

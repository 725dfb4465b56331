//! Decides whether a client may change the data of a secret or config, and lists the versions that the visible services run.

use crate::{Admission, Denial, View, check_sidecar_group};
use std::collections::{BTreeMap, BTreeSet};
use swarm_planner::is_desired;
use swarm_state::{Service, VersionContent};
use swarm_types::{
    PayloadId, ServiceSpec,
    access::{GrantKind, stack_of},
    deploy::PayloadUsage,
};

/// Bounds the versions that a deployer's stack keeps beside the current ones. The quota omits them, so a full stack can change a password.
const STORED_BYTES_MAX: usize = 128 << 20;

/// Checks that the client could deploy every service that uses the secret or config, because new data changes what that service does.
pub fn check_new_payload_data(view: &View, id: PayloadId) -> Result<(), Denial> {
    let View { state, principal } = view;
    let Some(payload) = state.payload(id).filter(|_| !principal.is_cluster_admin()) else { return Ok(()) };
    Admission::of(view, &payload.labels, None)?;
    let is_protected = |spec: &ServiceSpec| {
        spec.task_template.payload_ids().any(|used| used == id)
            && (!Admission::of(view, &spec.labels, None).is_ok_and(|rules| rules.is_none_or(|rules| !rules.is_privileged(spec)))
                || check_sidecar_group(view, spec, None).is_err())
    };
    let Some(service) = state.services().find(|service| possible_specs(service).any(is_protected)) else { return Ok(()) };
    let user = match view.shows_service(service) {
        true => format!("service {}, which it may not deploy,", service.current.spec.name),
        false => "a service outside its stacks".to_owned(),
    };
    Err(Denial(format!("{principal} may not change the data of {}, because {user} uses it; an admin of the cluster may", payload.name)))
}

/// A running update or a canary may return to the previous spec by itself.
fn possible_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let previous = service.previous.iter().filter(|_| service.rollout.is_some() || service.canary.is_some());
    previous.chain([&service.current]).map(|stored| &*stored.spec)
}

/// Checks that the stack of a secret or config may keep another version.
pub fn check_version_space(View { state, principal }: &View, id: PayloadId) -> Result<(), Denial> {
    let stack_of_payload = |id| stack_of(&state.payload(id)?.labels);
    let Some(stack) = stack_of_payload(id).filter(|_| !principal.is_cluster_admin()) else { return Ok(()) };
    let sizes = state.payload_versions().map(|stored| match &stored.content {
        VersionContent::Stored(data) if stack_of_payload(stored.id.payload) == Some(stack) => data.bytes().len(),
        _ => 0,
    });
    if sizes.sum::<usize>() < STORED_BYTES_MAX {
        return Ok(());
    }
    Err(Denial(format!(
        "the former versions of the secrets and configs of stack {stack} take {} MiB; removing a secret or config removes its versions",
        STORED_BYTES_MAX >> 20
    )))
}

/// Lists the visible secrets or configs that a visible service uses, or whose data has changed. All others are at version 1.
#[must_use]
pub fn payload_usage(view: &View, kind: GrantKind) -> Vec<PayloadUsage> {
    let state = &view.state;
    let mut users: BTreeMap<PayloadId, BTreeMap<String, Vec<u64>>> =
        state.payload_versions().map(|stored| (stored.id.payload, BTreeMap::new())).collect();
    for service in view.services() {
        let live = state.tasks_of_service(service.id).filter(|task| is_desired(task) && !task.status.state.is_terminal());
        let templates: BTreeSet<_> = live.map(|task| task.spec).chain([service.current.template]).collect();
        let templates = templates.into_iter().filter_map(|id| state.spec(id));
        for id in BTreeSet::from_iter(templates.flat_map(|spec| spec.template.payloads(&spec.payload_versions))) {
            users.entry(id.payload).or_default().entry(service.current.spec.name.clone()).or_default().push(id.number);
        }
    }
    users.retain(|&id, _| {
        state.secret(id.into()).is_some() == (kind == GrantKind::Secret)
            && state.payload(id).is_some_and(|spec| view.shows_payload(kind, spec))
    });
    users
        .into_iter()
        .map(|(id, services)| PayloadUsage { id: id.to_string(), current: state.current_payload_version(id), services })
        .collect()
}

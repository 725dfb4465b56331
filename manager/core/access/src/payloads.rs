//! Decides whether a client may change the data of a secret or config, and lists the versions that
//! the visible services run.

use crate::{
    Admission, Denial, View,
    user_data::{check_canary_quota, check_within_grants},
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_specs::predicates::is_stop_final;
use swarm_state::{Service, State, VersionContent};
use swarm_types::{
    PIN_LABEL, PayloadId, ServiceSpec,
    access::{GrantKind, stack_of},
    deploy::{PayloadUsage, ServicePhase},
};

/// Bounds the versions that a deployer's stack keeps beside the current ones. The quota omits them,
/// so a full stack can change a password.
const STORED_BYTES_MAX: usize = 128 << 20;

/// Checks that the client could deploy every service that uses the secret or config, because new
/// data changes what that service does.
///
/// This only refuses early. [`user_data`](crate::user_data) checks each later use.
pub fn check_new_payload_data(view: &View, id: PayloadId) -> Result<(), Denial> {
    let View { state, principal } = view;
    if principal.is_cluster_admin() {
        return Ok(());
    }
    let Some(payload) = state.payload(id) else { return Ok(()) };
    Admission::of(view, &payload.labels, None)?;

    let refuse = |user: &str, reason: &str| {
        let name = &payload.name;
        Denial(format!(
            "{principal} may not change the data of {name}, because {user} uses it{reason}; an \
             admin of the cluster may change the data"
        ))
    };
    let uses = |spec: &ServiceSpec| spec.task_template.payload_ids().any(|used| used == id);

    let specs =
        state.services().flat_map(|service| possible_specs(service)).chain(waiting_specs(state));
    for spec in specs.filter(|spec| uses(spec)) {
        if Admission::of(view, &spec.labels, None).is_err() {
            return Err(refuse("a service outside its stacks", ""));
        }
        if let Err(excess) = check_within_grants(state, &principal.name.to_string(), spec) {
            return Err(refuse(
                &format!("service {}, which it may not deploy,", spec.name),
                &format!(": {excess}"),
            ));
        }
    }

    Ok(())
}

/// Checks that the quota has room for each canary that a further version would start.
pub fn check_payload_canaries(View { state, .. }: &View, id: PayloadId) -> Result<(), Denial> {
    let follows = |spec: &ServiceSpec| {
        !spec.labels.contains_key(PIN_LABEL)
            && spec.task_template.payload_ids().any(|used| used == id)
    };

    state.services().filter(|service| follows(&service.current.spec)).try_for_each(|service| {
        let mut versions = service.current.payload_versions.clone();
        versions.insert(id.to_string(), u64::MAX);
        check_canary_quota(state, service, versions)
    })
}

/// Returns the specs that the running deployments have yet to write.
fn waiting_specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let running = state
        .stacks()
        .iter()
        .map(|stack| &stack.deployment)
        .filter(|deployment| !deployment.outcome.is_final());

    running.flat_map(move |deployment| {
        let waiting = deployment.steps.iter().filter(|step| step.phase == ServicePhase::Waiting);
        waiting.filter_map(move |step| {
            Some(&*state.stacks().revision(deployment.target)?.service(&step.name)?.spec)
        })
    })
}

/// A running update or a canary may return to the previous spec by itself.
fn possible_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let may_return = service.rollout.is_some() || service.canary.is_some();
    let previous = if may_return { service.previous.as_ref() } else { None };

    previous.into_iter().chain([&service.current]).map(|stored| &*stored.spec)
}

/// Checks that the stack of a secret or config may keep another version.
pub fn check_version_space(View { state, principal }: &View, id: PayloadId) -> Result<(), Denial> {
    if principal.is_cluster_admin() {
        return Ok(());
    }
    let stack_of_payload = |id| stack_of(&state.payload(id)?.labels);
    let Some(stack) = stack_of_payload(id) else { return Ok(()) };

    let sizes = state.payload_versions().map(|stored| match &stored.content {
        VersionContent::Stored(data) if stack_of_payload(stored.id.payload) == Some(stack) => {
            data.bytes().len()
        }
        _ => 0,
    });
    if sizes.sum::<usize>() < STORED_BYTES_MAX {
        return Ok(());
    }

    Err(Denial(format!(
        "the former versions of the secrets and configs of stack {stack} take {} MiB; removing a \
         secret or config removes its versions",
        STORED_BYTES_MAX >> 20
    )))
}

/// Lists the visible secrets or configs that a visible service uses, or whose data has changed. All
/// others are at version 1.
#[must_use]
pub fn payload_usage(view: &View, kind: GrantKind) -> Vec<PayloadUsage> {
    let state = &view.state;
    let mut users: BTreeMap<PayloadId, BTreeMap<String, Vec<u64>>> = state
        .payload_versions()
        .filter(|stored| stored.id.number > 1)
        .map(|stored| (stored.id.payload, BTreeMap::new()))
        .collect();

    for service in view.services() {
        let live = state
            .tasks_of_service(service.id)
            .filter(|task| !is_stop_final(task) && !task.status.state.is_terminal());
        let templates: BTreeSet<_> =
            live.map(|task| task.spec).chain([service.current.template]).collect();
        let templates = templates.into_iter().filter_map(|id| state.spec(id));

        let versions = templates.flat_map(|spec| spec.template.payloads(&spec.payload_versions));
        for id in BTreeSet::from_iter(versions) {
            let by_service = users.entry(id.payload).or_default();
            by_service.entry(service.current.spec.name.clone()).or_default().push(id.number);
        }
    }

    users.retain(|&id, _| {
        state.secret(id.into()).is_some() == (kind == GrantKind::Secret)
            && state.payload(id).is_some_and(|spec| view.shows_payload(kind, spec))
    });
    users
        .into_iter()
        .map(|(id, services)| PayloadUsage {
            id: id.to_string(),
            current: state.current_payload_version(id),
            services,
        })
        .collect()
}

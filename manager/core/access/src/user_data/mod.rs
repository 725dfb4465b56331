//! Keeps *user data* within the grants, whichever client or controller uses it later. User data is
//! a spec, or a version of a secret or config, from a client that is no admin of the cluster.
//! `authors.rs` marks it.
//!
//! Example: a deployer deploys `shop_web` with a bind of `/srv/shop`, and an admin then revokes
//! that grant. The tasks keep running and may restart, but the service cannot scale up.
//!
//! Invariant: a change that extends the use of user data passes [`check_user_data`] with the policy
//! of that moment. A restart and a smaller count extend nothing, so a revoked grant causes no
//! outage.

mod authors;

pub use authors::{
    UpdateAuthor, attribute_payload_version, attribute_update, complete_placement,
    describe_takeover,
};

use crate::{
    Admission, Denial, Principal, View, check_budget, check_quota, check_sidecar_group,
    proofs::TaskProof,
};
use swarm_data::backups::SpecAuthor;
use swarm_planner::{
    commands::update_service_with, payloads::due_payload_versions, revisions::is_same_spec,
};
use swarm_specs::{SpecAdmission, service_status::job_size};
use swarm_state::{Batch, Key, Service, State, StoredSpec, Task};
use swarm_types::{
    Actor, PayloadVersionId, ServiceSpec, Timestamp,
    access::{Grants, stack_of},
    canary::CanaryPolicy,
    deploy::PayloadVersions,
};

/// Lets the planner ask before a rollback, a promotion, a run or a reload.
pub const USER_DATA_ADMISSION: SpecAdmission = SpecAdmission {
    check_use: |state, stored| check_user_data(state, stored).map_err(|denial| denial.0),
    check_fallback: |state, failed, fallback| {
        check_fallback(state, failed, &fallback.spec).map_err(|denial| denial.0)
    },
    check_reload: |state, stored, task| {
        check_reload(state, stored, task).map_err(|denial| denial.0)
    },
};

/// A deployer can make its own update fail, and must not regain an admin's privileged spec that way.
fn check_fallback(
    state: &State,
    failed: &StoredSpec,
    fallback: &ServiceSpec,
) -> Result<(), Denial> {
    let labels = &failed.spec.labels;
    let (Some(author), Some(stack)) = (failed.limited_author.as_deref(), stack_of(labels)) else {
        return Ok(());
    };
    if state.access().restriction(labels).is_none() {
        return Ok(());
    }

    let view = View { state: state.clone(), principal: Principal::deployer(author, stack) };
    if Admission::of_stack(&view, stack).is_privileged(fallback) {
        return Err(Denial(format!(
            "{author} wrote the update, and the previous spec reaches a host or another stack \
             without a grant"
        )));
    }

    Ok(())
}

/// A reload writes files into a task and sends it a signal. So the author of the spec, or else that
/// of the files, must be able to enter it.
fn check_reload(state: &State, stored: &StoredSpec, task: &Task) -> Result<(), Denial> {
    // A task without a node has no container yet.
    if task.node_id.is_none() {
        return Ok(());
    }

    let payload = user_payloads(state, &stored.spec, &stored.payload_versions).next();
    let author = match (SpecAuthor::of(state, stored), payload) {
        // An admin wrote the spec and all of its files.
        (SpecAuthor::Admin, None) => return Ok(()),
        // A deployer has updated a config of an admin's service.
        (SpecAuthor::Admin, Some((_, name))) => SpecAuthor::Deployer {
            name: name.to_owned(),
            stack: stack_of(&stored.spec.labels).unwrap_or_default().to_owned(),
        },
        // A deployer wrote the spec, which names the files and the signal.
        (deployer, _) => deployer,
    };
    TaskProof::for_author(state, &author, task).map(drop)
}

/// Checks that a deployer could deploy the spec now, if it is user data or has some.
pub fn check_user_data(state: &State, stored: &StoredSpec) -> Result<(), Denial> {
    let spec = &*stored.spec;
    let Some((author, data)) = find_user_data(state, stored) else { return Ok(()) };
    let Err(excess) = check_within_grants(state, author, spec) else { return Ok(()) };

    let (data, remedy) = match data {
        UserData::Spec => {
            ("its spec".to_owned(), "a new deployment can replace the spec".to_owned())
        }
        UserData::Payload { id, name } => {
            let kind = if state.secret(id.payload.into()).is_some() { "secret" } else { "config" };
            let remedy = format!(
                "an admin of the cluster can supply the data with `swarm {kind} update {name} FILE`"
            );
            (format!("version {} of {kind} {name}", id.number), remedy)
        }
    };
    Err(Denial(format!(
        "service {} must stay within the grants, because {author} wrote {data}: {excess}; {remedy}",
        spec.name
    )))
}

/// The part of a service that binds it to the grants.
enum UserData<'a> {
    Spec,
    /// A version of the secret or config with this name.
    Payload {
        id: PayloadVersionId,
        name: &'a str,
    },
}

/// Returns the author of the first user data of a service, and that data.
fn find_user_data<'a>(state: &'a State, stored: &'a StoredSpec) -> Option<(&'a str, UserData<'a>)> {
    // A deployer wrote the spec, and its stack is still restricted.
    if let Some(author) = stored.limited_author.as_deref()
        && state.access().restriction(&stored.spec.labels).is_some()
    {
        return Some((author, UserData::Spec));
    }

    // The spec counts as an admin's, but a deployer may have written a file that it mounts.
    let (id, author) = user_payloads(state, &stored.spec, &stored.payload_versions).next()?;
    let data = match state.payload(id.payload) {
        Some(payload) => UserData::Payload { id, name: &payload.name },
        None => UserData::Spec,
    };
    Some((author, data))
}

/// Checks a written service. `state` has the networks, secrets and configs of the same batch.
pub fn check_service_change(
    state: &State,
    old: Option<&Service>,
    new: &Service,
) -> Result<(), Denial> {
    if !has_user_data(state, &new.current) {
        return Ok(());
    }

    // A restart or a smaller count passes, also after a revocation.
    if old.is_some_and(|old| !extends_use(state, old, new)) {
        return Ok(());
    }

    check_user_data(state, &new.current)
}

/// Says why the service does not grow, or does not follow a new version.
pub fn check_stored_service(state: &State, service: &Service) -> Result<(), Denial> {
    check_user_data(state, &service.current)?;

    // The service has yet to follow a new version of a secret or config.
    let Some(payload_versions) = due_payload_versions(state, service) else { return Ok(()) };
    let due = StoredSpec { payload_versions, ..service.current.clone() };
    check_user_data(state, &due)?;

    if needs_admission(state, &due) {
        check_canary_quota(state, service, due.payload_versions)
    } else {
        Ok(())
    }
}

/// Whether the policy binds the leader when it gives new versions to a service. A deployer also
/// sets the count of an admin's service.
#[must_use]
pub fn needs_admission(state: &State, stored: &StoredSpec) -> bool {
    state.access().restriction(&stored.spec.labels).is_some() || has_user_data(state, stored)
}

pub(crate) fn has_user_data(state: &State, stored: &StoredSpec) -> bool {
    stored.limited_author.is_some()
        || user_payloads(state, &stored.spec, &stored.payload_versions).next().is_some()
}

/// A service that follows these versions takes from the quota and the budgets only by the canary
/// that it starts.
pub(crate) fn check_canary_quota(
    state: &State,
    service: &Service,
    versions: PayloadVersions,
) -> Result<(), Denial> {
    let spec = &*service.current.spec;
    let policy = stack_of(&spec.labels).and_then(|stack| state.access().policy(stack));
    let Some(policy) = policy else { return Ok(()) };
    if CanaryPolicy::of(spec).count == 0 {
        return Ok(());
    }

    // The update is only tried on a copy of the state, so its time and its ids do not matter.
    let changes =
        update_service_with(service, spec.clone(), versions, Timestamp::default(), &mut || [0; 16]);
    let mut after = state.clone();
    after.apply(
        state.applied() + 1,
        vec![Batch { by: Actor::Planner, guards: Vec::new(), changes }],
    );
    let Some(updated) = after.get(Key::Service(service.id)) else { return Ok(()) };

    let view = View::of_controller(state.clone(), &spec.labels);
    let explain = |denial: Denial| {
        Denial(format!("the new version needs a canary of service {}: {denial}", spec.name))
    };
    check_quota(&view, state, policy, &[&updated]).map_err(explain)?;
    if policy.restricted {
        check_budget(&view, &after, state, policy, &[&updated]).map_err(explain)?;
    }

    Ok(())
}

/// Says in one line what keeps a deployer of its stack from deploying a stored spec.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantExcess {
    #[error("it belongs to no stack")]
    NoStack,
    #[error("{first}{more}{advice}")]
    Violations { first: String, more: String, advice: String },
    #[error(transparent)]
    SidecarGroup(Denial),
}

/// Checks that `author` could deploy a stored spec now.
pub(crate) fn check_within_grants(
    state: &State,
    author: &str,
    spec: &ServiceSpec,
) -> Result<(), GrantExcess> {
    let stack = stack_of(&spec.labels).ok_or(GrantExcess::NoStack)?;

    let view = View { state: state.clone(), principal: Principal::deployer(author, stack) };
    let violations = Admission::of_stack(&view, stack).list_stored(spec);
    let Some(first) = violations.first() else {
        // The spec itself is within the grants, but it may share namespaces with one that is not.
        return check_sidecar_group(&view, spec, None).map_err(GrantExcess::SidecarGroup);
    };

    let more = if violations.len() > 1 {
        format!(" (and {} more)", violations.len() - 1)
    } else {
        String::new()
    };
    let grants =
        Grants(violations.iter().filter_map(|violation| violation.grant.clone()).collect());
    let advice = if grants.0.is_empty() {
        String::new()
    } else {
        format!("; an admin adds the grants with `{}`", grants.command(stack))
    };

    Err(GrantExcess::Violations { first: first.message.clone(), more, advice })
}

/// Returns each version with its author. `stack reset` ends the restriction of a stack, and with it
/// the marks of its data.
fn user_payloads<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
    versions: &'a PayloadVersions,
) -> impl Iterator<Item = (PayloadVersionId, &'a str)> {
    spec.task_template.payloads(versions).filter_map(|id| {
        let author = state.payload_version(id)?.limited_author.as_deref()?;
        let payload = state.payload(id.payload)?;

        let is_restricted = state.access().restriction(&payload.labels).is_some();
        is_restricted.then_some((id, author))
    })
}

/// Whether the change runs other user data, more tasks or a job, or promotes a canary. An admin's
/// rotation of a secret does none of these.
fn extends_use(state: &State, old: &Service, new: &Service) -> bool {
    let spec = &*new.current.spec;

    // The service scales up.
    let count = requested_tasks(spec);
    if count > requested_tasks(&old.current.spec) {
        return true;
    }

    // A job runs again, by an update or by its schedule.
    if count > 0 && starts_run(old, new) {
        return true;
    }

    let running = match old.stable() {
        // The change ends a canary, so the comparison is with the spec of the replicas.
        Some(stable) if new.canary.is_none() => stable,
        _ => &old.current,
    };

    // The tasks get a deployer's version of a secret or config that they do not have yet.
    let has_new_version = user_payloads(state, spec, &new.current.payload_versions)
        .any(|(id, _)| PayloadVersionId::selected(id.payload, &running.payload_versions) != id);

    has_new_version || !is_part_of(spec, &running.spec)
}

/// Returns the replicas, or the completions of a job. A global service counts as one.
fn requested_tasks(spec: &ServiceSpec) -> u64 {
    match &spec.mode.replicated_job {
        Some(job) => job_size(job).1,
        None => spec.mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1),
    }
}

fn starts_run(old: &Service, new: &Service) -> bool {
    let iteration = |service: &Service| service.job.map(|job| job.job_iteration);
    let scheduled_run =
        |service: &Service| service.schedule.as_ref().map(|schedule| schedule.last_number);

    iteration(new) != iteration(old) || scheduled_run(new) != scheduled_run(old)
}

/// Ignores the count, a forced restart, and the ports that the service gives up.
fn is_part_of(new: &ServiceSpec, old: &ServiceSpec) -> bool {
    let mut old = ServiceSpec { mode: new.mode.clone(), ..old.clone() };
    old.task_template.force_update = new.task_template.force_update;
    if let Some(old_endpoint) = &mut old.endpoint_spec
        && let Some(new_endpoint) = &new.endpoint_spec
    {
        old_endpoint.ports.retain(|port| new_endpoint.ports.contains(port));
    }

    is_same_spec(&old, new)
}

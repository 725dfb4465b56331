//! Decides whether a change of a service is a revision, and how a revision ended.

use crate::rotations::{follow_rotations_again, rotated_version};
use std::collections::BTreeSet;
use swarm_specs::{
    defaults::{insert_defaults, normalized},
    predicates::{is_desired, last_end},
    service_status::{job_size, service_status},
    spec_diff::{has_current_spec, is_up_to_date},
};
use swarm_state::{RevisionOrigin, Service, ServiceRevision, State, StoredSpec};
use swarm_types::{
    EndpointMode, FailureAction, PublishMode, ServiceSpec, TaskState, Timestamp, UpdateState,
    deploy::{Outcome, diff_fields},
};

/// Starts a revision if `service` is new, or differs from the stored service in more than its
/// count. Every writer of a spec calls this.
pub fn record_revision(state: &State, service: &mut Service, author: &str, now: Timestamp) {
    let origin = RevisionOrigin {
        created_at: now,
        created_by: author.to_owned(),
        ..RevisionOrigin::default()
    };

    let Some(old) = state.service(service.id) else {
        service.revision = RevisionOrigin { description: "created".to_owned(), ..origin };
        return;
    };
    if is_same_revision(&old.current, &service.current) {
        return;
    }

    let is_rollback = service.is_rolled_back();
    let drops_canary = is_rollback && old.canary.is_some();
    let keeps_spec = is_same_spec(&old.current.spec, &service.current.spec);
    // The rollback of a stack lets the service follow the rotation again, which is no rejection.
    let postpones_rotation = drops_canary
        && keeps_spec
        && service.newest_payload_versions != old.newest_payload_versions;
    if drops_canary && !keeps_spec {
        follow_rotations_again(state, service, |id, number| rotated_version(state, id, number));
    }

    // A job has no update status that could mark its rollback.
    let is_job_rollback = service.job.is_some()
        && old.previous.as_ref().is_some_and(|stored| is_same_revision(stored, &service.current));
    let restores = if is_rollback || is_job_rollback {
        find_revision_number(state.former_revisions(old.id).iter().rev(), &service.current)
    } else {
        None
    };
    let description = match restores {
        Some(number) => format!("rollback to {number}"),
        None => describe_change(&old.current, &service.current),
    };

    let replaced_outcome = match current_outcome(state, old) {
        Outcome::Succeeded => Outcome::Succeeded,
        _ if postpones_rotation => Outcome::Superseded,
        _ if is_rollback => Outcome::RolledBack,
        Outcome::Failed => Outcome::Failed,
        _ if has_never_been_ready(state, old) => Outcome::Failed,
        _ => Outcome::Superseded,
    };
    service.revision = RevisionOrigin {
        index: old.revision.index + 1,
        description,
        replaced_outcome,
        restores,
        ..origin
    };
}

/// Returns the first of the `revisions` that has this spec. A rollback keeps the rotations, so one
/// with other versions of secrets counts if none is equal.
#[must_use]
pub fn find_revision_number<'a>(
    mut revisions: impl Iterator<Item = &'a ServiceRevision> + Clone,
    stored: &StoredSpec,
) -> Option<u64> {
    let equal = revisions.clone().find(|revision| is_same_revision(&revision.stored, stored));
    let found = equal
        .or_else(|| revisions.find(|revision| is_same_spec(&revision.stored.spec, &stored.spec)));
    found.map(|revision| revision.api.number)
}

/// Returns the current revision and the former ones, newest first.
#[must_use]
pub fn service_revisions(state: &State, service: &Service) -> Vec<ServiceRevision> {
    let current = service.current_revision(current_outcome(state, service));
    std::iter::once(current)
        .chain(state.former_revisions(service.id).iter().rev().cloned())
        .collect()
}

/// Whether two specs differ at most in the count, and in how a client writes the same settings.
#[must_use]
pub fn is_same_revision(one: &StoredSpec, other: &StoredSpec) -> bool {
    one.payload_versions == other.payload_versions && is_same_spec(&one.spec, &other.spec)
}

/// Like [`is_same_revision`], without the versions of secrets and configs.
#[must_use]
pub fn is_same_spec(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one == other || without_count(one) == without_count(other)
}

/// Returns a form that is equal for specs with the same meaning.
#[must_use]
pub fn canonical_spec(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec =
        ServiceSpec { task_template: normalized(&spec.task_template), ..insert_defaults(spec) };

    let endpoint = spec.endpoint_spec.get_or_insert_default();
    endpoint.mode.get_or_insert(EndpointMode::Vip);
    endpoint.ports.sort_by_key(|port| {
        (
            port.published_port,
            port.target_port,
            port.protocol,
            port.publish_mode == PublishMode::Host,
        )
    });

    spec
}

fn without_count(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = canonical_spec(spec);
    spec.mode.replicated.iter_mut().for_each(|mode| mode.replicas = None);
    spec
}

/// Names the changed fields. It shows no value, because every viewer reads the history.
fn describe_change(old: &StoredSpec, new: &StoredSpec) -> String {
    let changes = diff_fields(&without_count(&old.spec), &without_count(&new.spec));
    let paths = changes
        .iter()
        .map(|change| change.path.as_str())
        .filter(|path| *path != "Labels.com.docker.stack.image");
    let mut fields: BTreeSet<_> = paths
        .filter_map(|path| {
            path.split('.').find(|key| !["TaskTemplate", "ContainerSpec"].contains(key))
        })
        .collect();
    if old.payload_versions != new.payload_versions {
        fields.insert("the version of a secret or config");
    }

    let names =
        if fields.is_empty() { "Labels".to_owned() } else { Vec::from_iter(fields).join(", ") };
    format!("changed {names}")
}

/// A new service, a job and a change that replaces no task have no update status, so their tasks
/// decide.
fn current_outcome(state: &State, service: &Service) -> Outcome {
    let ignores_failures = service
        .current
        .spec
        .update_config
        .as_ref()
        .is_some_and(|config| config.failure_action == Some(FailureAction::Continue));
    match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => return Outcome::Deploying,
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => return Outcome::Failed,
        Some(UpdateState::Completed) if !ignores_failures => return Outcome::Succeeded,
        // The rollback of a canary completes without a look at the replicas.
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) | None => {}
    }

    if awaits_first_port(state, service) {
        return Outcome::Deploying;
    }

    let status = service_status(state, service);
    let tasks = || state.tasks_of_service(service.id);
    let has_succeeded = match (&service.current.spec.mode.replicated_job, service.job) {
        _ if service.schedule.is_some() => true,
        (Some(job), _) => status.completed_tasks >= job_size(job).1,
        (None, Some(_)) => status.completed_tasks > 0 && status.desired_tasks == 0,
        (None, None) => {
            status.desired_tasks == 0
                || tasks().any(|task| {
                    task.is_observed_running() && is_desired(task) && is_up_to_date(state, task)
                })
        }
    };

    if has_succeeded {
        return Outcome::Succeeded;
    }

    let has_failed = tasks().any(|task| {
        last_end(task).is_some_and(|ended| ended.status.state != TaskState::Complete)
            && is_up_to_date(state, task)
    });
    if has_failed {
        Outcome::Failed
    } else if service.update.is_some() {
        Outcome::Succeeded
    } else {
        Outcome::Deploying
    }
}

/// For example, a new service publishes the port 80 of a program that listens on 81.
fn awaits_first_port(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of_service(service.id);
    has_never_been_ready(state, service)
        && tasks.any(|task| is_desired(task) && task.awaits_port() && has_current_spec(state, task))
}

/// Whether no update judges the spec, a task of it is on its way, and none has ever been ready. For
/// example, the first task of a new service has no node.
fn has_never_been_ready(state: &State, service: &Service) -> bool {
    if service.update.is_some() || service.job.is_some() {
        return false;
    }

    let tasks = || state.tasks_of_service(service.id).filter(|task| has_current_spec(state, task));
    tasks().any(|task| is_desired(task)) && tasks().all(|task| task.first_available_at().is_none())
}

//! Lists and compares the revisions of a stack, and chooses what a rollback restores.

use super::{
    contents::{
        capture_service, changed_payloads, changed_services, count_of, is_same_service, with_count,
        with_rotations,
    },
    counts::{limit_to_writers, rollback_count},
    revision_of,
    stack_target::choose_stack_target,
    visible_stack,
};
use crate::{diff::list_new_fields, diff_services, order::is_job};
use swarm_access::View;
use swarm_planner::revisions::service_revisions;
use swarm_state::{
    RevisionEntry, RevisionService, Service, ServiceRevision, Stack, StackRevision, State,
    StoredSpec,
};
use swarm_types::{
    PayloadId, ServiceSpec,
    canary::CanaryPolicy,
    deploy::{FieldChange, ObjectAction, ObjectChange, ObjectKind, Outcome, Revision, StackSource},
    validate::ImageReference,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RevisionError {
    #[error("stack {0} has no history; it begins with the first `swarm stack deploy`")]
    NoHistory(String),
    #[error("stack {stack} has no revision {number}; `swarm stack history {stack}` lists them")]
    Unknown { stack: String, number: u64 },
    #[error("stack {0} has no earlier revision that succeeded; choose one with --to")]
    NoGoodRevision(String),
    #[error(
        "revision {number} cannot be restored, because a secret or config of service {service} \
         was removed"
    )]
    PayloadRemoved { number: u64, service: String },
    #[error(
        "service {service} has no revision {number}; `swarm service history {service}` lists them"
    )]
    UnknownOfService { service: String, number: u64 },
    #[error("service {0} has no suitable earlier revision; `swarm service history {0}` lists all")]
    NoEarlierRevision(String),
    #[error(
        "revision {number} is the newest of service {service}; `swarm service history {service}` \
         lists the earlier ones"
    )]
    Newest { service: String, number: u64 },
    #[error(
        "service {0} is a job, and a rollback runs no old job; use `swarm service update` to run \
         it with other settings"
    )]
    Job(String),
    #[error(
        "revision {number} cannot be restored, because the canary of service {service} was not \
         accepted; deploy it again instead"
    )]
    RejectedCanary { number: u64, service: String },
    #[error(
        "a rollback keeps the rotated secret of service {service}; \
         `swarm service rollback --to {number} {service}` returns to the old one"
    )]
    KeptRotation { service: String, number: u64 },
}

/// Returns the revisions, newest first.
#[must_use]
pub fn stack_history(view: &View, name: &str) -> Vec<Revision> {
    visible_stack(view, name)
        .iter()
        .flat_map(|stack| stack.revisions.iter().rev())
        .map(|entry| entry.api.clone())
        .collect()
}

/// Returns the stack file of the newest revision that has one.
#[must_use]
pub fn stack_source(view: &View, name: &str) -> Option<StackSource> {
    let mut source = visible_stack(view, name)?
        .revisions
        .iter()
        .rev()
        .find_map(|entry| revision_of(&view.state, entry.id).source.clone())?;

    source.is_trusted |=
        view.principal.limited_author().is_some_and(|reader| reader == source.author);
    Some(source)
}

/// `to` defaults to the newest revision, and `from` to the one before `to`. The oldest revision is
/// compared with an empty stack.
pub fn diff_revisions(
    view: &View,
    name: &str,
    from: Option<u64>,
    to: Option<u64>,
) -> Result<Vec<ObjectChange>, RevisionError> {
    let state = &view.state;
    let stack = require_stack(view, name)?;

    let newest = stack.revisions.last().map(|entry| entry.api.number);
    let to = find_entry(stack, to.or(newest).unwrap_or_default())?;
    let from = match from {
        Some(number) => Some(find_entry(stack, number)?),
        None => stack.revisions.iter().rfind(|entry| entry.api.number < to.api.number),
    };

    let new = revision_of(state, to.id);
    let empty = StackRevision { services: Vec::new(), ..StackRevision::clone(new) };
    let old = from.map_or(&empty, |entry| revision_of(state, entry.id));

    let describe = |name: &str| {
        let (action, fields) = match (old.service(name), new.service(name)) {
            (Some(old), Some(new)) => (
                ObjectAction::Update,
                diff_services(
                    view,
                    (&old.spec, &old.payload_versions),
                    (&new.spec, &new.payload_versions),
                ),
            ),
            (None, Some(new)) => (ObjectAction::Create, list_new_fields(view, &new.spec)),
            (_, None) => (ObjectAction::Remove, Vec::new()),
        };
        ObjectChange { name: name.to_owned(), action, fields, ..ObjectChange::default() }
    };

    let mut changes = diff_payloads(state, old, new);
    changes.extend(changed_services(old, new).map(describe));
    Ok(changes)
}

/// Lists the secrets and configs whose versions differ.
#[must_use]
pub fn diff_payloads(state: &State, old: &StackRevision, new: &StackRevision) -> Vec<ObjectChange> {
    let describe = |(id, versions): (&str, [u64; 2])| {
        let id = PayloadId::parse(id).ok()?;
        let kind =
            if state.secret(id.into()).is_some() { ObjectKind::Secret } else { ObjectKind::Config };
        let [old, new] = versions.map(|version| Some(version.to_string()));
        let fields = vec![FieldChange { path: "Version".to_owned(), old, new }];

        Some(ObjectChange {
            kind,
            name: state.payload(id)?.name.clone(),
            id: id.to_string(),
            fields,
            ..ObjectChange::default()
        })
    };

    changed_payloads(old, new).filter_map(describe).collect()
}

/// Returns the number of the revision that a rollback restores, and that revision with the counts
/// and the rotations that stay, and without the jobs that would run again.
pub fn plan_rollback(
    view: &View,
    name: &str,
    to: Option<u64>,
) -> Result<(u64, StackRevision), RevisionError> {
    let state = &view.state;
    let stack = require_stack(view, name)?;
    let entry = match to {
        Some(number) => find_entry(stack, number)?,
        None => choose_stack_target(state, stack)
            .ok_or_else(|| RevisionError::NoGoodRevision(name.to_owned()))?,
    };
    let number = entry.api.number;
    let recorded = revision_of(state, entry.id);
    let mut revision = with_rotations(state, recorded);

    if entry.api.outcome != Outcome::Succeeded
        && let Some(rejected) =
            recorded.services.iter().find(|service| has_rejected_canary(state, service))
    {
        return Err(RevisionError::RejectedCanary { number, service: rejected.spec.name.clone() });
    }

    let has_schedule = |name: &str| {
        state
            .service_named(name)
            .is_some_and(|live| swarm_types::schedule::is_scheduled(&live.current.spec))
    };
    revision.services.retain(|service| !is_job(&service.spec) || has_schedule(&service.spec.name));

    for RevisionService { spec, payload_versions, registry_auth, .. } in &mut revision.services {
        let lacks_payload = spec
            .task_template
            .payloads(payload_versions)
            .any(|id| state.payload_data(id.payload, id.number).is_none());
        if lacks_payload {
            return Err(RevisionError::PayloadRemoved { number, service: spec.name.clone() });
        }

        let Some(live) = state.service_named(&spec.name) else { continue };
        let kept = rollback_count(state, stack, live, count_of(spec));
        *spec = with_count(spec, limit_to_writers(kept, &live.current.spec, spec));

        let live = &live.current;
        // The old credentials may have expired. `None` keeps the current ones.
        if live.registry_auth.is_some() && repository_of(&live.spec) == repository_of(spec) {
            *registry_auth = None;
        }
    }

    Ok((number, revision))
}

fn has_rejected_canary(state: &State, service: &RevisionService) -> bool {
    let live = state.service_named(&service.spec.name);
    live.is_some_and(|live| {
        is_rejected_canary(state, live, |stored| {
            is_same_service(&capture_service(state, stored), service)
        })
    })
}

/// Returns the registry and the path of the image.
#[must_use]
pub fn repository_of(spec: &ServiceSpec) -> Option<(String, String)> {
    let image = ImageReference::parse(&spec.task_template.container_spec.as_ref()?.image).ok()?;
    Some((image.domain, image.path))
}

fn require_stack<'a>(view: &'a View, name: &str) -> Result<&'a Stack, RevisionError> {
    visible_stack(view, name)
        .map(|stack| &**stack)
        .ok_or_else(|| RevisionError::NoHistory(name.to_owned()))
}

fn find_entry(stack: &Stack, number: u64) -> Result<&RevisionEntry, RevisionError> {
    stack
        .revisions
        .iter()
        .find(|entry| entry.api.number == number)
        .ok_or_else(|| RevisionError::Unknown { stack: stack.name.clone(), number })
}

/// Whether the matching spec has only run as a canary that waits, was rolled back or was replaced.
/// A rollback starts no canary, so it would give that spec to all replicas.
pub(crate) fn is_rejected_canary(
    state: &State,
    service: &Service,
    matches: impl Fn(&StoredSpec) -> bool,
) -> bool {
    let is_rejected = |revision: &ServiceRevision| {
        revision.api.number > 1
            && revision.api.outcome != Outcome::Succeeded
            && CanaryPolicy::of(&revision.stored.spec).count > 0
    };

    let mut revisions = service_revisions(state, service);
    revisions.retain(|revision| matches(&revision.stored));

    !matches(service.stable().unwrap_or(&service.current))
        && !revisions.is_empty()
        && revisions.iter().all(is_rejected)
}

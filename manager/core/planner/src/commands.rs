//! Turns API commands on services and nodes into changes of the state. The caller has validated the
//! request.

use crate::{
    allocator::endpoints::{endpoint_after, endpoint_of},
    autoscale::{keep_count, restore_count},
    canary::continue_or_start_canary,
    cron::follow_spec,
    orchestrator::{orphans::NODE_DELETED, replacement::stop::plan_orphaning},
    rotations::raise_newest_versions,
};
use std::{sync::Arc, time::Duration};
use swarm_specs::{defaults::duration, predicates::is_on_node, template::new_template};
use swarm_state::{Change, Object, Service, State, StoredSpec};
use swarm_types::{
    IdSource, JobStatus, NodeId, RegistryAuth, ServiceId, ServiceSpec, Timestamp, UpdateState,
    UpdateStatus, Version, deploy::PayloadVersions,
};

/// Applies if the cluster spec sets no validity.
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// A removed node stays on the list this long after its certificate expires, to allow for clock
/// skew.
const REMOVED_NODE_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("service {name} does not have a previous spec")]
pub struct NoPreviousSpec {
    pub name: String,
}

/// Creates a service and its template. Propose as `Actor::Operator`.
pub fn new_service(
    spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> (ServiceId, Vec<Change>) {
    new_service_with(spec, PayloadVersions::new(), now, ids)
}

/// Creates a service that gets these versions of its secrets and configs.
pub fn new_service_with(
    spec: ServiceSpec,
    payload_versions: PayloadVersions,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> (ServiceId, Vec<Change>) {
    let spec = keep_count(spec, None);
    let id = ServiceId::from_random(ids.random());
    let template = new_template(id, &spec, &payload_versions, ids);

    let mut service = Service {
        id,
        version: Version::default(),
        spec_version: Version::default(),
        created_at: now,
        updated_at: now,
        endpoint: endpoint_of(&spec),
        newest_payload_versions: payload_versions.clone(),
        image_configs: Default::default(),
        current: StoredSpec {
            spec: Arc::new(spec),
            template: template.id,
            registry_auth: None,
            payload_versions,
            limited_author: None,
        },
        previous: None,
        update: None,
        rollout: None,
        canary: None,
        scaling_decisions: Vec::new(),
        updated_by: String::new(),
        writer_origin: Default::default(),
        revision: Default::default(),
        job: None,
        cancelled_iteration: None,
        schedule: None,
    };
    advance_job(&mut service, None, now);

    let changes = vec![
        Change::create(Object::Spec(Arc::new(template))),
        Change::create(Object::Service(Arc::new(service))),
    ];
    (id, changes)
}

/// Replaces the service's spec and keeps the current one as the previous spec. Propose as
/// `Actor::Operator`.
///
/// The stored template is reused unless the task template, endpoint, name or labels change. Scaling
/// and update settings therefore affect no task. A running update is abandoned, and the planner
/// starts a new one if tasks are outdated. A client's write continues with
/// [`carry_over_update`](crate::unfinished_updates::carry_over_update).
pub fn update_service(
    service: &Service,
    spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Vec<Change> {
    update_service_with(service, spec, service.current.payload_versions.clone(), now, ids)
}

/// Replaces the service's spec, and the versions of its secrets and configs.
pub fn update_service_with(
    service: &Service,
    spec: ServiceSpec,
    payload_versions: PayloadVersions,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Vec<Change> {
    let spec = keep_count(spec, Some(service));

    let mut changes = Vec::new();
    let known = std::iter::once(&service.current).chain(&service.previous).find(|stored| {
        same_template(&stored.spec, &spec) && stored.payload_versions == payload_versions
    });
    let template = match known {
        Some(stored) => stored.template,
        None => {
            let template = new_template(service.id, &spec, &payload_versions, ids);
            let id = template.id;
            changes.push(Change::create(Object::Spec(Arc::new(template))));
            id
        }
    };

    let mut updated = service.clone();
    updated.spec_version = Version::default();
    updated.updated_at = now;
    updated.endpoint = endpoint_after(&service.endpoint, &spec);
    raise_newest_versions(&mut updated.newest_payload_versions, &payload_versions, &spec);
    let current =
        StoredSpec { spec: Arc::new(spec), template, payload_versions, ..service.current.clone() };
    updated.previous = Some(std::mem::replace(&mut updated.current, current));

    updated.update = None;
    updated.rollout = None;
    continue_or_start_canary(service, &mut updated, now);
    advance_job(&mut updated, Some(&service.current.spec), now);

    changes.push(Change::update(Object::Service(Arc::new(updated))));
    changes
}

/// Replaces the registry credentials of the service that `changes` store.
pub fn set_registry_auth(changes: &mut [Change], auth: Option<Arc<RegistryAuth>>) {
    for change in changes {
        if let Change::Put { object: Object::Service(service), .. } = change {
            Arc::make_mut(service).current.registry_auth.clone_from(&auth);
        }
    }
}

/// Swaps the current and the previous spec, so a second rollback undoes the first. The spec of a
/// canary is dropped instead. Propose as `Actor::Operator`.
pub fn rollback_service(service: &Service, now: Timestamp) -> Result<Vec<Change>, NoPreviousSpec> {
    let mut updated = service.clone();
    let Some(previous) = updated.previous.take() else {
        return Err(NoPreviousSpec { name: service.current.spec.name.clone() });
    };

    updated.spec_version = Version::default();
    updated.endpoint = endpoint_after(&service.endpoint, &previous.spec);
    let replaced = std::mem::replace(&mut updated.current, restore_count(previous, service));
    updated.previous = service.canary.is_none().then_some(replaced);
    updated.updated_at = now;
    updated.rollout = None;

    advance_job(&mut updated, Some(&service.current.spec), now);
    start_rollback(&mut updated, "manually requested rollback", now);
    Ok(vec![Change::update(Object::Service(Arc::new(updated)))])
}

/// Marks a change of the spec as a rollback. The updater then follows the rollback policy, and
/// never returns to the replaced spec.
pub fn start_rollback(service: &mut Service, message: &str, now: Timestamp) {
    service.canary = None;

    // A job has no update status: it runs again with the previous spec.
    service.update = if service.job.is_some() {
        None
    } else {
        Some(UpdateStatus {
            state: UpdateState::RollbackStarted,
            started_at: Some(now),
            message: message.to_owned(),
            ..UpdateStatus::default()
        })
    };
}

/// Runs a job with its new spec, unless it has a schedule.
fn advance_job(service: &mut Service, old: Option<&ServiceSpec>, now: Timestamp) {
    follow_spec(service, old, now);
    if service.schedule.is_none() {
        service.job = next_iteration(service, now);
    }
}

/// Returns the next iteration if the service is a job. Iterations count from zero, as in Docker.
fn next_iteration(service: &Service, now: Timestamp) -> Option<JobStatus> {
    if !service.current.spec.mode.is_job() {
        return None;
    }

    let index = service.job.map_or(0, |job| job.job_iteration.index + 1);
    Some(JobStatus { job_iteration: Version { index }, last_execution: now })
}

/// Deletes the service. The planner then removes its tasks and templates. Propose as
/// `Actor::Operator`.
#[must_use]
pub fn remove_service(service: &Service) -> Vec<Change> {
    vec![Change::Delete { replaces: service.version, key: swarm_state::Key::Service(service.id) }]
}

/// This many tasks with the longest statuses fit into one batch. The planner orphans the rest in
/// its next passes.
const ORPHANS_PER_REMOVAL_MAX: usize = 800;

/// Deletes the node, orphans its tasks and lists it as removed, so that managers reject its
/// certificate. Returns no changes for an unknown node. Propose as `Actor::Planner`, the only actor
/// that may orphan tasks.
#[must_use]
pub fn remove_node(state: &State, id: NodeId, now: Timestamp) -> Vec<Change> {
    let Some(node) = state.node(id) else { return Vec::new() };

    let orphans = state
        .tasks_of_node(id)
        .filter(|t| is_on_node(t))
        .map(|task| plan_orphaning(task, NODE_DELETED, now));
    let mut changes: Vec<Change> = orphans.take(ORPHANS_PER_REMOVAL_MAX).collect();
    changes.push(Change::delete(&Object::Node(Arc::clone(node))));

    if let Some(cluster) = state.cluster() {
        let mut cluster = (**cluster).clone();
        let first = if node.certificate_until.is_zero() {
            let validity = duration(Some(cluster.api.spec.ca_config.node_cert_expiry))
                .filter(|d| !d.is_zero());
            now.after(validity.unwrap_or(CERTIFICATE_VALIDITY))
        } else {
            node.certificate_until
        };
        let until = first.max(cluster.certificates_until);

        cluster.removed_nodes.retain(|_, until| *until > now);
        cluster.removed_nodes.insert(id, until.after(REMOVED_NODE_RETENTION));
        changes.push(Change::update(Object::Cluster(Arc::new(cluster))));
    }

    changes
}

/// Whether both specs produce the same template.
fn same_template(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    a.task_template == b.task_template
        && a.endpoint_spec == b.endpoint_spec
        && a.name == b.name
        && a.labels == b.labels
}

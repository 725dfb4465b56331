//! Detects that an update has led a Traefik router to a closed port of another service.
//!
//! For example, an update of `front` sets `traefik.http.routers.shop.service=admin`. The service
//! `api` defines that load balancer with port 81, and listens on 80. Only the tasks of `api` report
//! that, but the update to roll back is that of `front`.
//!
//! A router that keeps its target does not count, and neither does a backend without a running task.

use crate::{
    dirty_set::DirtySet, failure_policy::failure_action, routed_ports::list_closed_targets,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_routing::{defined_name, defined_objects, has_routing_labels};
use swarm_state::{Event, Key, Object, Service, State, Task};
use swarm_types::{FailureAction, ServiceId, Timestamp};

/// An agent needs a few seconds. A much later report may concern the route of another service.
pub(crate) const REPORT_WINDOW: Duration = Duration::from_secs(60);

/// Whether an update of the service runs, and rolls back unless another service opens a port.
#[must_use]
pub fn awaits_backend(state: &State, service: &Service) -> bool {
    service.rollout.is_some() && !list_broken_backends(state, service).is_empty()
}

/// Returns the other services that lack the port of a changed router, each with such a task. It
/// returns none unless a failure would bring the former routers back.
pub(crate) fn list_broken_backends<'s>(
    state: &'s State,
    service: &Service,
) -> Vec<(&'s Service, &'s Task)> {
    let targets = list_changed_targets(service);
    if targets.is_empty() || failure_action(state, service) != FailureAction::Rollback {
        return Vec::new();
    }

    list_closed_targets(state, service, |router| targets.contains_key(router))
}

/// Whether a report may still be the effect of the last change of the spec. The time of the last
/// write does not tell, because the autoscaler also writes the service.
pub(crate) fn has_recent_revision(service: &Service, now: Timestamp) -> bool {
    now.since(service.revision.created_at) <= REPORT_WINDOW
}

/// The services whose changed routers await their verdict, so that a report of a backend leads a pass
/// to them.
#[derive(Debug, Default)]
pub(crate) struct ChangedRouters {
    /// The new targets of each service.
    targets: BTreeMap<ServiceId, BTreeSet<String>>,
}

impl ChangedRouters {
    pub(crate) fn of(state: &State) -> Self {
        let mut routers = Self::default();
        for service in state.services() {
            routers.insert(service);
        }
        routers
    }

    /// Marks the services whose verdict the event may change.
    pub(crate) fn observe(&mut self, event: &Event, state: &State, dirty_set: &mut DirtySet) {
        if let Key::Service(id) = &event.key {
            self.targets.remove(id);
            if let Some(Object::Service(service)) = &event.new {
                self.insert(service);
            }
        }
        if self.targets.is_empty() {
            return;
        }

        for object in event.old.iter().chain(&event.new) {
            match object {
                Object::Task(task) => self.mark_by_backend(task, state, dirty_set),
                Object::Service(service) if has_routing_labels(&service.current.spec.labels) => {
                    self.mark_all(dirty_set);
                }
                _ => {}
            }
        }
        if matches!(event.key, Key::Cluster | Key::StackPolicy(_)) {
            self.mark_all(dirty_set);
        }
    }

    /// Drops the services in which no report can start or end an update.
    pub(crate) fn forget_settled(&mut self, state: &State, now: Timestamp) {
        self.targets.retain(|id, _| {
            let Some(service) = state.service(*id) else { return false };
            service.rollout.is_some() || has_recent_revision(service, now)
        });
    }

    fn insert(&mut self, service: &Service) {
        let targets = list_changed_targets(service);
        if !targets.is_empty() {
            self.targets.insert(service.id, targets.into_values().collect());
        }
    }

    fn mark_by_backend(&self, task: &Task, state: &State, dirty_set: &mut DirtySet) {
        let Some(backend) = task.service_id.and_then(|id| state.service(id)) else { return };
        let defined = BTreeSet::from_iter(defined_objects(&backend.current.spec.labels));

        for (id, targets) in &self.targets {
            if !targets.is_disjoint(&defined) {
                dirty_set.mark_service(*id);
            }
        }
    }

    fn mark_all(&self, dirty_set: &mut DirtySet) {
        for id in self.targets.keys() {
            dirty_set.mark_service(*id);
        }
    }
}

/// Returns the routers that the last update has led to a load balancer of another service, each with
/// that target as `traefik.http.services.NAME`. The names are in lower case.
fn list_changed_targets(service: &Service) -> BTreeMap<String, String> {
    let mut targets = BTreeMap::new();
    let Some(previous) = &service.previous else { return targets };
    if service.is_rolled_back() {
        return targets;
    }

    let labels = &service.current.spec.labels;
    for (label, reference) in labels {
        let Some(router) = read_router_name(label) else { continue };
        let Some(name) = defined_name(reference.trim()) else { continue };

        let former = previous.spec.labels.get(label).and_then(|former| defined_name(former.trim()));
        if former.as_ref() == Some(&name) {
            continue;
        }

        let target = format!("traefik.http.services.{name}");
        if !defined_objects(labels).any(|object| object == target) {
            targets.insert(router.to_ascii_lowercase(), target);
        }
    }
    targets
}

/// Returns the `NAME` of the label `traefik.http.routers.NAME.service`.
fn read_router_name(label: &str) -> Option<&str> {
    let (section, rest) = label.strip_prefix("traefik.http.")?.split_once('.')?;
    let (name, field) = rest.split_once('.')?;

    let is_target =
        section.eq_ignore_ascii_case("routers") && field.eq_ignore_ascii_case("service");
    if is_target { Some(name) } else { None }
}

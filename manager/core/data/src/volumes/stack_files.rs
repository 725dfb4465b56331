//! Keeps a service that `docker stack deploy` has renamed from the sticky data of the old one.
//! Without `--prune` that client leaves the old service running, and the managers see only single
//! writes.
//!
//! For example, the file renames `db` to `postgres`. One connection creates `postgres`, and never
//! writes `db`. So the file probably lacks `db`, and `postgres` waits until `db` is removed.
//!
//! Invariant: a wrong guess lets a new service wait, or asks for a label if it has several replicas.
//! It stops no task.

use super::{
    mounts::{own_claims, spec_claims, written},
    obstacle::VolumeObstacle,
    sole_writer::{SecondWriterError, check_takeover},
    warnings::contested_sticky_data,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{predicates::is_on_node, service_status::replicas};
use swarm_state::{Change, Object, Service, State};
use swarm_types::{STACK_IMAGE_LABEL, ServiceId, access::stack_of, claims::DataClaim};

/// Completes the `changes` that create or update one service. `connection` is that of the client,
/// or zero if it is unknown.
pub fn track_writers(state: &State, changes: &mut Vec<Change>, connection: u64) {
    if connection == 0 {
        return;
    }

    let service = changes.iter_mut().find_map(|change| match change {
        Change::Put { object: Object::Service(service), .. } => Some(service),
        _ => None,
    });
    let Some(service) = service else { return };

    let spec = Arc::clone(&service.current.spec);
    let writes_data = DataClaim::of_spec(&spec).any(|claim| claim.has_home() && claim.writes());
    if !writes_data || !spec.labels.contains_key(STACK_IMAGE_LABEL) {
        return;
    }
    let Some(stack) = stack_of(&spec.labels) else { return };

    let Service { id, writer_origin: origin, .. } = Arc::make_mut(service);
    let id = *id;
    origin.connection = connection;

    let mut released = Vec::new();
    let of_stack = state
        .services()
        .filter(|other| other.id != id && stack_of(&other.current.spec.labels) == Some(stack));
    for other in of_stack {
        if other.writer_origin.connection == connection {
            // One connection has written both services, so one file lists them.
            origin.unlisted_writers.remove(&other.id);
            released.extend(accept_writers(other, &BTreeSet::from([id])));
        } else if state.service(id).is_none()
            && contested_sticky_data(state, &spec, other).is_some()
        {
            // A new service writes the data of one that this client has not written so far.
            origin.unlisted_writers.insert(other.id);
        }
    }

    changes.append(&mut released);
}

/// Refuses the new service `id` if it would multiply the data of one replica at the end of its wait.
/// The operator would otherwise remove the old service, and get empty twins. `changes` create the
/// service, and [`track_writers`] has completed them.
pub fn check_unlisted_takeover(
    state: &State,
    id: ServiceId,
    changes: &[Change],
) -> Result<(), SecondWriterError> {
    let created = changes.iter().find_map(|change| match change {
        Change::Put { object: Object::Service(service), .. } if service.id == id => Some(service),
        _ => None,
    });
    let Some(created) = created else { return Ok(()) };

    let unlisted = &created.writer_origin.unlisted_writers;
    if unlisted.is_empty() {
        return Ok(());
    }

    check_takeover(state, &state.preview_changes(changes.to_vec()), &[id], unlisted)
}

/// Lets the services with these names write beside each other, because one file lists them.
#[must_use]
pub fn accept_listed_writers(state: &State, names: &[String]) -> Vec<Change> {
    let services = || names.iter().filter_map(|name| state.service_named(name));
    let listed = services().map(|service| service.id).collect();
    services().filter_map(|service| accept_writers(service, &listed)).collect()
}

fn accept_writers(service: &Service, listed: &BTreeSet<ServiceId>) -> Option<Change> {
    let unlisted = &service.writer_origin.unlisted_writers;
    if unlisted.is_disjoint(listed) {
        return None;
    }

    let mut service = service.clone();
    service.writer_origin.unlisted_writers.retain(|id| !listed.contains(id));
    Some(Change::update(Object::Service(Arc::new(service))))
}

/// Whether no task of the service may start, until a service that its file lacks gives the data up.
#[must_use]
pub fn awaits_unlisted_writer(state: &State, service: &Service) -> bool {
    find_unlisted_writer(state, service).is_some()
}

pub(super) fn find_unlisted_writer(state: &State, service: &Service) -> Option<VolumeObstacle> {
    let unlisted = &service.writer_origin.unlisted_writers;
    unlisted.iter().filter_map(|id| state.service(*id)).find_map(|other| {
        let held = held_data(state, other);
        let needed = written(spec_claims(&service.current.spec, None, 1));
        let name = held.intersection(&needed).next()?;

        let writer = other.current.spec.name.clone();
        Some(VolumeObstacle::UnlistedWriter { volume: name.clone(), writer })
    })
}

/// Returns the data that the tasks of the service write, or that its next task will write.
fn held_data(state: &State, service: &Service) -> BTreeSet<String> {
    let on_nodes = state.tasks_of_service(service.id).filter(|task| is_on_node(task));
    let mut held: BTreeSet<_> =
        on_nodes.flat_map(|task| written(own_claims(state, task.spec, task.slot))).collect();

    if replicas(service) > 0 {
        held.extend(written(spec_claims(&service.current.spec, None, 1)));
    }
    held
}

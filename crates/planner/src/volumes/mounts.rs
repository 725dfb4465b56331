//! Resolves the names of the local volumes that a task mounts.

use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Service, State, Task};
use swarm_types::{
    NodeId, ServiceId, ServiceSpec, SpecId,
    volumes::{expand_source, local_volume_sources, sticky_label},
};

/// Returns `None` if the name depends on the task's id or on its node.
pub(crate) fn resolve_name(source: &str, service: Option<ServiceId>, service_name: &str, slot: u64) -> Option<String> {
    expand_source(source, |field| match field {
        ".Service.ID" => Some(service.map(|id| id.to_string()).unwrap_or_default()),
        ".Service.Name" => Some(service_name.to_owned()),
        ".Task.Slot" if slot > 0 => Some(slot.to_string()),
        _ => None,
    })
}

pub(crate) fn own_volumes(state: &State, spec: SpecId, slot: u64) -> impl Iterator<Item = String> {
    state.spec(spec).into_iter().flat_map(move |spec| {
        local_volume_sources(&spec.template).filter_map(move |source| resolve_name(source, spec.service_id, &spec.service_name, slot))
    })
}

/// Includes the volumes of the sidecars, which run on the same node.
pub(crate) fn slot_volumes(state: &State, spec: SpecId, slot: u64) -> BTreeSet<String> {
    let service = state.spec(spec).and_then(|spec| state.service(spec.service_id?));
    let sidecars = service.into_iter().flat_map(|service| state.sidecars_of(&service.current.spec));
    sidecars.map(|sidecar| sidecar.current.template).chain([spec]).flat_map(|spec| own_volumes(state, spec, slot)).collect()
}

/// Returns the service whose slots own the data: the primary of a sidecar, or else the service itself. Returns `None` if that service is
/// global, because its tasks never change their nodes.
pub(crate) fn owner_of(state: &State, service: ServiceId) -> Option<&Arc<Service>> {
    let service = state.service(service)?;
    Some(state.primary_of(&service.current.spec).unwrap_or(service)).filter(|owner| !owner.current.spec.mode.is_global())
}

/// Whether the label of the service, that of a sidecar, or the default of the cluster keeps the slots with their data.
#[must_use]
pub fn is_sticky(state: &State, spec: &ServiceSpec) -> bool {
    let default = state.cluster().and_then(|cluster| cluster.api.spec.sticky_volumes);
    sticky_label(&spec.labels).or(default) == Some(true)
        || state.sidecars_of(spec).any(|sidecar| sticky_label(&sidecar.current.spec.labels) == Some(true))
}

/// Returns the tasks of a node that mount the volume, including ended ones.
pub fn volume_users<'a>(state: &'a State, name: &str, node: NodeId) -> impl Iterator<Item = &'a Arc<Task>> {
    state.tasks_of_node(node).filter(move |task| own_volumes(state, task.spec, task.slot).any(|own| own == name))
}

/// Like [`volume_users`] for several volumes. Includes the primaries of sidecars, and has the same order on all managers.
pub(crate) fn group_users<'a>(state: &'a State, names: &BTreeSet<String>, node: NodeId) -> Vec<&'a Arc<Task>> {
    let mut users: Vec<_> =
        state.tasks_of_node(node).filter(|task| !slot_volumes(state, task.spec, task.slot).is_disjoint(names)).collect();
    users.sort_by_key(|task| task.id);
    users
}

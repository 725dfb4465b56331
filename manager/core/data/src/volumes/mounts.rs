//! Lists the claims of tasks and services, and resolves them to the names of their records.

use super::anonymous::{first_kept_mount, has_slot_volumes, keeps_anonymous_volumes, task_mounts};
use std::{collections::BTreeSet, path::Path, sync::Arc};
use swarm_state::{Service, State, Task, VolumeMove};
use swarm_types::{
    Labels, Mount, NodeId, ServiceId, ServiceSpec, SpecId, TaskState, VolumeOptions,
    claims::{DataClaim, Storage, bound_device, disposable_targets},
    volumes::{expand_source, is_generated_name, local_volume_sources, resolve_name, sticky_label},
};

/// Includes the stable spec during a canary, and the sidecars. One anonymous volume of each service
/// stands for those of all its slots.
pub fn group_claims<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = DataClaim<'a>> {
    let sidecars = state.sidecars_of(&service.current.spec).map(|sidecar| &sidecar.current);
    let declared =
        service.active_specs().chain(sidecars).flat_map(|stored| DataClaim::of_spec(&stored.spec));

    let group = state.sidecars_of(&service.current.spec).map(|sidecar| &**sidecar).chain([service]);
    let kept = group.filter_map(move |member| first_kept_mount(state, member));
    declared.chain(kept.map(|mount| DataClaim { storage: Storage::Volume, mount }))
}

/// Whether the task has a volume that ends with it. Only the agent sees a `VOLUME` of the image,
/// and it does not report the target. So any disposable target that is not a named mount stands for
/// it.
#[must_use]
pub fn has_anonymous_data(state: &State, task: &Task) -> bool {
    let is_reported = task
        .status
        .container_status
        .as_ref()
        .is_some_and(|container| container.has_anonymous_volume);
    if !is_reported {
        return false;
    }
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };

    // The agent judges by the name, which a volume keeps when its slot takes it over.
    if keeps_anonymous_volumes(state, service) {
        let primary = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
        let kept = slot_mounts(state, primary.spec, task.slot, task.node_id);
        if kept.iter().any(|mount| is_generated_name(&mount.name)) {
            return false;
        }
    }

    let spec = &service.current.spec;
    let mounts =
        || spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let is_named = |target| {
        mounts().any(|mount| !mount.source.is_empty() && Path::new(&mount.target) == target)
    };

    DataClaim::of_spec(spec).any(|claim| claim.storage == Storage::Anonymous)
        || disposable_targets(&spec.labels).all(is_named)
}

/// Returns the claims of a spec that have a record.
pub(crate) fn spec_claims(
    spec: &ServiceSpec,
    id: Option<ServiceId>,
    slot: u64,
) -> impl Iterator<Item = (String, DataClaim<'_>)> {
    DataClaim::of_spec(spec)
        .filter(|claim| claim.has_home())
        .filter_map(move |claim| Some((resolve_name(claim.source(), id, &spec.name, slot)?, claim)))
}

/// The current labels count, because their change replaces no task.
pub fn own_claims(
    state: &State,
    spec: SpecId,
    slot: u64,
) -> impl Iterator<Item = (String, DataClaim<'_>)> {
    state.spec(spec).into_iter().flat_map(move |spec| {
        let labels = spec
            .service_id
            .and_then(|id| state.service(id))
            .map_or(&spec.service_labels, |service| &service.current.spec.labels);

        let mounts = task_mounts(state, spec, slot, None);
        let claims = DataClaim::of_mounts(mounts, labels).filter(|claim| claim.has_home());
        claims.filter_map(move |claim| {
            Some((resolve_name(claim.source(), spec.service_id, &spec.service_name, slot)?, claim))
        })
    })
}

/// Includes the claims of the sidecars, which run on the same node.
pub fn slot_claims(
    state: &State,
    spec: SpecId,
    slot: u64,
) -> impl Iterator<Item = (String, DataClaim<'_>)> {
    let service = state.spec(spec).and_then(|spec| state.service(spec.service_id?));
    let sidecars = service.into_iter().flat_map(|service| state.sidecars_of(&service.current.spec));

    sidecars
        .map(|sidecar| sidecar.current.template)
        .chain([spec])
        .flat_map(move |spec| own_claims(state, spec, slot))
}

pub(crate) fn own_data(state: &State, spec: SpecId, slot: u64) -> impl Iterator<Item = String> {
    own_claims(state, spec, slot).map(|(name, _)| name)
}

pub fn slot_data(state: &State, spec: SpecId, slot: u64) -> BTreeSet<String> {
    slot_claims(state, spec, slot).map(|(name, _)| name).collect()
}

pub(crate) fn written<'a>(
    claims: impl Iterator<Item = (String, DataClaim<'a>)>,
) -> BTreeSet<String> {
    claims.filter(|(_, claim)| claim.writes()).map(|(name, _)| name).collect()
}

/// A volume or a bind of a slot. A label can give it a backup although it is no claim.
pub struct SlotMount<'a> {
    pub name: String,
    pub mount: &'a Mount,
    /// The current labels of the service that has the mount.
    pub labels: &'a Labels,
}

/// Includes the mounts of the sidecars. A name with the template of a host name needs the `node`.
pub fn slot_mounts(
    state: &State,
    spec: SpecId,
    slot: u64,
    node: Option<NodeId>,
) -> Vec<SlotMount<'_>> {
    let service_of = |spec: SpecId| state.service(state.spec(spec)?.service_id?);
    let sidecars =
        service_of(spec).into_iter().flat_map(|service| state.sidecars_of(&service.current.spec));

    let mut mounts = Vec::new();
    let spec_ids = sidecars.map(|sidecar| sidecar.current.template).chain([spec]);
    for spec in spec_ids.filter_map(|id| state.spec(id)) {
        let labels = service_of(spec.id)
            .map_or(&spec.service_labels, |service| &service.current.spec.labels);

        for mount in task_mounts(state, spec, slot, node) {
            let Some(storage @ (Storage::Volume | Storage::Bind)) = Storage::of(mount) else {
                continue;
            };

            let source = DataClaim { storage, mount }.source();
            let service = (spec.service_id, spec.service_name.as_str());
            let name = resolve_on_node(state, source, service, slot, node);
            mounts.extend(name.map(|name| SlotMount { name, mount, labels }));
        }
    }

    mounts
}

/// Expands the templates in the source of a mount, including those of the node.
pub(crate) fn resolve_on_node(
    state: &State,
    source: &str,
    (service_id, service_name): (Option<ServiceId>, &str),
    slot: u64,
    node: Option<NodeId>,
) -> Option<String> {
    expand_source(source, |field| match field {
        ".Node.ID" => node.map(|id| id.to_string()),
        ".Node.Hostname" => node.map(|id| state.hostname(id)),
        _ => resolve_name(&format!("{{{{{field}}}}}"), service_id, service_name, slot),
    })
}

/// Returns the name and the options of a volume that binds a path of the host, as the task of this
/// slot would create it on `node`. `None` for another mount, or for a template beyond plain fields.
#[must_use]
pub fn resolve_bound_volume(
    state: &State,
    service: &Service,
    mount: &Mount,
    slot: u64,
    node: NodeId,
) -> Option<(String, VolumeOptions)> {
    let identity = (Some(service.id), service.current.spec.name.as_str());
    let resolve = |text: &str| resolve_on_node(state, text, identity, slot, Some(node));

    let mut options = mount.volume_options.clone()?;
    let driver = options.driver_config.as_mut()?;
    for text in driver.options.values_mut().chain(options.labels.values_mut()) {
        if text.contains("{{") {
            *text = resolve(text)?;
        }
    }

    bound_device(&driver.options)?;
    Some((resolve(&mount.source)?, options))
}

/// Returns the tasks of a node whose slots mount one of the names, in the order of their ids.
/// Includes the ended ones.
#[must_use]
pub fn mounting_tasks<'a>(
    state: &'a State,
    names: &BTreeSet<String>,
    node: NodeId,
) -> Vec<&'a Arc<Task>> {
    let mounts_one = |task: &&Arc<Task>| {
        slot_mounts(state, task.spec, task.slot, Some(node))
            .iter()
            .any(|mount| names.contains(&mount.name))
    };

    let mut tasks = Vec::from_iter(state.tasks_of_node(node).filter(mounts_one));
    tasks.sort_by_key(|task| task.id);
    tasks
}

/// The tasks of a job or a canary have no data of their own.
pub fn lasting_slot(task: &Task) -> Option<u64> {
    (task.job_iteration.is_none() && !task.is_canary()).then_some(task.slot)
}

/// Whether the label `false` accepts that a task starts without its data.
pub fn accepts_loss(spec: &ServiceSpec) -> bool {
    sticky_label(&spec.labels) == Some(false)
}

/// Returns the service whose slots own the data: the primary of a sidecar, or else the service
/// itself. Returns `None` if that service is global, because its tasks never change their nodes.
pub(crate) fn owner_of(state: &State, service: ServiceId) -> Option<&Arc<Service>> {
    let service = state.service(service)?;
    let owner = state.primary_of(&service.current.spec).unwrap_or(service);
    if owner.current.spec.mode.is_global() { None } else { Some(owner) }
}

/// Whether the label of the service, that of a sidecar, or the default of the cluster keeps the
/// slots with their data. The anonymous volume of a slot does so without a label.
#[must_use]
pub fn is_sticky(state: &State, spec: &ServiceSpec) -> bool {
    let stored = state.service_named(&spec.name);
    if !accepts_loss(spec) && stored.is_some_and(|service| has_slot_volumes(state, service)) {
        return true;
    }

    let default = state.cluster().and_then(|cluster| cluster.api.spec.sticky_volumes);
    sticky_label(&spec.labels).or(default) == Some(true)
        || state
            .sidecars_of(spec)
            .any(|sidecar| sticky_label(&sidecar.current.spec.labels) == Some(true))
}

/// Returns the tasks of a node that mount the volume, including ended ones and those that do not
/// claim it.
pub fn volume_users<'a>(
    state: &'a State,
    name: &str,
    node: NodeId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state.tasks_of_node(node).filter(move |task| {
        let volumes = state.spec(task.spec).into_iter().flat_map(|spec| {
            local_volume_sources(&spec.template).filter_map(|source| {
                resolve_name(source, spec.service_id, &spec.service_name, task.slot)
            })
        });
        volumes.chain(own_data(state, task.spec, task.slot)).any(|own| own == name)
    })
}

/// Like [`volume_users`] for several volumes. Includes the primaries of sidecars, and has the same
/// order on all managers.
pub fn group_users<'a>(
    state: &'a State,
    names: &BTreeSet<String>,
    node: NodeId,
) -> Vec<&'a Arc<Task>> {
    let mut users: Vec<_> = state
        .tasks_of_node(node)
        .filter(|task| !slot_data(state, task.spec, task.slot).is_disjoint(names))
        .collect();
    users.sort_by_key(|task| task.id);
    users
}

/// Whether the task, or the primary of a sidecar, is a successor that waits on the target of a
/// move.
#[must_use]
pub fn awaits_volumes(state: &State, task: &Task) -> bool {
    let task = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    let brings_volume = |moving: &VolumeMove| {
        task.node_id == Some(moving.target)
            && moving.restore.is_none()
            && !replaces_used_copy(state, moving)
            && !slot_data(state, task.spec, task.slot).is_disjoint(&moving.volumes)
    };

    task.slot > 0
        && task.desired_state == TaskState::Ready
        && state.volumes().active_moves().any(|moving| brings_volume(moving))
}

/// Whether the move takes data to slots that have started without it. They stop without successors,
/// because they are on the target.
pub fn replaces_used_copy(state: &State, moving: &VolumeMove) -> bool {
    let mut volumes = moving.volumes.iter().filter_map(|name| state.volumes().named(name));
    volumes.any(|volume| volume.current_copies().any(|(node, _)| node == moving.target))
}

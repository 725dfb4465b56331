//! Owns the rule that an anonymous volume belongs to its slot.
//!
//! For example, the image of `db` declares `VOLUME /data`. The node of `db.1` names that volume
//! after the slot, and reports the target. The record of the volume then holds the mount. All
//! readers of a slot's mounts get it from [`task_mounts`], so the volume is sticky, moves and gets
//! backups like a named one.
//!
//! A slot keeps a volume that its image no longer declares, because a rollback needs it.

use std::{collections::BTreeMap, ops::RangeInclusive, path::Path};
use swarm_state::{AnonymousMount, Requirement, Service, State, Task, Volume};
use swarm_types::{
    Mount, NodeId, SharedSpec, TaskSpec,
    access::stack_of,
    anonymous_volumes::{
        AnonymousOwner, SlotVolumes, anonymous_label, clean_target, has_other_mount,
    },
    claims::{disposable_targets, is_disposable_target},
    volumes::is_generated_name,
};

const ALL_SLOTS: RangeInclusive<u64> = 0..=u64::MAX;

/// Whether the anonymous volumes of the service belong to its slots.
#[must_use]
pub fn keeps_anonymous_volumes(state: &State, service: &Service) -> bool {
    match anonymous_label(&service.current.spec.labels) {
        Some(AnonymousOwner::Task) => false,
        // The version gate would reject the planner's whole batch because of one record.
        Some(AnonymousOwner::Slot) if Requirement::ANONYMOUS_VOLUMES.is_met(state) => true,
        // A deployment has yet to write the label, or a rollback has dropped it.
        _ => records_of(state, service, ALL_SLOTS).any(|(_, own)| own.service_id == service.id),
    }
}

/// Returns the mounts of a template, and those of the slot's anonymous volumes. The slot of a
/// global service needs the `node`.
pub fn task_mounts<'a>(
    state: &'a State,
    spec: &'a SharedSpec,
    slot: u64,
    node: Option<NodeId>,
) -> impl Iterator<Item = &'a Mount> {
    let declared = spec.template.container_spec.iter().flat_map(|container| &container.mounts);
    let kept = kept_mounts(state, spec, slot, node);

    // The record of a volume takes the place of its mount without a name.
    let targets = Vec::from_iter(kept.iter().copied().map(|mount| Path::new(&mount.target)));
    declared.filter(move |mount| !targets.contains(&Path::new(&mount.target))).chain(kept)
}

/// Returns what the node of a task needs to know, or `None` if the volumes end with the task.
#[must_use]
pub fn slot_volumes(state: &State, task: &Task) -> Option<SlotVolumes> {
    let service = state.service(task.service_id?)?;
    if task.status.state.is_terminal()
        || !keeps_anonymous_volumes(state, service)
        || !has_lasting_slot(state, task)
    {
        return None;
    }

    let kept = kept_mounts(state, state.spec(task.spec)?, task.slot, task.node_id);
    let disposable = disposable_targets(&service.current.spec.labels);
    Some(SlotVolumes {
        slot: task.slot,
        recorded: kept.iter().map(|mount| (mount.target.clone(), mount.source.clone())).collect(),
        disposable: disposable.map(clean_target).collect(),
    })
}

/// Returns the mount of one anonymous volume that a slot of the service keeps.
pub fn first_kept_mount<'a>(state: &'a State, service: &'a Service) -> Option<&'a Mount> {
    if !keeps_anonymous_volumes(state, service) {
        return None;
    }

    let template = &service.current.spec.task_template;
    records_of(state, service, ALL_SLOTS)
        .map(|(_, own)| &own.mount)
        .find(|mount| !gives_up_target(service, template, &mount.target))
}

/// Whether a slot of the service or of one of its sidecars has an anonymous volume.
pub fn has_slot_volumes(state: &State, service: &Service) -> bool {
    first_kept_mount(state, service).is_some()
        || state
            .sidecars_of(&service.current.spec)
            .any(|sidecar| first_kept_mount(state, sidecar).is_some())
}

pub(super) fn kept_mounts<'a>(
    state: &'a State,
    spec: &SharedSpec,
    slot: u64,
    node: Option<NodeId>,
) -> Vec<&'a Mount> {
    let Some(service) = spec.service_id.and_then(|id| state.service(id)) else { return Vec::new() };
    if !keeps_anonymous_volumes(state, service) {
        return Vec::new();
    }

    let mounts = slot_records(state, service, slot, node).into_values();
    mounts.filter(|mount| !gives_up_target(service, &spec.template, &mount.target)).collect()
}

fn gives_up_target(service: &Service, template: &TaskSpec, target: &str) -> bool {
    has_other_mount(template, target) || is_disposable_target(&service.current.spec.labels, target)
}

/// Returns the recorded mounts of one slot, by their targets.
pub(super) fn slot_records<'a>(
    state: &'a State,
    service: &'a Service,
    slot: u64,
    node: Option<NodeId>,
) -> BTreeMap<&'a str, &'a Mount> {
    let mut mounts = BTreeMap::new();
    for (volume, AnonymousMount { mount, .. }) in records_of(state, service, slot..=slot) {
        // A global service has a volume with the engine's name on one node. There it hides the
        // volume whose name all nodes derive.
        let is_of_one_node = slot == 0 && is_generated_name(&volume.name);
        if !is_of_one_node {
            mounts.entry(mount.target.as_str()).or_insert(mount);
        } else if node.is_some_and(|node| volume.copies.contains_key(&node)) {
            mounts.insert(mount.target.as_str(), mount);
        }
    }

    mounts
}

/// The stacks `shop` and `shop_eu` may each have had a service `shop_eu_db`.
fn records_of<'a>(
    state: &'a State,
    service: &'a Service,
    slots: RangeInclusive<u64>,
) -> impl Iterator<Item = (&'a Volume, &'a AnonymousMount)> {
    let spec = &service.current.spec;
    state.volumes().anonymous(&spec.name, slots).filter(move |(volume, own)| {
        own.service_id == service.id || volume.stack == stack_of(&spec.labels).unwrap_or_default()
    })
}

/// The tasks of a job or a canary have no successors that would need their files.
pub(crate) fn has_lasting_slot(state: &State, task: &Task) -> bool {
    let primary = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    primary.job_iteration.is_none() && !primary.is_canary()
}

//! Describes the volumes of tasks and services for the dispatcher and the API.

use super::{
    mounts::{is_sticky, own_volumes, owner_of, resolve_name, slot_volumes},
    records::{VolumeRecords, lasting_slot},
};
use crate::{predicates::is_desired, specs::constraint::parse_constraints};
use std::collections::BTreeMap;
use swarm_state::{CopyState, Service, State, Task, VolumeMove};
use swarm_types::{
    NodeId, ServiceSpec, TaskState, Timestamp,
    volumes::{STICKY_LABEL, VolumeMoveStatus, VolumeUse, local_volume_sources, sticky_label},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the volume {0} cannot be sticky, because its name is unknown until the task has a node: \
     use only {{{{.Service.Name}}}}, {{{{.Service.ID}}}} and {{{{.Task.Slot}}}} in it"
)]
pub struct UnresolvedVolume(String);

/// Accepts every spec without the label.
pub fn check_sticky_spec(spec: &ServiceSpec) -> Result<(), UnresolvedVolume> {
    unresolved_volume(spec).filter(|_| sticky_label(&spec.labels) == Some(true)).map_or(Ok(()), Err)
}

fn unresolved_volume(spec: &ServiceSpec) -> Option<UnresolvedVolume> {
    let source = local_volume_sources(&spec.task_template).find(|source| resolve_name(source, None, &spec.name, 1).is_none())?;
    (!spec.mode.is_global()).then(|| UnresolvedVolume(source.to_owned()))
}

/// Warns if a task of the service can start without its data. The label `false` accepts that, and a constraint to one node prevents it.
#[must_use]
pub fn volume_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
    if owner.mode.is_global() || sticky_label(&spec.labels).is_some() {
        return None;
    }
    if is_sticky(state, owner) {
        return unresolved_volume(spec).map(|error| error.to_string());
    }
    let is_bound = |name: String| {
        let mut sticky = state.services().filter(|other| !other.current.spec.mode.is_global() && is_sticky(state, &other.current.spec));
        state.volumes().named(&name).is_some_and(|volume| volume.is_pinned)
            || sticky.any(|other| own_volumes(state, other.current.template, 1).any(|own| own == name))
    };
    let resolve = |source: &str| resolve_name(source, None, &spec.name, 1);
    let sources: Vec<&str> = local_volume_sources(&spec.task_template).filter(|source| resolve(source).is_some()).collect();
    if sources.is_empty() || is_constrained_to_one_node(state, owner) || sources.iter().copied().filter_map(resolve).any(is_bound) {
        return None;
    }
    Some(format!(
        "a task that changes its node starts without the data in {}: set the label {STICKY_LABEL}=true, or false to accept that",
        sources.join(", ")
    ))
}

fn is_constrained_to_one_node(state: &State, spec: &ServiceSpec) -> bool {
    let constraints = spec.task_template.placement.as_ref().and_then(|placement| parse_constraints(&placement.constraints).ok());
    constraints.is_some_and(|all| !all.is_empty() && state.nodes().filter(|node| all.iter().all(|c| c.matches(node))).count() <= 1)
}

/// Returns the volumes that must already exist on the task's node, each with the time of its record.
#[must_use]
pub fn existing_volumes(state: &State, task: &Task) -> BTreeMap<String, Timestamp> {
    if task.status.state >= TaskState::Running || state.volumes().iter().len() == 0 {
        return BTreeMap::new();
    }
    let required = |name: String| {
        let volume = state.volumes().named(&name)?;
        let copy = volume.copies.get(&task.node_id?).filter(|copy| copy.state == CopyState::InUse)?;
        VolumeRecords::new(state).binds(volume, owner_of(state, task.service_id?)?).then_some((name, copy.recorded_at))
    };
    own_volumes(state, task.spec, task.slot).filter_map(required).collect()
}

/// Whether the task, or the primary of a sidecar, is a successor that waits on the target of a move.
#[must_use]
pub fn awaits_volumes(state: &State, task: &Task) -> bool {
    let task = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    let brings_volume = |moving: &VolumeMove| {
        task.node_id == Some(moving.target) && !slot_volumes(state, task.spec, task.slot).is_disjoint(&moving.volumes)
    };
    task.slot > 0 && task.desired_state == TaskState::Ready && state.volumes().active_moves().any(|moving| brings_volume(moving))
}

/// Returns where the slots of these services have their data. A task that waits for a node counts too, and so does the next run of a
/// schedule. The list for a node omits the services whose label accepts the loss of that node.
pub fn volume_uses<'a>(state: &State, services: impl Iterator<Item = &'a Service>, on_node: Option<NodeId>) -> Vec<VolumeUse> {
    let records = VolumeRecords::new(state);
    let mut uses = Vec::new();
    let slots = services.flat_map(|service| {
        let tasks = state.tasks_of_service(service.id).filter(|task| is_desired(task));
        let next_run = service.schedule.as_ref().map(|_| (service.id, service.current.template, 1, None));
        tasks.map(move |task| (service.id, task.spec, task.slot, lasting_slot(task))).chain(next_run)
    });
    for (service, spec, number, slot) in slots {
        let volumes: Vec<_> = slot_volumes(state, spec, number).iter().filter_map(|name| state.volumes().named(name)).collect();
        let Some(owner) = owner_of(state, service) else { continue };
        let service = &owner.current.spec.name;
        let sticky = volumes.iter().any(|volume| records.binds(volume, owner));
        if on_node.is_some() && !sticky && sticky_label(&owner.current.spec.labels) == Some(false) {
            continue;
        }
        for volume in volumes {
            let copies = volume.current_copies().filter(|(node, _)| on_node.is_none_or(|only| only == *node));
            // A job that has not run yet takes the only copy.
            let has_no_choice = sticky && volume.current_copies().nth(1).is_none();
            let own = copies
                .filter(|(_, copy)| slot.map_or(has_no_choice || copy.slots.contains_key(service), |slot| copy.has_slot(service, slot)));
            uses.extend(own.map(|(_, copy)| VolumeUse {
                volume: volume.name.clone(),
                service: service.clone(),
                slot: slot.unwrap_or(0),
                node: copy.hostname.clone(),
                sticky,
            }));
        }
    }
    uses.sort_by(|a, b| (&a.service, a.slot, &a.volume, &a.node).cmp(&(&b.service, b.slot, &b.volume, &b.node)));
    uses.dedup();
    uses
}

#[must_use]
pub fn move_status(state: &State, volume_move: &VolumeMove, copied_bytes: u64) -> VolumeMoveStatus {
    VolumeMoveStatus {
        id: volume_move.id,
        volumes: volume_move.volumes.iter().cloned().collect(),
        source: state.hostname(volume_move.source),
        target: state.hostname(volume_move.target),
        phase: volume_move.phase,
        error: volume_move.error.clone(),
        copied_bytes,
        started_at: volume_move.started_at,
    }
}

//! Describes the volumes of tasks and services for the dispatcher and the API.

use super::{
    mounts::{hostname, is_global, is_sticky, own_volumes, owner_of, resolve_name, slot_volumes},
    records::VolumeRecords,
};
use crate::{constraint::parse_constraints, predicates::is_desired};
use swarm_state::{CopyState, State, Task, VolumeMove};
use swarm_types::{
    NodeId, ServiceSpec, TaskState,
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
    (!is_global(spec)).then(|| UnresolvedVolume(source.to_owned()))
}

/// Warns if a task of the service can start without its data. The label `false` accepts that, and a constraint to one node prevents it.
#[must_use]
pub fn volume_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
    if is_global(owner) || sticky_label(&spec.labels).is_some() {
        return None;
    }
    if is_sticky(state, owner) {
        return unresolved_volume(spec).map(|error| error.to_string());
    }
    let is_bound = |name: String| {
        let mut sticky = state.services().filter(|other| !is_global(&other.current.spec) && is_sticky(state, &other.current.spec));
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

/// Returns the volumes that must already exist on the task's node.
#[must_use]
pub fn existing_volumes(state: &State, task: &Task) -> Vec<String> {
    if task.status.state >= TaskState::Running || state.volumes().iter().len() == 0 {
        return Vec::new();
    }
    let must_exist = |name: &str| {
        let volume = state.volumes().named(name)?;
        Some(
            volume.state_on(task.node_id?)? == CopyState::InUse
                && VolumeRecords::new(state).binds(volume, owner_of(state, task.service_id?)?),
        )
    };
    own_volumes(state, task.spec, task.slot).filter(|name| must_exist(name) == Some(true)).collect()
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

/// Returns where the slots of these tasks have their data. A task that waits for a node counts too.
pub fn volume_uses<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>, on_node: Option<NodeId>) -> Vec<VolumeUse> {
    let records = VolumeRecords::new(state);
    let mut uses = Vec::new();
    for task in tasks.filter(|task| is_desired(task)) {
        let volumes: Vec<_> = slot_volumes(state, task.spec, task.slot).iter().filter_map(|name| state.volumes().named(name)).collect();
        let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else { continue };
        let service = &owner.current.spec.name;
        let slot = super::records::lasting_slot(task);
        let sticky = volumes.iter().any(|volume| records.binds(volume, owner));
        for volume in volumes {
            let copies = volume.current_copies().filter(|(node, _)| on_node.is_none_or(|only| only == *node));
            let own = copies.filter(|(_, copy)| slot.map_or(copy.slots.contains_key(service), |slot| copy.has_slot(service, slot)));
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
        source: hostname(state, volume_move.source),
        target: hostname(state, volume_move.target),
        phase: volume_move.phase,
        error: volume_move.error.clone(),
        copied_bytes,
        started_at: volume_move.started_at,
    }
}

//! Tells a node whether it keeps the volume of an image's `VOLUME` for the next task of its slot.
//!
//! For example, `cache.1` fails over from n1 to n2, and returns to n1 a day later. The node still has
//! the old volume. The time of the slot's arrival tells it that those files are stale.
//!
//! The cluster records no copy of such a volume, so it pins no slot and has no backup. `homes` only
//! remembers its node.

mod homes;

use super::anonymous::{has_lasting_slot, keeps_anonymous_volumes};
use std::time::Duration;
use swarm_specs::predicates::{is_live, starts_first};
use swarm_state::{Service, State, Task};
use swarm_types::{
    Mount, TaskSpec, TaskState, Timestamp,
    access::stack_of,
    anonymous_volumes::{
        AnonymousOwner, FIRST_START_TIMEOUT, ImageVolumeRules, LEFT_VOLUME_DAYS, anonymous_label,
        clean_target,
    },
    claims::{DISPOSABLE_LABEL, disposable_targets},
};

/// Whether the nodes keep the volumes of the service's image, as they do without a label.
#[must_use]
pub fn keeps_image_volumes(state: &State, service: &Service) -> bool {
    anonymous_label(&service.current.spec.labels) != Some(AnonymousOwner::Task)
        && !keeps_anonymous_volumes(state, service)
}

/// Returns `None` if the node keeps no such volume for the task, or has created its container.
#[must_use]
pub fn image_volume_rules(state: &State, task: &Task) -> Option<ImageVolumeRules> {
    if task.status.state >= TaskState::Starting {
        return None;
    }

    let service = state.service(task.service_id?)?;
    if !keeps_image_volumes(state, service) || !has_lasting_slot(state, task) {
        return None;
    }

    let primary = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    let disposable = disposable_targets(&service.current.spec.labels);
    Some(ImageVolumeRules {
        disposable: disposable.map(clean_target).collect(),
        starts_first: may_start_first(state, primary),
        arrived_at: arrival_time(primary),
    })
}

/// The node reports this when the writer exits at the latest, and so before a successor starts on
/// its files.
#[must_use]
pub fn has_used_image_volume(task: &Task) -> bool {
    task.status.container_status.as_ref().is_some_and(|container| container.has_image_volume)
}

/// Returns when the slot came to the task's node from another one, or zero if it never did.
pub fn arrival_time(task: &Task) -> Timestamp {
    match task.image_volume_home.as_deref() {
        None => Timestamp::default(),
        Some(home) if task.node_id == Some(home.node) => home.arrived_at,
        Some(_) => task.created_at,
    }
}

fn may_start_first(state: &State, primary: &Task) -> bool {
    // The new sidecar of a running primary follows the stop of the old one.
    if primary.running_since.is_some() || primary.handover_source().is_some() {
        return false;
    }

    // A drain that is cancelled may place the successor beside the task that it was to move.
    let is_moving = primary.moving_until(primary.created_at).is_some();
    let service = primary.service_id.and_then(|id| state.service(id));
    let overlaps = is_moving || service.is_some_and(|service| starts_first(service));
    overlaps && list_predecessors(state, primary).next().is_some()
}

/// Returns the other live tasks of the slot on the task's node.
fn list_predecessors<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Task> {
    let on_node = task.node_id.into_iter().flat_map(|node| state.tasks_of_node(node));
    on_node.map(|other| &**other).filter(|other| {
        let is_of_slot = other.service_id == task.service_id && other.slot == task.slot;
        is_of_slot && other.id != task.id && is_live(other)
    })
}

/// Warns if an update gives the new tasks other volumes than the old ones have from their image.
pub(super) fn warn_of_image_volume(state: &State, service: &Service) -> Option<String> {
    if !keeps_image_volumes(state, service) {
        return Some(format!(
            "the new tasks start without the data in an anonymous volume: \
             mount a named volume there, or list the path in the label {DISPOSABLE_LABEL}"
        ));
    }

    let cause = if starts_first(service) {
        "with the order start-first the new tasks start"
    } else if changes_node_or_mounts(state, service) {
        "a task that changes its node, or gets a mount at that path, starts"
    } else {
        return None;
    };

    Some(format!(
        "{cause} without the data in an anonymous volume that the image declares; its node keeps \
         that for {LEFT_VOLUME_DAYS} days"
    ))
}

fn changes_node_or_mounts(state: &State, service: &Service) -> bool {
    let new = &service.current.spec.task_template;
    let live = state.tasks_of_service(service.id).filter(|task| is_live(task));

    live.filter_map(|task| state.spec(task.spec)).any(|old| {
        constraints(&old.template) != constraints(new) || mounts(&old.template) != mounts(new)
    })
}

fn constraints(template: &TaskSpec) -> &[String] {
    template.placement.as_ref().map_or(&[], |placement| &placement.constraints)
}

fn mounts(template: &TaskSpec) -> &[Mount] {
    template.container_spec.as_ref().map_or(&[], |container| &container.mounts)
}

/// Returns the timeout of the task's deployment, if that exceeds [`FIRST_START_TIMEOUT`]. Returns
/// zero if the task's predecessor runs on the same mounts, which are then not new even if empty.
#[must_use]
pub fn first_start_timeout(state: &State, task: &Task) -> Option<Duration> {
    if task.status.state >= TaskState::Starting {
        return None;
    }

    let own_mounts = mounts(&state.spec(task.spec)?.template);
    let has_own_mounts = |other: &Task| {
        state.spec(other.spec).is_some_and(|spec| mounts(&spec.template) == own_mounts)
    };
    if !own_mounts.is_empty()
        && list_predecessors(state, task).any(|other| other.is_running() && has_own_mounts(other))
    {
        return Some(Duration::ZERO);
    }

    let service = state.service(task.service_id?)?;
    let stack = state.stacks().named(stack_of(&service.current.spec.labels)?)?;
    let timeout = Duration::from_secs(stack.deployment.timeout_seconds);
    if timeout > FIRST_START_TIMEOUT { Some(timeout) } else { None }
}

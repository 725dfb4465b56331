//! Brings a slot back to the node that keeps the volume of its image's `VOLUME`.
//!
//! For example, `db.1` has written in such a volume on n1, and crashes. Its next task goes to n1,
//! although n2 has fewer tasks, and also after the sixth crash or a `stack rm`. The volume pins
//! nothing: if n1 is down, is drained or cannot start the task, the scheduler chooses another node.

use super::{
    ASSIGNED, Group, assign, failing_nodes, filters::PlacementRequest, keep_pending,
    volumes::will_fit, wait_reason::WaitReason,
};
use crate::{
    planning_pass::PlanningPass,
    sidecars::{is_sidecar_service, sidecars_of},
    slots::{ServiceView, SlotKey},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::image_volumes::{
    arrival_time, has_used_image_volume, keeps_image_volumes,
};
use swarm_specs::predicates::{is_live, is_on_node, is_replica, starts_first};
use swarm_state::{Service, Task};
use swarm_types::{NodeId, ServiceId, TaskState, anonymous_volumes::ImageVolumeHome};

/// Stores the home of each slot, because a removal or a scale-down deletes all its tasks.
pub(crate) fn record_homes(
    pass: &mut PlanningPass<'_>,
    service: &Service,
    keys: &BTreeSet<SlotKey>,
) {
    if !may_tasks_show_homes(pass, service) {
        return;
    }

    for &key in keys {
        // A sidecar follows its primary, and a global task has no choice.
        let SlotKey::Number(slot) = key else { continue };
        let tasks = pass.tasks(service.id, key);
        let replicas = tasks.iter().filter(|task| !task.is_canary());
        if let Some(home) = find_last_home(pass, service, replicas)
            && pass.volumes.record_image_home(service, slot, home)
        {
            // The batch may fail.
            pass.dirty_set.mark_slot(service.id, key);
        }
    }
}

/// Hands the home of each slot on to its new task, because the task history is limited.
pub(super) fn inherit_homes(pass: &mut PlanningPass<'_>, id: ServiceId, tasks: &mut Group) {
    let state = pass.state;
    let Some(service) = state.service(id) else { return };
    if is_sidecar_service(state, id) {
        return;
    }

    let recorded = pass.volumes.image_homes(service).cloned().unwrap_or_default();
    if recorded.is_empty() && !may_tasks_show_homes(pass, service) {
        return;
    }

    for (key, task) in tasks {
        let SlotKey::Number(slot) = *key else { continue };

        let of_slot = pass.tasks(id, *key);
        let earlier = of_slot.iter().filter(|other| other.id != task.id);
        let home = match find_last_home(pass, service, earlier) {
            Some(home) => Some(home),
            // The slot returns after `stack rm` or a scale-down.
            None if is_replica(task) && !task.is_canary() => recorded.get(&slot).copied(),
            None => None,
        };
        if home.is_none() || home.as_ref() == task.image_volume_home.as_deref() {
            continue;
        }

        let home = home.map(Box::new);
        pass.edit(id, *key, task.id, |task| task.image_volume_home.clone_from(&home));
        Arc::make_mut(task).image_volume_home = home;
    }
}

/// Spares a service without such volumes a look at each slot.
fn may_tasks_show_homes(pass: &PlanningPass<'_>, service: &Service) -> bool {
    let has_sidecars = sidecars_of(pass.state, service.id).next().is_some();
    has_sidecars || pass.views.get(&service.id).is_some_and(ServiceView::has_image_volumes)
}

/// Takes tasks of one slot, oldest first.
fn find_last_home<'t>(
    pass: &PlanningPass<'_>,
    service: &Service,
    tasks: impl Iterator<Item = &'t Arc<Task>>,
) -> Option<ImageVolumeHome> {
    // The removed task of a node that is down outlasts its successors, and has older files.
    let mut tasks = Vec::from_iter(tasks.filter(|task| task.desired_state < TaskState::Remove));

    // With start-first, an old task outlives its failed successor.
    if tasks.len() > 1 && starts_first(service) {
        tasks.sort_by_key(|task| (is_live(task), task.updated_at));
    }

    for task in tasks.into_iter().rev() {
        if let Some(node) = task.node_id
            && uses_image_volume(pass, task)
        {
            return Some(ImageVolumeHome { node, arrived_at: arrival_time(task) });
        }
        if let Some(home) = &task.image_volume_home {
            return Some(**home);
        }
    }

    None
}

/// Whether the task or one of its sidecars runs on a kept volume, or has written in one.
fn uses_image_volume(pass: &PlanningPass<'_>, task: &Task) -> bool {
    if has_used_image_volume(task) {
        return true;
    }

    let Some(service) = task.service_id else { return false };
    sidecars_of(pass.state, service)
        .filter_map(|sidecar| pass.views.get(&sidecar.id))
        .flat_map(|view| view.tasks(SlotKey::Primary(task.id)))
        .any(|sidecar| has_used_image_volume(sidecar))
}

/// Places the tasks whose home can run them, or lets them wait for their predecessor there. Returns
/// the others.
pub(super) fn place_at_homes(
    pass: &mut PlanningPass<'_>,
    request: &PlacementRequest<'_>,
    tasks: Group,
    reasons: &mut BTreeMap<String, usize>,
) -> Group {
    let service = request.service;
    if tasks.iter().all(|(_, task)| task.image_volume_home.is_none()) {
        return tasks;
    }

    let failing = failing_nodes(pass, service, request.template.spec.id);
    let accepting = request.accepting_full_disk();
    let mut others = Group::new();
    for (key, task) in tasks {
        let Some(node) = find_usable_home(pass, key, &task, &failing) else {
            others.push((key, task));
            continue;
        };

        if let Ok(generic) = accepting.check(node, pass.loads) {
            assign(pass, service, key, task.id, (node, generic), ASSIGNED);
        } else if will_fit(pass, request, &task, node) {
            let host = pass.state.hostname(node);
            let text = format!("the volume of the image is on node {host}, which is not free yet");
            keep_pending(pass, service, key, &task, &WaitReason::volume(None, text), reasons);
        } else {
            others.push((key, task));
        }
    }

    others
}

/// Returns the node on which the task would get the kept volume of its slot.
pub(super) fn find_usable_home(
    pass: &PlanningPass<'_>,
    key: SlotKey,
    task: &Task,
    failing: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let node = task.image_volume_home.as_ref()?.node;
    let service = pass.state.service(task.service_id?)?;

    // Beside its predecessor, the task gets a new volume on any node.
    if !keeps_image_volumes(pass.state, service) || starts_beside_predecessor(pass, key, task) {
        return None;
    }

    let is_unfit = failing.contains(&node) && !has_last_task_used_volume(pass, key, task);
    if is_unfit { None } else { Some(node) }
}

/// A crash on written data says nothing against the node. A task that is rejected, or that fails
/// without a write, may fare better on another one.
fn has_last_task_used_volume(pass: &PlanningPass<'_>, key: SlotKey, new: &Task) -> bool {
    let Some(service) = new.service_id else { return false };

    let slot = pass.tasks(service, key);
    let last = slot.iter().rfind(|task| task.id != new.id && task.node_id.is_some());
    last.is_some_and(|task| uses_image_volume(pass, task))
}

/// Whether an earlier task of the slot stops only after the start of this one, as with start-first.
fn starts_beside_predecessor(pass: &PlanningPass<'_>, key: SlotKey, new: &Task) -> bool {
    let Some(service) = new.service_id else { return false };

    let keeps_running = |task: &Arc<Task>| {
        is_live(task) && is_on_node(task) && new.handover_source() != Some(task.id)
    };
    pass.tasks(service, key).iter().any(keeps_running)
}

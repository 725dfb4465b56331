//! Describes the volumes of tasks and services for the API.

use super::{
    contents::{CopyContents, SlotCopy},
    mount_plan::DataPlacement,
    mounts::{accepts_loss, lasting_slot, mounting_tasks, owner_of},
    records::VolumeRecords,
};
use std::collections::BTreeSet;
use swarm_specs::predicates::is_desired;
use swarm_state::{Service, State, VolumeMove};
use swarm_types::{
    NodeId,
    claims::CopyCondition,
    volumes::{GlobalVolumeUse, VolumeMoveStatus, VolumeRestoreStatus, VolumeUse},
};

/// Returns where the slots of these services have their data. A task that waits for a node counts
/// too, and so does the next run of a schedule. The list for a node omits the services whose label
/// accepts the loss of that node.
pub fn volume_uses<'a>(
    state: &State,
    services: impl Iterator<Item = &'a Service>,
    on_node: Option<NodeId>,
) -> Vec<VolumeUse> {
    let records = VolumeRecords::new(state);
    let mut uses = Vec::new();

    let slots = services.flat_map(|service| {
        let tasks = state.tasks_of_service(service.id).filter(|task| is_desired(task));
        let next_run =
            service.schedule.as_ref().map(|_| (service.id, service.current.template, 1, None));
        tasks
            .map(move |task| (service.id, task.spec, task.slot, lasting_slot(task)))
            .chain(next_run)
    });

    for (service, spec, number, slot) in slots {
        let Some(owner) = owner_of(state, service) else { continue };
        let service = &owner.current.spec.name;

        let plans = records.plan_mounts(owner, spec, number);
        let is_sticky = plans.iter().any(|plan| plan.placement == DataPlacement::Sticky);
        if on_node.is_some() && !is_sticky && accepts_loss(&owner.current.spec) {
            continue;
        }

        for plan in plans {
            let Some(volume) = state.volumes().named(&plan.name) else { continue };
            let may_wait = is_sticky || plan.placement == DataPlacement::WithFiles;

            let copies = volume
                .current_copies()
                .filter(|(node, _)| on_node.is_none_or(|only| only == *node));
            // A job that has not run yet takes the only copy.
            let has_no_choice = may_wait && volume.homes().nth(1).is_none();
            let own = copies.filter(|(_, copy)| match slot {
                Some(slot) => copy.has_slot(service, slot),
                None => has_no_choice || copy.slots.contains_key(service),
            });

            for (node, copy) in own {
                let of_slot =
                    SlotCopy { service: owner.id, slot: number, name: &plan.name, node, copy };
                // The judgement reads all tasks of the node.
                let matters = may_wait || on_node.is_some();
                let has_files = matters && of_slot.judge_contents(state) == CopyContents::Files;
                let awaits_start = on_node.is_some() && may_wait && of_slot.awaits_start(state);

                // A drain leaves nothing behind in an empty copy, unless it interrupts a start.
                let is_home = volume.homes().any(|(home, _)| home == node);
                let is_left_empty = on_node.is_some() && !is_sticky && !has_files;
                if !awaits_start && (!is_home || is_left_empty) {
                    continue;
                }

                let is_unchecked = awaits_start || copy.condition == CopyCondition::Unchecked;
                uses.push(VolumeUse {
                    volume: volume.name.clone(),
                    service: service.clone(),
                    slot: slot.unwrap_or(0),
                    node: copy.hostname.clone(),
                    sticky: is_sticky || awaits_start || may_wait && has_files,
                    is_unchecked: on_node.is_some() && !is_sticky && is_unchecked,
                });
            }
        }
    }

    uses.sort_by(|a, b| {
        (&a.service, a.slot, &a.volume, &a.node).cmp(&(&b.service, b.slot, &b.volume, &b.node))
    });
    uses.dedup();
    uses
}

/// Returns the global services that mount the data of a restore on its targets. No record lists
/// them, so their tasks decide. A primary stands for its sidecars.
#[must_use]
pub fn global_uses(state: &State, restore: &VolumeMove) -> Vec<GlobalVolumeUse> {
    let mut users = BTreeSet::new();
    for part in restore.parts() {
        for task in mounting_tasks(state, &part.volumes, part.target) {
            // A task that has ended for good still holds its slot, and the restore replaces it.
            let holds_slot = is_desired(task) || !task.has_given_up_slot();
            let Some(service) = task.service_id.and_then(|id| state.service(id)) else { continue };

            let owner = &state.primary_of(&service.current.spec).unwrap_or(service).current.spec;
            if holds_slot && owner.mode.global.is_some() {
                users.insert((owner.name.clone(), part.target));
            }
        }
    }

    users.into_iter().map(|(service, node_id)| GlobalVolumeUse { service, node_id }).collect()
}

/// Lists the nodes of all members in `source` and `target`.
#[must_use]
pub fn move_status(state: &State, volume_move: &VolumeMove, copied_bytes: u64) -> VolumeMoveStatus {
    let parts = volume_move.parts();
    let sources = Vec::from_iter(parts.iter().map(|part| name_source_node(state, part)));
    let targets = Vec::from_iter(parts.iter().map(|part| state.hostname(part.target)));

    let oldest = volume_move.snapshots().map(|snapshot| snapshot.taken_at).min();
    let sizes = volume_move.snapshots().map(|snapshot| snapshot.bytes);
    let total_bytes = sizes.fold(0, u64::saturating_add);

    VolumeMoveStatus {
        id: volume_move.id,
        volumes: volume_move.all_volumes().into_iter().collect(),
        source: sources.join(", "),
        target: targets.join(", "),
        phase: volume_move.phase,
        error: volume_move.error.clone(),
        copied_bytes,
        started_at: volume_move.started_at,
        restore: oldest.map(|taken_at| VolumeRestoreStatus { taken_at, total_bytes }),
    }
}

fn name_source_node(state: &State, part: &VolumeMove) -> String {
    let is_removed = state.node(part.source).is_none();
    let copy =
        part.volumes.iter().find_map(|name| state.volumes().named(name)?.copies.get(&part.source));

    match copy {
        Some(copy) if is_removed => copy.hostname.clone(),
        _ => state.hostname(part.source),
    }
}

//! Decides which tasks a service has: creates, restarts, updates, stops and deletes them.
//!
//! For each dirty service, `reconcile_service` ends lost tasks, reconciles the slots, scales,
//! begins replacements, judges the update and trims the task history, in this order. The
//! orchestrator chooses no nodes and no addresses.

pub(crate) mod affinity;
pub(crate) mod causes;
mod eligibility;
mod job;
pub(crate) mod orphans;
pub(crate) mod quorum;
pub(crate) mod reaper;
mod reload;
pub(crate) mod replacement;
mod scaling;
mod scheduled_job;
mod service_pass;
mod slot;
mod steady_state;
mod update;

pub use affinity::nodes_excluded_by_affinity;
pub use reaper::tasks_per_slot;
pub use replacement::in_place::{changes_restart_permits, confirmed_exit, restart_permit};
pub use replacement::{
    lost_files::{describe_file_loss, has_container_files, predict_file_losses},
    settings::UpdateSettings,
    stop::plan_job_cancellation,
};

use crate::{
    allocator::reservations::{has_sticky_slots, record_slot_addresses},
    dirty_set::DirtySlots,
    plan::Progress,
    planning_pass::PlanningPass,
    rollbacks::missing_rotations,
    scheduler::image_volumes,
    slots::SlotKey,
};
use service_pass::ServicePass;
use std::collections::BTreeSet;
use swarm_data::volumes::anonymous::{first_kept_mount, keeps_anonymous_volumes};
use swarm_state::plan_stale_claims;
use swarm_types::ServiceId;
use swarm_types::claims::DataClaim;
use update::canary;

/// Bounds the size of a batch. The next pass records the anonymous volumes of the further slots.
const RECORDED_SLOTS_PER_PASS_MAX: usize = 64;

/// After [`Progress::Partial`], `dirty` holds the slots that the next pass must reconcile.
pub(crate) fn reconcile_service(
    planning: &mut PlanningPass<'_>,
    id: ServiceId,
    dirty: &mut DirtySlots,
) -> Progress {
    let Some(service) = planning.state.service(id) else {
        return remove_deleted_service(planning, id, dirty);
    };

    let is_global = service.current.spec.mode.is_global();
    let mut pass = ServicePass::new(planning, id, is_global);
    if record_anonymous_volumes(&mut pass, dirty) {
        // The mounts of a slot come from the stored records, so no successor may precede them.
        return Progress::Partial;
    }
    record_volumes(&mut pass, dirty);
    affinity::hold_pending_tasks(&mut pass);

    if let Some(schedule) = &pass.service().schedule {
        return scheduled_job::reconcile_scheduled_job(&mut pass, schedule);
    }
    if pass.is_job {
        return job::reconcile_job(&mut pass, dirty);
    }

    for (task, is_stale) in plan_stale_claims(pass.planning.state, service) {
        pass.edit(SlotKey::of(task), task.id, |task| task.set_stale_claim(is_stale));
    }

    let mut keys = pass.dirty_keys(dirty);
    image_volumes::record_homes(pass.planning, service, &keys);

    keys.extend(causes::drain::drained_slots(&pass));
    keys.extend(pass.view.into_iter().flat_map(|view| view.relocations()));
    keys.extend(pass.view.into_iter().flat_map(|view| view.handovers()));
    keys.extend(pass.view.into_iter().flat_map(|view| view.canaries()));
    keys.retain(|key| !pass.is_held_by_volume_move(*key));
    keys.retain(|key| !steady_state::is_steady(&mut pass, *key));

    let Some(mut keys) = detect_failures(&mut pass, keys) else { return Progress::Partial };
    if has_sticky_slots(pass.planning.state, service) {
        for key in pass.dirty_keys(dirty) {
            record_slot_addresses(pass.planning, id, key);
        }
    }

    if missing_rotations(pass.planning.state, &pass.service()).is_some() {
        // This pass stores the template of the rollback, and the next one creates its tasks.
        return Progress::Complete;
    }

    canary::stop_surplus(&mut pass);
    for key in &keys {
        if pass.is_full() {
            return Progress::Partial;
        }
        reload::reload_slot(&mut pass, *key);
        slot::reconcile_slot(&mut pass, *key);
        replacement::deferred_stop::advance_slot(&mut pass, *key);
    }

    let scaled = if pass.is_global { Progress::Complete } else { scaling::scale(&mut pass, &keys) };
    let updated = update::progress::advance_update(&mut pass, &keys);
    let begun = causes::begin_replacements(&mut pass);
    update::progress::judge_update(&mut pass);
    if pass.service().canary.is_none() {
        // The update may have ended in this pass.
        canary::stop_surplus(&mut pass);
    }

    if pass.service().rollout.is_some() {
        keys.extend(pass.planning.edited_slots(id));
    }
    let reaped = keys.into_iter().map(|key| reaper::reap(&mut pass, key)).max();
    scaled.max(updated).max(begun).max(reaped.unwrap_or(Progress::Complete))
}

/// Returns whether a record changed.
fn record_anonymous_volumes(pass: &mut ServicePass<'_, '_>, dirty: &DirtySlots) -> bool {
    let service = pass.service();
    if !keeps_anonymous_volumes(pass.planning.state, &service) {
        return false;
    }

    let now = pass.planning.now;
    let mut changed_slots = 0;
    for key in pass.dirty_keys(dirty) {
        let tasks = pass.tasks(key);
        let records = &mut pass.planning.volumes;
        if records.record_anonymous_volumes(&service, &tasks, now)
            || records.record_compose_volumes(&service, &tasks, now)
        {
            changed_slots += 1;
        }
        if changed_slots == RECORDED_SLOTS_PER_PASS_MAX {
            break;
        }
    }

    changed_slots > 0
}

/// Runs before the pass stops a task, so that its successor finds the record.
fn record_volumes(pass: &mut ServicePass<'_, '_>, dirty: &DirtySlots) {
    let has_data_with_home = pass
        .service()
        .active_specs()
        .flat_map(|stored| DataClaim::of_spec(&stored.spec))
        .any(DataClaim::has_home);
    if !has_data_with_home && first_kept_mount(pass.planning.state, &pass.service()).is_none() {
        return;
    }

    // A removed slot may have lost its last task before this pass. Only a task that shared its copy
    // can then take it out of the record.
    let mut keys = pass.dirty_keys(dirty);
    if keys.iter().any(|key| matches!(key, SlotKey::Number(_)) && pass.tasks(*key).is_empty()) {
        keys = pass.all_slots();
    }

    for key in keys {
        let tasks = pass.tasks(key);
        if pass.planning.volumes.record_slot(&tasks, pass.planning.now) {
            // The batch may fail.
            pass.planning.dirty_set.mark_slot(pass.id, key);
        }
    }
}

/// Ends the lost tasks of these slots and counts the failures of a running update. Returns the
/// slots to reconcile, or `None` if the pass is full.
fn detect_failures(
    pass: &mut ServicePass<'_, '_>,
    keys: BTreeSet<SlotKey>,
) -> Option<BTreeSet<SlotKey>> {
    let template = pass.service().current.template;
    for key in &keys {
        if pass.is_full() {
            return None;
        }

        orphans::end_lost_tasks(pass, *key);
        update::verdict::monitor_slot(pass, *key);
        canary::monitor_slot(pass, *key);
        if pass.service().current.template != template {
            // A rollback has started. The previous spec may need other nodes, so all slots are
            // checked again. This recurses only once, because a rollback is never rolled back.
            let all = pass.dirty_keys(&DirtySlots { all: true, slots: keys });
            return detect_failures(pass, all);
        }
    }

    Some(keys)
}

/// Takes each slot out of `dirty`, so that the passes over a large service do not visit the same
/// slots again.
fn remove_deleted_service(
    planning: &mut PlanningPass<'_>,
    id: ServiceId,
    dirty: &mut DirtySlots,
) -> Progress {
    let mut pass = ServicePass::new(planning, id, false);
    if dirty.all {
        *dirty = DirtySlots { all: false, slots: pass.dirty_keys(dirty) };
    }

    while let Some(key) = dirty.slots.first().copied() {
        if pass.is_full() {
            return Progress::Partial;
        }

        dirty.slots.remove(&key);
        let tasks = pass.tasks(key);
        if pass.planning.volumes.record_starts(&tasks) {
            // The batch may fail.
            pass.planning.dirty_set.mark_slot(id, key);
        }

        pass.remove_all(key);
        orphans::end_lost_tasks(&mut pass, key);
        pass.remove_all(key);
    }

    Progress::Complete
}

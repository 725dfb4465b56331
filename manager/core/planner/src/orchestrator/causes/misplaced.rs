//! Wants a replacement for each replica whose node breaks a rule about another service, or cannot
//! hold a new sidecar.

use crate::{
    orchestrator::{
        affinity::misplaced_slots,
        replacement::{
            relocation::movable_task,
            request::{OnFailure, Replacement, Urgency},
            settings::UpdateSettings,
        },
        service_pass::ServicePass,
    },
    sidecars::outgrown_slots,
};
use swarm_specs::defaults::FAILURE_WINDOW;
use swarm_types::placement::TaskMoveState;

/// A running update goes first, and so does the planned move of a rebalance.
pub(super) fn find(pass: &mut ServicePass<'_, '_>) -> Vec<Replacement> {
    let service = pass.service();
    if pass.is_global || service.rollout.is_some() {
        return Vec::new();
    }

    let mut misplaced = outgrown_slots(pass.planning, &service);
    misplaced.extend(misplaced_slots(pass));

    let mut replacements = Vec::new();
    for (key, due) in misplaced {
        let Some(task) = movable_task(pass, key) else { continue };
        let due = match task.relocation_state() {
            Some(TaskMoveState::Waiting) => continue,
            Some(TaskMoveState::Failed) => due.max(task.updated_at.after(FAILURE_WINDOW)),
            _ => due,
        };
        if pass.planning.now < due {
            pass.recheck_at(due, key);
            continue;
        }

        // The stop may write a first file, which the successor must not leave behind.
        let may_fill_volume = pass.planning.volumes.find_unsettled_copy(&task).is_some();
        let start_first = UpdateSettings::for_move(pass.planning.state, &service).start_first;

        replacements.push(Replacement {
            key,
            urgency: Urgency::Optional,
            parallelism: UpdateSettings::of(&service).parallelism,
            start_first: start_first && !may_fill_volume,
            on_failure: OnFailure::KeepOld(None),
        });
    }

    replacements
}

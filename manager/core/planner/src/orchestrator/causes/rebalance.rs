//! Wants a replacement for each replica that a rebalance has marked.

use crate::{
    orchestrator::{
        replacement::{
            relocation::movable_task,
            request::{OnFailure, Replacement, Urgency},
            settings::{UpdateSettings, stops_first_in_rebalance},
        },
        service_pass::ServicePass,
    },
    slots::SlotKey,
};
use swarm_types::placement::TaskMoveState;

/// A running update goes first. Each move starts first, unless the task must not run twice.
pub(super) fn find(pass: &mut ServicePass<'_, '_>) -> Vec<Replacement> {
    let service = pass.service();
    if service.rollout.is_some() {
        return Vec::new();
    }

    let replace = |key: &SlotKey| {
        let task = movable_task(pass, *key)
            .filter(|task| task.relocation_state() == Some(TaskMoveState::Waiting))?;
        Some(Replacement {
            key: *key,
            urgency: Urgency::Optional,
            parallelism: UpdateSettings::of(&service).parallelism,
            start_first: !stops_first_in_rebalance(pass.planning.state, &service),
            on_failure: OnFailure::KeepOld(Some(task.rebalance_move()?)),
        })
    };
    pass.view.into_iter().flat_map(|view| view.relocations()).filter_map(replace).collect()
}

//! Wants a replacement for each replica on a drained node.
//!
//! Invariants:
//! - A drain starts a second writer of a slot's own storage only if the update policy says
//!   `start-first`.
//! - Only that policy runs a slot twice that serves no clients.

use crate::{
    orchestrator::{
        replacement::{
            overlap::may_outstay_drain,
            phase::SlotPhase,
            request::{OnFailure, Replacement, Urgency},
            settings::UpdateSettings,
        },
        service_pass::ServicePass,
    },
    slots::SlotKey,
};
use std::collections::BTreeSet;
use swarm_specs::predicates::is_desired;

/// Leaves an outdated task to the running update, which must judge its successor.
pub(super) fn find(pass: &mut ServicePass<'_, '_>) -> Vec<Replacement> {
    let mut keys = drained_slots(pass);
    let service = pass.service();
    keys.retain(|key| match SlotPhase::of(&pass.tasks(*key)) {
        SlotPhase::Steady(task) => {
            may_outstay_drain(pass, task) && !(service.rollout.is_some() && pass.is_outdated(task))
        }
        _ => false,
    });
    if keys.is_empty() {
        return Vec::new();
    }

    let UpdateSettings { parallelism, start_first, .. } =
        UpdateSettings::for_move(pass.planning.state, &service);
    let replace = |key| Replacement {
        key,
        urgency: Urgency::Eviction,
        parallelism,
        start_first,
        on_failure: OnFailure::Retry,
    };
    keys.into_iter().map(replace).collect()
}

/// Returns the slots with tasks on drained nodes. They are reconciled together, because each
/// finished move allows the next one.
pub(crate) fn drained_slots(pass: &ServicePass<'_, '_>) -> BTreeSet<SlotKey> {
    if pass.is_global || pass.is_job {
        return BTreeSet::new(); // Their tasks stop at once, without a handover.
    }

    let planning = &pass.planning;
    let id = pass.id;
    let nodes =
        planning.drained.iter().filter(|node| planning.loads.of_service_on(id, **node).all > 0);
    let tasks = nodes.flat_map(|node| planning.state.tasks_of_node(*node));
    tasks
        .filter(|task| task.service_id == Some(id) && is_desired(task))
        .map(|task| SlotKey::of(task))
        .collect()
}

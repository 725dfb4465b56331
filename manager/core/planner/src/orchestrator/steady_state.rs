//! Recognizes slots that need no reconciliation, so that a pass can skip them. Nearly all slots are
//! in this state.

use super::{
    affinity::admits_global_task, orphans, reaper, service_pass::ServicePass, slot::reconcile_slot,
};
use crate::slots::SlotKey;
use swarm_specs::{
    predicates::{is_desired, is_on_node, is_ready},
    template::violates_own_placement,
};
use swarm_types::TaskState;

/// Whether the slot has one current, correctly placed task and a history within its limit. A false
/// negative only costs time. A false positive would lose a decision.
pub(crate) fn is_steady(pass: &mut ServicePass<'_, '_>, key: SlotKey) -> bool {
    let steady = !pass.is_sidecar && pass.sidecar_count == 0 && has_steady_tasks(pass, key);
    // A move of volumes may have edited the slot earlier in the pass.
    if cfg!(debug_assertions) && steady && !pass.planning.is_edited(pass.id, key) {
        assert_steady(pass, key);
    }
    steady
}

/// Debug builds reconcile a steady slot anyway and assert that nothing changes.
fn assert_steady(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    orphans::end_lost_tasks(pass, key);
    reconcile_slot(pass, key);
    reaper::reap(pass, key);
    assert!(!pass.planning.is_edited(pass.id, key) && pass.is_taken(key), "{key:?} was not steady");
}

fn has_steady_tasks(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    let service = pass.service();
    let tasks = pass.tasks(key);
    let exceeds_history =
        pass.history_limit >= 0 && tasks.len() as u64 > pass.history_limit.unsigned_abs();
    if service.rollout.is_some() || exceeds_history {
        return false;
    }
    if tasks.iter().any(|task| task.has_open_relocation()) {
        return false;
    }

    let Some((task, history)) = tasks.split_last() else { return false };
    let has_history_ended = history
        .iter()
        .all(|t| t.status.state.is_terminal() && t.desired_state == TaskState::Shutdown);
    if !has_history_ended {
        return false;
    }

    let is_current = is_desired(task)
        && task.desired_state == TaskState::Running
        && !task.status.state.is_terminal()
        && !task.is_being_replaced()
        && !task.is_canary()
        && task.spec == service.spec_for(task).template;
    let awaits_scheduler = !pass.is_global && task.node_id.is_none();
    is_current && (is_well_placed(pass, task) || awaits_scheduler)
}

fn is_well_placed(pass: &ServicePass<'_, '_>, task: &swarm_state::Task) -> bool {
    let load = task.node_id.and_then(|id| pass.planning.loads.node(id));
    let Some(node) = load.and_then(|load| load.node.as_deref()) else { return false };

    is_on_node(task)
        && is_ready(node)
        && (!pass.is_global || admits_global_task(pass, node))
        && !violates_own_placement(task, node, pass.planning.templates)
        && !pass.planning.evicted.contains(&task.id)
}

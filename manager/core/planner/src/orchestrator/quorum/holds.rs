//! Asks the rosters about the stops of a pass, and stores the reason of each hold in its task.

use super::{
    group::owner_slot,
    observe::{is_left_by_update, is_working, must_leave_node, observe_rosters},
    roster::{Condition, StopEffect},
};
use crate::{
    orchestrator::{
        replacement::{phase::SlotPhase, request::Replacement},
        service_pass::ServicePass,
    },
    plan::Progress,
    planning_pass::PlanningPass,
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_data::volumes::mounts::slot_data;
use swarm_specs::predicates::{is_live, is_unschedulable};
use swarm_state::{Service, State, Task};
use swarm_types::{PIN_LABEL, PayloadVersionId, ServiceId};

impl ServicePass<'_, '_> {
    /// Returns why the task must not stop now. The tasks in `companions` stop in the same step.
    pub(crate) fn find_hold(&self, task: &Task, companions: &[SlotKey]) -> Option<String> {
        if self.member_group().is_none() || !is_working(self, task) {
            return None;
        }

        let tasks = self.tasks(SlotKey::of(task));
        let has_twin = tasks.iter().any(|other| other.id != task.id && is_working(self, other));
        let effect = if has_twin { StopEffect::KeepsMember } else { StopEffect::LosesMember };
        judge_without(self, task, effect, companions, Condition::StopsToo)
    }

    /// Holds a replacement before it begins, so that no deadline of a successor runs meanwhile.
    /// Returns whether it did.
    pub(crate) fn hold_replacement(&mut self, replacement: &Replacement) -> bool {
        if self.member_group().is_none() {
            return false;
        }
        let Some(task) = find_working_task(self, replacement.key) else { return false };

        let effect =
            if replacement.start_first { StopEffect::KeepsMember } else { StopEffect::LosesMember };
        let handovers = list_handovers(self);
        let Some(reason) = judge_without(self, &task, effect, &handovers, Condition::HandingOver)
        else {
            return false;
        };

        self.hold(&task, reason);
        true
    }

    pub(crate) fn hold(&mut self, task: &Task, reason: String) {
        self.planning.holds.insert((self.id, SlotKey::of(task)), (task.id, reason));
    }

    /// Returns why this pass has held a stop in the slot.
    pub(crate) fn hold_reason(&self, key: SlotKey) -> Option<&str> {
        self.planning.holds.get(&(self.id, key)).map(|(_, reason)| reason.as_str())
    }

    /// Puts the members that nothing holds first, and the primary after its equals. The sort is
    /// stable, and does nothing in a service without members.
    pub(crate) fn sort_by_stop_order<T>(&self, items: &mut [T], key_of: impl Fn(&T) -> SlotKey) {
        let Some(group) = self.member_group() else { return };
        let primary = group.primary_slot(self.planning.state);

        items.sort_by_cached_key(|item| {
            let key = key_of(item);
            let tasks = self.tasks(key);
            let works = find_working_task(self, key).is_some()
                && self.primary(key).is_none_or(|beside| is_working(self, &beside));

            let keeps_quorum = !tasks.iter().any(|task| task.ignores_quorum());
            let is_primary = tasks.last().is_some_and(|task| Some(owner_slot(task)) == primary);
            (works, keeps_quorum, is_primary)
        });
    }
}

/// Judges the stop as if the members in `leaving` had this condition already.
fn judge_without(
    pass: &ServicePass<'_, '_>,
    task: &Task,
    effect: StopEffect,
    leaving: &[SlotKey],
    condition: Condition,
) -> Option<String> {
    observe_rosters(pass).into_iter().find_map(|mut roster| {
        for slot in leaving {
            roster.assume(*slot, condition);
        }
        roster.judge_stop(owner_slot(task), effect, pass.planning.state)
    })
}

fn find_working_task(pass: &ServicePass<'_, '_>, key: SlotKey) -> Option<Arc<Task>> {
    pass.tasks(key).iter().find(|task| is_working(pass, task)).cloned()
}

/// Returns the members that stop as soon as their successors have pulled the image.
fn list_handovers(pass: &ServicePass<'_, '_>) -> Vec<SlotKey> {
    let mut slots = Vec::new();
    for key in pass.all_slots() {
        let tasks = pass.tasks(key);
        if let SlotPhase::Preparing { old, new } = SlotPhase::of(&tasks)
            && !is_unschedulable(new)
            && pass.hold_reason(key).is_none()
        {
            slots.push(owner_slot(old));
        }
    }
    slots
}

/// Runs after all services. Stores the holds of this pass, and removes the marks that no longer
/// apply from the `marked` services.
pub(crate) fn record_holds(
    planning: &mut PlanningPass<'_>,
    marked: &BTreeSet<ServiceId>,
    progress: Progress,
) {
    let holds = std::mem::take(&mut planning.holds);
    let mut slots = BTreeSet::from_iter(holds.keys().copied());

    // A full pass may not have reached a slot that is still held.
    if progress == Progress::Complete {
        for id in marked {
            let keys = planning.views.get(id).into_iter().flat_map(|view| view.quorum_marks());
            slots.extend(keys.map(|key| (*id, *key)));
        }
    }

    for (id, key) in slots {
        let Some(service) = planning.state.service(id) else { continue };
        let is_global = service.current.spec.mode.is_global();
        let mut pass = ServicePass::new(planning, id, is_global);

        for task in pass.tasks(key).iter().filter(|task| is_live(task)) {
            let hold = holds.get(&(id, key)).filter(|(held, _)| *held == task.id);
            let reason = hold.map(|(_, reason)| reason.as_str());
            if task.held_stop() != reason {
                pass.edit(key, task.id, |task| task.set_held_stop(reason));
            }

            if task.ignores_quorum() && !has_pending_stop(&pass, task) {
                pass.edit(key, task.id, |task| task.set_ignores_quorum(false));
            }
        }
    }
}

/// Whether an operation still means to stop the task. `--ignore-quorum` ends with that operation,
/// for example with a drain that the operator takes back.
fn has_pending_stop(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let state = pass.planning.state;
    let data = slot_data(state, task.spec, task.slot);
    let is_moving = state.volumes().active_moves().any(|moving| {
        [Some(moving.source), Some(moving.target)].contains(&task.node_id)
            && !data.is_disjoint(&moving.volumes)
    });

    is_moving
        || must_leave_node(pass, task)
        || is_left_by_update(pass, task)
        || awaits_rotation(state, &pass.service())
}

/// The leader starts the update for a new version of a secret or config in a later batch.
fn awaits_rotation(state: &State, service: &Service) -> bool {
    let spec = &service.current.spec;
    let has_newer_version = spec.task_template.payload_ids().any(|id| {
        let newest = PayloadVersionId::selected(id, &service.newest_payload_versions);
        state.current_payload_version(id) > newest.number
    });

    has_newer_version && service.canary.is_none() && !spec.labels.contains_key(PIN_LABEL)
}

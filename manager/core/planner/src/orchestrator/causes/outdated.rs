//! Wants a replacement for each task that the running update has not reached.

use crate::{
    orchestrator::{
        eligibility::is_excluded,
        replacement::{
            overlap::may_outstay_drain,
            parallelism_budget::down_until,
            request::{OnFailure, Replacement, Urgency},
            settings::UpdateSettings,
        },
        service_pass::ServicePass,
    },
    slots::SlotKey,
};
use std::{cmp::Reverse, sync::Arc};
use swarm_specs::predicates::is_desired;
use swarm_state::{Service, Task};
use swarm_types::TaskState;

/// What an update has yet to do in a slot.
pub(crate) enum UpdateWork {
    /// The slot has no up-to-date task yet.
    Begin,
    /// The slot has an up-to-date task beside another one.
    Finish,
    /// This successor has failed and is not restarted. Another attempt would fail too.
    Failed(Arc<Task>),
}

/// Slots without a running task go first, and then those on a drained node. Those on a full disk go
/// last, because their successors may wait for space and would hold back all others.
pub(super) fn find(pass: &mut ServicePass<'_, '_>) -> Vec<Replacement> {
    let service = pass.service();
    if service.rollout.is_none() || !service.is_rolling() {
        return Vec::new();
    }

    let UpdateSettings { parallelism, start_first, .. } = UpdateSettings::of(&service);
    let mut ranked = Vec::new();
    for key in pass.all_slots() {
        if !matches!(remaining_work(pass, key, &service), Some(UpdateWork::Begin)) {
            continue;
        }

        let tasks = pass.tasks(key);
        let running =
            tasks.iter().find(|task| is_desired(task) && !task.is_draining() && task.is_running());
        // An unhealthy task need not wait for the recovery of an updated sibling.
        let is_failing = running.is_none()
            && tasks.iter().any(|task| is_desired(task) && task.is_failing_check());
        let urgency = if is_failing || running.is_some_and(|task| may_outstay_drain(pass, task)) {
            Urgency::Eviction
        } else {
            Urgency::Update
        };
        // A slot that is already deliberately down costs no further replica, so it may exceed the
        // parallelism.
        let parallelism = if down_until(pass, key).is_some() { usize::MAX } else { parallelism };

        let replacement = Replacement {
            key,
            urgency,
            parallelism,
            start_first,
            on_failure: OnFailure::FailUpdate,
        };
        let node = running.and_then(|task| pass.planning.state.node(task.node_id?));
        let is_disk_full = node.is_some_and(|node| node.api.description.engine.disk_full);
        ranked.push(((running.is_some(), is_disk_full), replacement));
    }

    ranked.sort_by_key(|(rank, replacement)| {
        (*rank, Reverse((replacement.parallelism, replacement.urgency)))
    });
    ranked.into_iter().map(|(_, replacement)| replacement).collect()
}

/// Whether an update changes the slot and waits for it. It skips the slots that are free, excluded
/// or those of canary tasks.
pub(crate) fn is_part_of_update(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    pass.is_taken(key) && !pass.is_canary(key) && !is_excluded(pass, key)
}

pub(crate) fn remaining_work(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
    service: &Service,
) -> Option<UpdateWork> {
    let tasks = pass.tasks(key);
    let is_current = |task: &Task| service.is_target_template(task.spec);
    let is_outdated = |task: &Task| !is_current(task) && pass.is_outdated(task);
    let desired = || tasks.iter().filter(|task| is_desired(task) && !task.is_draining());

    let last = tasks.last()?;
    let is_unstarted = if desired().next().is_some() {
        desired().all(|task| is_outdated(task))
    } else {
        is_outdated(last)
    };
    let has_work = is_unstarted || desired().count() > 1;
    if !has_work || !is_part_of_update(pass, key) || pass.is_held_by_volume_move(key) {
        return None;
    }

    // A removed successor has not failed.
    let has_failed = last.desired_state == TaskState::Shutdown
        && is_current(last)
        && service.rollout.as_ref().is_some_and(|rollout| last.created_at >= rollout.started);
    Some(match (is_unstarted, has_failed) {
        (true, false) => UpdateWork::Begin,
        (true, true) => UpdateWork::Failed(Arc::clone(last)),
        (false, _) => UpdateWork::Finish,
    })
}

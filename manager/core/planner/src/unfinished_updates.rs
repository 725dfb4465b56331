//! Decides what a client's write keeps of an update that has not succeeded.
//!
//! For example, the update from `shop:1` to `shop:2` has paused at the first of three replicas, and
//! the operator scales the service. In Docker that write resumes the update, which takes a second
//! replica down. It also makes `shop:2` the target of the next rollback.
//!
//! Invariants:
//! - A spec whose update has paused never becomes the target of a rollback.
//! - A spec that would still be rolled back, or whose task does not listen, becomes that target only
//!   once a task has proved it.
//! - A write that changes no task neither restarts a running update nor changes the tasks of its
//!   rollback.
//! - A rollback that the spec has not asked for undoes no later scaling.
//! - A write that changes no task resumes a paused update only if the tasks with the new spec work.

use crate::{
    autoscale::{running_count, set_count},
    changed_routers::awaits_backend,
    failure_policy::rolls_back_by_default,
    orchestrator::UpdateSettings,
    pending_rollbacks::pending_rollback,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{
    predicates::{is_live, is_unschedulable},
    spec_diff::{SpecDiff, has_current_spec},
    template::new_template,
};
use swarm_state::{Change, Object, Service, State, StoredSpec, Task};
use swarm_types::{TaskState, Timestamp, UpdateState, fixed_addresses};

/// Completes the `changes` of [`update_service`](crate::commands::update_service) for a write that
/// is no rollback. Returns a warning if the update stays paused.
pub fn carry_over_update(
    state: &State,
    old: &Service,
    changes: &mut [Change],
    now: Timestamp,
) -> Option<String> {
    let status = old.update.as_ref()?;
    let updated = changes.iter_mut().find_map(|change| match change {
        Change::Put { object: Object::Service(service), .. } => Some(Arc::make_mut(service)),
        _ => None,
    })?;

    // A canary has its own stable spec.
    if old.canary.is_some() || updated.canary.is_some() {
        return None;
    }

    let effect = TaskEffect::of(old, updated);
    match (status.state, effect) {
        (UpdateState::Updating, TaskEffect::Keep) => continue_update(state, old, updated),
        (UpdateState::Updating, TaskEffect::Restart) | (UpdateState::Paused, _) => {
            updated.previous.clone_from(&old.previous);
        }
        (UpdateState::Updating, TaskEffect::Change) if is_unproven(state, old, now) => {
            updated.previous.clone_from(&old.previous);
        }
        // The current spec is one that has worked, or one that may still succeed.
        _ => {}
    }

    let is_unfinished = matches!(status.state, UpdateState::Updating | UpdateState::Paused);
    if is_unfinished && effect != TaskEffect::Change {
        scale_rollback_target(state, old, updated);
    }

    if !old.is_paused() || effect != TaskEffect::Keep {
        return None;
    }

    let obstacle = find_resume_obstacle(state, old, now)?;
    updated.update.clone_from(&old.update);
    Some(format!(
        "the update stays paused, because {obstacle}; correct the spec, roll back, or try again \
         with --force"
    ))
}

/// Returns the specs to which the service may return by itself after a further write.
pub fn list_fallbacks(service: &Service) -> impl Iterator<Item = &StoredSpec> {
    let is_unfinished = service
        .update
        .as_ref()
        .is_some_and(|status| matches!(status.state, UpdateState::Updating | UpdateState::Paused));

    let kept = if is_unfinished { service.previous.as_ref() } else { None };
    [service.stable().unwrap_or(&service.current)].into_iter().chain(kept)
}

/// What a write means for the tasks that had the current spec.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TaskEffect {
    Keep,
    /// The write only has `--force`.
    Restart,
    Change,
}

impl TaskEffect {
    fn of(old: &Service, updated: &Service) -> Self {
        // A reload replaces no task, but needs an update of its own.
        if old.current.payload_versions != updated.current.payload_versions {
            return Self::Change;
        }

        let [mut before, after] = [&old.current, &updated.current].map(|stored| {
            new_template(old.id, &stored.spec, &stored.payload_versions, &mut || [0; 16])
        });
        let is_forced = before.template.force_update != after.template.force_update;
        before.template.force_update = after.template.force_update;

        match SpecDiff::of(&before, &after) {
            SpecDiff::Equivalent if is_forced => Self::Restart,
            SpecDiff::Equivalent => Self::Keep,
            SpecDiff::PlacementOnly | SpecDiff::Different => Self::Change,
        }
    }
}

/// Whether none of the update's tasks has served for the monitor period, while a failure would still
/// roll it back or a task does not listen. Two bad specs in a row would otherwise end at the first of
/// them.
fn is_unproven(state: &State, service: &Service, now: Timestamp) -> bool {
    // The service's own tasks prove nothing about a router that leads elsewhere.
    if awaits_backend(state, service) {
        return true;
    }

    let new_tasks = || {
        let tasks = state.tasks_of_service(service.id);
        tasks.filter(|task| is_live(task) && has_current_spec(state, task))
    };

    // A missing port pauses an update only at its timeout.
    let lacks_port = new_tasks().any(|task| task.awaits_port());
    if pending_rollback(state, service).is_none() && !lacks_port {
        return false;
    }

    let monitor = UpdateSettings::of(service).monitor;
    let has_proof = new_tasks()
        .filter_map(|task| task.available_since())
        .any(|since| now.since(since) >= monitor);
    !has_proof
}

fn continue_update(state: &State, old: &Service, updated: &mut Service) {
    updated.previous.clone_from(&old.previous);
    updated.update.clone_from(&old.update);
    updated.rollout.clone_from(&old.rollout);

    // The planner may start a task of the old template until this write is committed.
    let in_use = state.tasks_of_service(old.id).map(|task| task.spec);
    let mut templates = BTreeSet::from_iter(in_use.filter(|spec| old.is_target_template(*spec)));
    templates.insert(old.current.template);
    templates.remove(&updated.current.template);

    if let Some(rollout) = &mut updated.rollout {
        rollout.earlier_templates = Vec::from_iter(templates);
    }
}

/// Gives the previous spec the count of a scaling, as a canary does with its stable spec. The count
/// of the failed write itself is undone with that write.
fn scale_rollback_target(state: &State, old: &Service, updated: &mut Service) {
    // No task could fail after a scaling to 0.
    let Some(count) = running_count(&updated.current.spec) else { return };
    let is_scaling = running_count(&old.current.spec) != Some(count);
    if !is_scaling || !rolls_back_by_default(state, old) {
        return;
    }

    // A fixed address serves one replica.
    if let Some(previous) = &mut updated.previous
        && fixed_addresses(&previous.spec.labels).is_empty()
    {
        set_count(Arc::make_mut(&mut previous.spec), count);
    }
}

/// Says why a resumed update would probably take a further working task down.
fn find_resume_obstacle(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let tasks = || state.tasks_of_service(service.id);
    if let Some(failing) = tasks().find(|task| is_failing(state, service, task, now)) {
        return Some(format!("the new spec does not work in task {} yet", failing.id));
    }

    // A scaling has removed the slot that failed.
    let mut live = tasks().filter(|task| is_live(task)).peekable();
    let has_only_old_tasks =
        live.peek().is_some() && !live.any(|task| has_current_spec(state, task));
    if has_only_old_tasks { Some("no task shows that the new spec works".to_owned()) } else { None }
}

/// Whether the task has the current spec, and shows that a further one would fail too.
fn is_failing(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    if !has_current_spec(state, task) {
        return false;
    }

    // The restart policy allows no further attempt.
    if matches!(task.status.state, TaskState::Failed | TaskState::Rejected) {
        return !task.has_given_up_slot();
    }

    // A task without a node has stopped no other.
    if !is_live(task) || is_unschedulable(task) {
        return false;
    }

    // A program in a crash loop runs for a moment each time.
    let has_failed = !task.failures.is_empty() || task.has_crashed();
    match task.available_since() {
        Some(since) => has_failed && now.since(since) < UpdateSettings::of(service).monitor,
        None => has_failed || task.is_failing_check(),
    }
}

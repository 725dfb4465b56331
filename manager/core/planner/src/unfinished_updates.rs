//! Decides what a client's write keeps of an update that has not succeeded.
//!
//! For example, the update from `shop:1` to `shop:2` has paused at the first of three replicas, and
//! the operator scales the service. In Docker that write resumes the update, which takes a second
//! replica down. It also makes `shop:2` the target of the next rollback.
//!
//! Invariants:
//! - A spec whose update has paused never becomes the target of a rollback.
//! - A write that changes no task neither restarts a running update nor changes its rollback.
//! - Such a write resumes a paused update only if the tasks with the new spec work.
//! - What a [`pending_rollback`] needs stays: its quota, its secrets, configs and networks.

use crate::{
    orchestrator::UpdateSettings,
    predicates::{is_live, is_unschedulable},
    specs::{
        spec_diff::{SpecDiff, has_current_spec, is_up_to_date},
        template::new_template,
    },
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Change, Object, Service, Stack, StackRevision, State, StoredSpec, Task};
use swarm_types::{FailureAction, ServiceSpec, TaskState, Timestamp, UpdateState};

/// Follows Docker's text for an object in use, because the service's spec no longer names it.
pub const ROLLBACK_HINT: &str = "; an update may still roll back to it";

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
        // The current spec is one that has worked, or one that may still succeed.
        _ => {}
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

/// Returns the spec to which the planner may still roll back by itself.
#[must_use]
pub fn pending_rollback<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    let action = service.current.spec.update_config.as_ref()?.failure_action?;
    if action != FailureAction::Rollback {
        return None;
    }
    let previous = service.previous.as_ref()?;

    let mut tasks = state
        .tasks_of_service(service.id)
        .filter(|task| task.is_staying() || task.is_stopped_for_good());
    let is_possible = match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Updating) => true,
        Some(UpdateState::Paused | UpdateState::RollbackStarted | UpdateState::RollbackPaused) => {
            false
        }
        // The planner has yet to start the update.
        None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
            tasks.any(|task| !is_up_to_date(state, task))
        }
    };

    is_possible.then_some(&previous.spec)
}

/// Returns the services that may still return to a spec that `needs` an object: by their
/// [`pending_rollback`], or with their stack. Without that object the rollback would fail, and the
/// replaced tasks would stay down.
///
/// The specs of a stack name their networks, and those of a service have their ids.
pub fn list_rollback_users(
    state: &State,
    needs: impl Fn(&ServiceSpec) -> bool,
) -> Vec<&Arc<Service>> {
    let of_updates = state.services().filter(|service| {
        // This comes first because it reads no task.
        let has_needed = service.previous.as_ref().is_some_and(|previous| needs(&previous.spec));
        has_needed && pending_rollback(state, service).is_some()
    });

    // A removed service holds nothing, so that a stack can be removed during its deployment.
    let revisions = state.stacks().iter().filter_map(|stack| pending_stack_rollback(state, stack));
    let of_stacks = revisions
        .flat_map(|revision| &revision.services)
        .filter(|restored| needs(&restored.spec))
        .filter_map(|restored| state.service_named(&restored.spec.name));

    let mut users = Vec::from_iter(of_updates.chain(of_stacks));
    users.sort_by_key(|service| service.id);
    users.dedup_by_key(|service| service.id);
    users
}

/// Returns the revision to which the running deployment of the stack returns, now or if it fails.
fn pending_stack_rollback<'a>(state: &'a State, stack: &Stack) -> Option<&'a Arc<StackRevision>> {
    let deployment = &stack.deployment;
    if deployment.outcome.is_final() {
        return None;
    }

    let revision = if deployment.is_rollback { deployment.target } else { deployment.fallback? };
    state.stacks().revision(revision)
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

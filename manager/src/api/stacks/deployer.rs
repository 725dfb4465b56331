//! Continues the deployments of all stacks while this manager leads.
//!
//! Each batch names the version of its stack, so a step of a former leader and its repetition cannot both be stored.

use super::{
    plan::require_stack,
    staging::Staging,
    writer::{ProgressError, ProgressWriter},
};
use crate::{
    api::{
        ApiError, Context,
        commit::{WritePlan, commit},
        request::ApiRequest,
        status::ApiResult,
    },
    epochs,
    store::{Leadership, ProposeError},
};
use std::{sync::Arc, time::Duration};
use swarm_access::{Principal, View};
use swarm_deploy::{LeaderTime, advance_deployment, delete_stack, fail_deployment, orphan_deadline};
use swarm_state::{Batch, Change, Key, Object, Stack, State};
use swarm_types::Actor;
use tokio::time::{Instant, sleep, timeout};

/// Merges the wake-ups of a burst of task reports.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The precision of timeouts and monitor periods.
const PASS_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// The delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The wall clock has stepped if it gains more than this on the monotonic clock between two passes.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(5);

/// Runs until the store's leadership watch ends.
pub async fn run_deployer(context: Context) {
    let mut leadership = context.store.leadership();
    loop {
        let Ok(current) = leadership.wait_for(Leadership::is_own).await.map(|own| own.clone()) else { return };
        tokio::select! {
            biased;
            _ = leadership.wait_for(|next| *next != current) => {}
            () = deploy_while_leader(&context) => return,
        }
    }
}

async fn deploy_while_leader(context: &Context) {
    let mut leader_since = crate::now();
    let mut last_pass = (leader_since, Instant::now());
    loop {
        let mut changes = context.store.subscribe_without_payloads();
        let now = crate::now();
        let (last_now, last_started_at) = std::mem::replace(&mut last_pass, (now, Instant::now()));
        if now < leader_since || now.since(last_now).saturating_sub(last_started_at.elapsed()) > CLOCK_STEP_MIN {
            leader_since = now;
        }
        let names = find_active_stacks(&context.store.state());
        let mut pause = PASS_INTERVAL_MIN;
        for name in &names {
            if let Err(error) = advance_stack(context, name, LeaderTime { now: crate::now(), leader_since }).await {
                tracing::warn!(stack = name, %error, "could not store a step of a deployment; retrying");
                pause = RETRY_DELAY;
            }
        }
        sleep(pause).await;
        if names.is_empty() {
            // Only a new deployment or a changed service can make a stack active. A lag ends the wait too.
            while changes.recv().await.is_ok_and(|entry| {
                !entry.replaced && !entry.events.iter().any(|event| matches!(event.key, Key::Stack(_) | Key::Service(_)))
            }) {}
        } else {
            drop(timeout(PASS_INTERVAL_MAX, changes.recv()).await);
        }
    }
}

fn find_active_stacks(state: &State) -> Vec<String> {
    let is_active = |stack: &Stack| !stack.deployment.outcome.is_final() || orphan_deadline(state, stack).is_some();
    state.stacks().iter().filter(|stack| is_active(stack) && epochs::superseded(state).is_none()).map(|stack| stack.name.clone()).collect()
}

/// A step that was not stored, and that the next pass repeats.
#[derive(Debug, thiserror::Error)]
pub(in crate::api) enum StepError {
    #[error(transparent)]
    Commit(ApiError),
    #[error(transparent)]
    Propose(ProposeError),
}

pub(in crate::api) async fn advance_stack(context: &Context, name: &str, time: LeaderTime) -> Result<(), StepError> {
    let view = View { state: context.store.state(), principal: Principal::local() };
    let state = &view.state;
    let Some(stack) = state.stacks().named(name) else { return Ok(()) };
    if orphan_deadline(state, stack).is_some_and(|deadline| deadline <= time.now) {
        return commit_progress(context, WritePlan::new(delete_stack(state, stack), ())).await;
    }
    let mut writer = ProgressWriter(Staging::new(context, &view, name));
    let refusal = match advance_deployment(&mut writer, name, time) {
        Ok(()) => return commit_progress(context, writer.0.finish(())).await,
        Err(ProgressError::Staging(error)) => error,
        Err(ProgressError::NeedsAuthor) => match commit_as_author(context, stack, time).await {
            Ok(()) => return Ok(()),
            Err(error) if is_transient(&error) => return Err(StepError::Commit(error)),
            Err(error) => error,
        },
    };
    // The rounds before the refusal may have changed the stack, for example into a rollback.
    let mut failed = Stack::clone(writer.0.state().stacks().named(name).unwrap_or(stack));
    fail_deployment(state, &mut failed, refusal.to_string(), time.now);
    writer.0.add(Vec::new(), vec![Change::update(Object::Stack(Arc::new(failed)))]).map_err(StepError::Commit)?;
    commit_progress(context, writer.0.finish(())).await
}

async fn commit_progress(context: &Context, WritePlan { guards, changes, .. }: WritePlan<()>) -> Result<(), StepError> {
    if changes.is_empty() {
        return Ok(());
    }
    let _lock = context.stacks_lock.lock().await;
    match context.store.propose(Batch { by: Actor::Planner, guards, changes }).await {
        // The conflicting change causes the next pass.
        Ok(_) | Err(ProposeError::Conflict(_)) => Ok(()),
        Err(error) => Err(StepError::Propose(error)),
    }
}

async fn commit_as_author(context: &Context, stack: &Stack, time: LeaderTime) -> ApiResult<()> {
    let request = ApiRequest::of_deployment(stack);
    let _locks = super::deploy::lock_stack_writes(context).await;
    let plan_write = |view: &View| {
        require_stack(view, &stack.name)?;
        let mut staging = Staging::new(context, view, &stack.name);
        // A newer deployment has its own author.
        if view.state.version(Key::Stack(stack.id)) == Some(stack.version) {
            advance_deployment(&mut staging, &stack.name, time)?;
        }
        Ok(staging.finish(()))
    };
    commit(context, &request, plan_write).await
}

fn is_transient(error: &ApiError) -> bool {
    matches!(error, ApiError::NotLeading | ApiError::Unconfirmed | ApiError::OutOfSequence | ApiError::Superseded(_) | ApiError::Closed(_))
}

//! Admits and stores the due steps of a deployment.
//!
//! Each batch names the version of its stack, so a step of a former leader and its repetition
//! cannot both be stored.

use super::{
    staging::{Staging, require_stack},
    writer::{ProgressError, ProgressWriter},
};
use crate::{
    ApiError, Committer,
    commit::{WritePlan, commit},
    request::ApiRequest,
    status::ApiResult,
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use swarm_access::{Principal, View};
use swarm_deploy::{
    LeaderTime, advance_deployment, delete_stack, fail_deployment, orphan_deadline,
};
use swarm_state::{Batch, Change, Key, Object, Stack};
use swarm_store::ProposeError;
use swarm_types::Actor;

/// A step that was not stored, and that the next pass repeats.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error(transparent)]
    Commit(ApiError),
    #[error(transparent)]
    Propose(ProposeError),
}

pub fn advance_stack<'a>(
    committer: &'a Committer,
    name: &'a str,
    time: LeaderTime,
) -> BoxFuture<'a, Result<(), StepError>> {
    Box::pin(async move {
        let view = View { state: committer.store.state(), principal: Principal::local() };
        let state = &view.state;
        let Some(stack) = state.stacks().named(name) else { return Ok(()) };

        if orphan_deadline(state, stack).is_some_and(|deadline| deadline <= time.now) {
            return commit_progress(committer, WritePlan::new(delete_stack(state, stack), ()))
                .await;
        }

        let mut writer = ProgressWriter(Staging::new(committer, &view, name));
        let refusal = match advance_deployment(&mut writer, name, time) {
            Ok(()) => return commit_progress(committer, writer.0.finish(())).await,
            Err(ProgressError::Staging(error)) => error,
            Err(ProgressError::NeedsAuthor) => match commit_as_author(committer, stack, time).await
            {
                Ok(()) => return Ok(()),
                Err(error) if is_transient(&error) => return Err(StepError::Commit(error)),
                Err(error) => error,
            },
        };

        // The rounds before the refusal may have changed the stack, for example into a rollback.
        let mut failed = Stack::clone(writer.0.state().stacks().named(name).unwrap_or(stack));
        let mut changes =
            fail_deployment(writer.0.state(), &mut failed, refusal.to_string(), time.now);
        changes.push(Change::update(Object::Stack(Arc::new(failed))));
        writer.0.add(Vec::new(), changes).map_err(StepError::Commit)?;
        commit_progress(committer, writer.0.finish(())).await
    })
}

async fn commit_progress(
    committer: &Committer,
    WritePlan { guards, changes, .. }: WritePlan<()>,
) -> Result<(), StepError> {
    if changes.is_empty() {
        return Ok(());
    }

    let _lock = committer.stacks_lock.lock().await;
    match committer.store.propose(Batch { by: Actor::Planner, guards, changes }).await {
        // The conflicting change causes the next pass.
        Ok(_) | Err(ProposeError::Conflict(_)) => Ok(()),
        Err(error) => Err(StepError::Propose(error)),
    }
}

async fn commit_as_author(committer: &Committer, stack: &Stack, time: LeaderTime) -> ApiResult<()> {
    let request = ApiRequest::of_deployment(stack);
    let _locks = committer.lock_stack_writes().await;

    let plan_write = |view: &View| {
        require_stack(view, &stack.name)?;

        let mut staging = Staging::new(committer, view, &stack.name);
        // A newer deployment has its own author.
        if view.state.version(Key::Stack(stack.id)) == Some(stack.version) {
            advance_deployment(&mut staging, &stack.name, time)?;
        }
        Ok(staging.finish(()))
    };

    commit(committer, &request, plan_write).await
}

fn is_transient(error: &ApiError) -> bool {
    matches!(
        error,
        ApiError::NotLeading
            | ApiError::Unconfirmed
            | ApiError::OutOfSequence
            | ApiError::Superseded(_)
            | ApiError::Closed(_)
    )
}

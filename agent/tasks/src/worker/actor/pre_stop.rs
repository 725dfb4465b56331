//! Runs the hooks of `swarm.pre-stop` before a stop that the managers have asked for.
//!
//! For example, a drain stops the primary of a database. Its hook promotes a replica, while the
//! task still has its addresses and its clients. The progress is not stored, so an agent that
//! restarts during the stop repeats a handover instead of cutting it short.

use super::{Actor, LoopState, wait_for_directive};
use crate::{
    executor::{ContainerId, Executor, ExecutorError},
    worker::{record::Transition, step::TaskGoal},
};
use std::time::Duration;
use swarm_protocol::AssignedHooks;
use swarm_types::TaskState;
use tokio::time::{Instant, timeout};

pub(super) enum HookProgress {
    Pending,
    Finished,
    Failed(String),
}

impl HookProgress {
    /// Makes a failure the error with which the task ends.
    pub(super) fn add_failure(&self, transition: &mut Transition) {
        if let Self::Failed(text) = self
            && transition.state == TaskState::Shutdown
        {
            transition.error = Some(crate::executor::TaskError::other(text.clone()));
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error("pre_stop did not run, because its author may not enter this task")]
    Refused,
    #[error("pre_stop could not run command {number}")]
    Engine {
        number: usize,
        #[source]
        source: ExecutorError,
    },
    #[error("pre_stop failed: command {number} exited with {code}")]
    Exited { number: usize, code: i64 },
    #[error("pre_stop did not finish within the stop grace period of {0:?}")]
    TimedOut(Duration),
}

impl Actor {
    /// A task that has never served, has ended, or is stopped for its health has no planned stop.
    pub(super) fn are_hooks_due(&self, progress: &LoopState) -> bool {
        let directive = self.directives.borrow();
        let is_planned = directive.goal == TaskGoal::Stopped
            && self.record.status.state == TaskState::Running
            && !self.record.unhealthy;

        is_planned
            && directive.pre_stop.is_some()
            && matches!(progress.hooks, HookProgress::Pending)
    }

    pub(super) async fn run_pre_stop(&mut self, progress: &mut LoopState) {
        progress.hooks = HookProgress::Finished;
        let assigned = self.directives.borrow().pre_stop.clone();
        let (Some(assigned), Some(container)) = (assigned, &self.record.container) else { return };

        // The hooks and the open requests share one period, which the planner allows for.
        progress.first_stop_at.get_or_insert_with(Instant::now);
        let grace = self.record.grace;
        let hooks = timeout(grace, run_hooks(&*self.context.executor, container, &assigned));
        let result = tokio::select! {
            biased;
            () = wait_for_directive(&mut self.directives, |directive| directive.halt) => return,
            result = hooks => result.unwrap_or(Err(HookError::TimedOut(grace))),
        };

        if let Err(error) = result {
            let error = swarm_types::error_chain::chain(&error);
            tracing::warn!(task = %self.id, %error, "the task stops although its hook has failed");
            progress.hooks = HookProgress::Failed(error);
        }
    }
}

/// The first failure skips the remaining hooks, as in Compose.
async fn run_hooks(
    executor: &dyn Executor,
    container: &ContainerId,
    assigned: &AssignedHooks,
) -> Result<(), HookError> {
    let AssignedHooks::Allowed { hooks, plain_volumes } = assigned else {
        return Err(HookError::Refused);
    };

    for (index, hook) in hooks.iter().enumerate() {
        let number = index + 1;
        match executor.run_hook(container, plain_volumes, hook).await {
            Ok(0) => {}
            Ok(code) => return Err(HookError::Exited { number, code }),
            Err(source) => return Err(HookError::Engine { number, source }),
        }
    }
    Ok(())
}

//! Commits writes with optimistic concurrency: a plan is stored only if the objects it depends on are unchanged.

use super::ApiError;
use crate::{
    epochs,
    store::{ProposeError, ReadError, Store},
};
use std::sync::Arc;
use swarm_state::{Batch, Change, Cluster, Guard, State};
use swarm_types::Actor;

/// After this many conflicts, the write fails with "update out of sequence". Each conflict means that another write succeeded.
const ATTEMPTS_MAX: usize = 10;

/// The batch that a write proposes, and the value that [`commit`] returns on success.
pub(super) struct WritePlan<T> {
    pub(super) by: Actor,
    /// Conditions on objects that the plan reads but does not change.
    pub(super) guards: Vec<Guard>,
    pub(super) changes: Vec<Change>,
    pub(super) output: T,
}

impl<T> WritePlan<T> {
    /// Returns an operator's write without guards.
    pub(super) fn new(changes: Vec<Change>, output: T) -> Self {
        Self { by: Actor::Operator, guards: Vec::new(), changes, output }
    }
}

/// Plans and proposes a write, and plans it again after a conflict. A plan without changes is not proposed.
///
/// The first plan uses the local state. A rejection is confirmed on a linearizable state: a deposed leader that has not noticed yet may
/// lack the requested object.
pub(super) async fn commit<T>(store: &Store, mut plan_write: impl FnMut(&State) -> Result<WritePlan<T>, ApiError>) -> Result<T, ApiError> {
    let mut plan_write = |state: &State| require_writable(state).and_then(|()| plan_write(state));
    let mut state = store.state();
    for _ in 0..ATTEMPTS_MAX {
        let plan = match plan_write(&state) {
            Err(_) => plan_write(&linearizable_state(store).await?)?,
            Ok(plan) => plan,
        };
        if plan.changes.is_empty() {
            return Ok(plan.output);
        }
        let batch = Batch { by: plan.by, guards: plan.guards, changes: plan.changes };
        match store.propose(batch).await {
            Ok(_) => return Ok(plan.output),
            Err(ProposeError::Conflict(conflict)) => {
                tracing::debug!(%conflict, "a write conflicted; planning it again");
                state = store.state();
            }
            Err(ProposeError::NotLeader(_)) => return Err(ApiError::NotLeading),
            Err(ProposeError::Unconfirmed) => return Err(ApiError::Unconfirmed),
            Err(ProposeError::TooLarge(refused)) => return Err(ApiError::TooLarge(refused)),
            Err(ProposeError::Unavailable(error)) => return Err(ApiError::Unavailable(error)),
            Err(ProposeError::DiskFull(reason)) => return Err(ApiError::DiskFull(reason)),
            Err(ProposeError::Closed(reason)) => return Err(ApiError::Closed(reason)),
        }
    }
    Err(ApiError::OutOfSequence)
}

fn require_writable(state: &State) -> Result<(), ApiError> {
    require_cluster(state)?;
    epochs::superseded(state).map_or(Ok(()), |finding| Err(ApiError::Superseded(epochs::describe(&finding))))
}

/// Returns a state that includes every acknowledged write.
pub(super) async fn linearizable_state(store: &Store) -> Result<State, ApiError> {
    store.linearizable().await.map_err(|error| match error {
        ReadError::NoLeader => ApiError::NotLeading,
        ReadError::Closed(reason) => ApiError::Closed(reason),
    })
}

/// Returns the cluster object, or [`ApiError::NotReady`] until this manager has received it.
pub(super) fn require_cluster(state: &State) -> Result<&Arc<Cluster>, ApiError> {
    state.cluster().ok_or(ApiError::NotReady)
}

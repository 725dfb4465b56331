//! Commits writes with optimistic concurrency: a plan is stored only if the objects it depends on are unchanged.

use super::ApiError;
use crate::store::{ProposeError, ReadError, Store};
use swarm_state::{Batch, Change, Guard, State};
use swarm_types::Actor;

/// After this many conflicts, the write fails with "update out of sequence". Each conflict means that another write succeeded.
const ATTEMPTS_MAX: usize = 10;

/// The batch that a write proposes, and the value that [`commit`] returns on success.
pub(super) struct Decision<T> {
    pub(super) by: Actor,
    /// Conditions on objects that the plan reads but does not change.
    pub(super) guards: Vec<Guard>,
    pub(super) changes: Vec<Change>,
    pub(super) answer: T,
}

/// Plans and proposes a write, and plans it again after a conflict. A plan without changes is not proposed.
///
/// The first plan uses the local state. A rejection is confirmed on a linearizable state: a deposed leader that has not noticed yet may
/// lack the requested object.
pub(super) async fn commit<T>(store: &Store, mut decide: impl FnMut(&State) -> Result<Decision<T>, ApiError>) -> Result<T, ApiError> {
    let mut state = store.state();
    for _ in 0..ATTEMPTS_MAX {
        let decision = match decide(&state) {
            Err(_) => decide(&newest(store).await?)?,
            Ok(decision) => decision,
        };
        if decision.changes.is_empty() {
            return Ok(decision.answer);
        }
        let batch = Batch { by: decision.by, guards: decision.guards, changes: decision.changes };
        match store.propose(batch).await {
            Ok(_) => return Ok(decision.answer),
            Err(ProposeError::Conflict(conflict)) => {
                tracing::debug!(%conflict, "a write was overtaken; deciding anew");
                state = store.state();
            }
            Err(ProposeError::NotLeader(_)) => return Err(ApiError::NotLeading),
            Err(ProposeError::Unconfirmed) => return Err(ApiError::Unconfirmed),
            Err(ProposeError::TooLarge(refused)) => return Err(ApiError::TooLarge(refused)),
            Err(ProposeError::DiskFull(reason)) => return Err(ApiError::DiskFull(reason)),
            Err(ProposeError::Closed(reason)) => return Err(ApiError::Closed(reason)),
        }
    }
    Err(ApiError::OutOfSequence)
}

/// Returns a state that includes every acknowledged write.
pub(super) async fn newest(store: &Store) -> Result<State, ApiError> {
    store.linearizable().await.map_err(|error| match error {
        ReadError::NoLeader => ApiError::NotLeading,
        ReadError::Closed(reason) => ApiError::Closed(reason),
    })
}

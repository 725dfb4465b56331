//! Plans a write again while it conflicts with other writes.
//!
//! For example, a node renews its certificate while the dispatcher marks that node as ready. Both
//! have read the same version of the node, so the second batch conflicts. Its plan then runs again,
//! on the state that has the first batch.

use crate::{ProposeError, Store};
use std::future::ready;
use swarm_state::{Batch, Change, Conflict, State};
use swarm_types::Actor;

/// Each conflict means that another write has succeeded, so only a very busy object needs more.
const ATTEMPTS_MAX: usize = 20;

/// What a plan stores, and the value that [`Store::update`] then returns.
pub enum Update<T> {
    /// Stores nothing.
    Done(T),
    Commit(Batch, T),
    /// See [`Store::propose_in_parts`]. After a conflict the next plan sees the parts before it.
    CommitInParts(Actor, Vec<Change>, T),
}

impl Update<()> {
    /// Stores changes that need not be stored together, and nothing if there are none.
    #[must_use]
    pub fn in_parts(by: Actor, changes: Vec<Change>) -> Self {
        if changes.is_empty() { Self::Done(()) } else { Self::CommitInParts(by, changes, ()) }
    }
}

impl Store {
    /// Stores what `plan` derives from the newest local state. Dropping the future may still commit
    /// the last plan.
    ///
    /// # Errors
    /// The error of `plan` or of the proposal. [`ProposeError::Conflict`] means that every attempt
    /// has conflicted.
    pub async fn update<T, E: From<ProposeError>>(
        &self,
        mut plan: impl FnMut(&State) -> Result<Update<T>, E>,
    ) -> Result<T, E> {
        self.update_async(|state| ready(plan(&state))).await
    }

    /// Like [`Self::update`], for a plan that waits, such as for a linearizable read.
    // With `AsyncFnMut` the compiler cannot prove that the futures of the callers are `Send`.
    pub async fn update_async<T, E, F>(&self, mut plan: impl FnMut(State) -> F) -> Result<T, E>
    where
        E: From<ProposeError>,
        F: Future<Output = Result<Update<T>, E>>,
    {
        let mut attempts = 0;
        loop {
            attempts += 1;

            let update = plan(self.state()).await?;
            let (result, output) = match update {
                Update::Done(output) => return Ok(output),
                Update::Commit(batch, output) => (self.propose(batch).await.map(drop), output),
                Update::CommitInParts(by, changes, output) => {
                    (self.propose_in_parts(by, changes).await, output)
                }
            };

            match result {
                Ok(()) => return Ok(output),
                Err(ProposeError::Conflict(conflict)) if attempts < ATTEMPTS_MAX => {
                    log_conflict(&conflict);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn log_conflict(conflict: &Conflict) {
    match conflict {
        // No other write causes this, so it is a fault of the plan.
        Conflict::Transition { task, from, to } => {
            tracing::warn!(%task, %from, %to, "a write contains an invalid task state transition");
        }
        _ => tracing::debug!(%conflict, "a write conflicted; planning it again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::LocalLog;
    use std::sync::Arc;
    use swarm_state::Object;
    use swarm_types::{Config, ConfigId, PayloadSpec, Timestamp, Version, limits::BATCH_BYTES_MAX};

    fn create_config(number: u8, bytes: usize) -> Change {
        let data = vec![number; bytes].into();
        Change::create(Object::Config(Arc::new(Config {
            id: ConfigId::from_random([number; 16]),
            version: Version::default(),
            created_at: Timestamp::default(),
            updated_at: Timestamp::default(),
            spec: PayloadSpec { name: number.to_string(), data, ..PayloadSpec::default() },
        })))
    }

    fn batch(change: Change) -> Batch {
        Batch { by: Actor::Planner, guards: vec![], changes: vec![change] }
    }

    #[tokio::test]
    async fn a_plan_runs_again_on_the_state_with_the_conflicting_write() {
        let (store, _log, _leads) = LocalLog::store(State::default());
        let store = &store;

        let created = store.update_async(|state| async move {
            let next = state.configs().count() as u8;
            if next < 2 {
                // Another write takes the number first.
                store.propose(batch(create_config(next, 1))).await?;
            }
            Ok::<_, ProposeError>(Update::Commit(batch(create_config(next, 1)), next))
        });

        assert_eq!(created.await.unwrap(), 2);
        assert_eq!(store.state().configs().count(), 3);
    }

    #[tokio::test]
    async fn only_a_conflict_is_repeated_and_only_within_the_limit() {
        let (store, _log, _leads) = LocalLog::store(State::default());
        store.propose(batch(create_config(0, 1))).await.unwrap();
        let count_attempts = async |change: Change| {
            let mut attempts = 0;
            let result: Result<(), ProposeError> = store
                .update(|_| {
                    attempts += 1;
                    Ok(Update::in_parts(Actor::Planner, vec![change.clone()]))
                })
                .await;
            (attempts, result)
        };

        let existing = count_attempts(create_config(0, 1)).await;
        let oversized = count_attempts(create_config(1, BATCH_BYTES_MAX)).await;

        assert!(matches!(existing, (ATTEMPTS_MAX, Err(ProposeError::Conflict(_)))), "{existing:?}");
        assert!(matches!(oversized, (1, Err(ProposeError::TooLarge(_)))), "{oversized:?}");
    }
}

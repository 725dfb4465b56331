//! Waits until the outcome of this manager's earlier proposals is known.
//!
//! For example, the leader proposes that `n3` is down, and loses its quorum. It keeps its term and
//! resumes a second later, when `n3` has a session again. If it read the state at once, it would
//! find `n3` ready and write nothing. The old proposal would then commit, and `n3` would stay down.

use crate::{Leadership, ProposeError, Store};
use std::time::Duration;
use swarm_state::Batch;
use swarm_types::Actor;

/// The delay between two attempts to commit an empty batch.
const BARRIER_RETRY: Duration = Duration::from_millis(200);

/// Precedes each piece of the leader's work that keeps a part of the state in memory.
#[derive(Default)]
pub struct TermBarrier {
    previous: Option<Leadership>,
}

impl TermBarrier {
    /// Returns when the state has each proposal that the previous work under `own` can still
    /// commit. Drop the future when the leadership changes; the next call then waits again.
    pub async fn wait(&mut self, store: &Store, own: &Leadership) {
        let is_resumed = self.previous.replace(own.clone()).as_ref() == Some(own);

        // In a new term, the first entry of the leader is that barrier.
        if is_resumed {
            commit_barrier(store).await;
        }
    }
}

/// Commits an empty batch after the earlier proposals, because a failed or dropped one may still
/// commit. Retries for as long as this manager cannot write.
pub async fn commit_barrier(store: &Store) {
    loop {
        match store.propose(Batch { by: Actor::Planner, guards: vec![], changes: vec![] }).await {
            Ok(_) | Err(ProposeError::Conflict(_)) => return,
            Err(error) => tracing::debug!(%error, "could not commit an empty batch; retrying"),
        }
        tokio::time::sleep(BARRIER_RETRY).await;
    }
}

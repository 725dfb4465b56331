//! Moves services to the current versions of their secrets and configs, and deletes unused versions, while this manager leads.

use crate::store::{Committed, Leadership, ProposeError, Store};
use futures_util::{StreamExt as _, stream};
use std::{sync::Arc, time::Duration};
use swarm_planner::plan_payloads;
use swarm_state::Key;
use tokio::{
    sync::broadcast,
    time::{sleep, timeout},
};

/// Bounds the effect of a step of the wall clock.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A pass reads all services, so this merges the wake-ups of a deployment.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The delay after a failed commit, for example with a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const CONCURRENT_BATCHES_MAX: usize = 32;

/// Runs until the store stops.
pub async fn run(store: Store) {
    let mut leadership_rx = store.leadership();
    while leadership_rx.wait_for(Leadership::is_own).await.is_ok() {
        let changes_rx = store.subscribe_without_payloads();
        let pause = commit_pass(&store).await;
        // Both are cancel-safe.
        tokio::select! {
            changed = leadership_rx.changed() => if changed.is_err() { return },
            _ = timeout(pause, wait_for_change(changes_rx)) => {}
        }
        sleep(PASS_INTERVAL_MIN).await;
    }
}

/// Returns the time until the next pass is due.
async fn commit_pass(store: &Store) -> Duration {
    let state = store.state();
    if crate::epochs::superseded(&state).is_some() {
        return IDLE_MAX;
    }
    let now = crate::now();
    let plan = plan_payloads(&state, now, &mut rand::random::<[u8; 16]>);
    let mut pause = plan.next_pass_at.map_or(IDLE_MAX, |at| at.since(now).min(IDLE_MAX));
    let mut results = stream::iter(plan.batches).map(|batch| store.propose(batch)).buffered(CONCURRENT_BATCHES_MAX);
    while let Some(result) = results.next().await {
        match result {
            Ok(_) => continue,
            Err(ProposeError::Conflict(conflict)) => tracing::debug!(%conflict, "a version of a secret or config conflicted"),
            Err(error) => tracing::warn!(%error, "could not apply or delete a version of a secret or config"),
        }
        pause = pause.min(RETRY_DELAY);
    }
    pause
}

/// Also returns if the receiver has missed entries.
async fn wait_for_change(mut changes_rx: broadcast::Receiver<Arc<Committed>>) {
    while let Ok(committed) = changes_rx.recv().await {
        if committed.replaced || committed.events.iter().any(|event| !matches!(event.key, Key::Task(_) | Key::Node(_))) {
            return;
        }
    }
}

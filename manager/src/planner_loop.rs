//! Drives the planner while this manager leads: snapshot, plan, commit, wait.

use crate::store::{Leadership, ProposeError, Store};
use std::time::{Duration, SystemTime};
use swarm_planner::Planner;
use swarm_state::Batch;
use swarm_types::{Actor, Timestamp};
use tokio::sync::broadcast;

/// Wait after a commit that failed for want of a majority; leadership usually ends before it is over.
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// Wait after a plan that the disk had no space for.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// Plans that may be overtaken in a row before the planner waits a little: one that can never be stored must not fill the log.
const OVERTAKEN_MAX: u32 = 5;
/// With nothing due and nothing changed, the state is looked at again after this time all the same: a self-check.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Runs until the store's leadership watch ends.
pub async fn run(store: Store) {
    let mut leadership = store.leadership();
    let mut led_before = None;
    loop {
        let Ok(led) = leadership.wait_for(Leadership::is_own).await.map(|l| l.clone()) else { return };
        tracing::info!(?led, "planning");
        // A leader that lost its majority for a moment goes on in its term, and its last plan may still be committed.
        let is_same_term = led_before.replace(led.clone()).as_ref() == Some(&led);
        let plan = async {
            if is_same_term {
                settle(&store).await;
            }
            lead(&store).await;
        };
        let lost = {
            let mut watch = leadership.clone();
            async move { watch.wait_for(|l| *l != led).await.map(|_| ()) }
        };
        tokio::select! {
            ended = lost => if ended.is_err() { return },
            () = plan => {}
        }
    }
}

/// Plans as long as it is polled; dropped when leadership is lost.
async fn lead(store: &Store) {
    let mut changes = store.subscribe_to_work();
    let mut state = store.state();
    let led_since = Timestamp::from_system(SystemTime::now());
    let mut planner = Planner::new(&state).leading_since(led_since);
    let mut ids = || rand::random::<[u8; 16]>();
    let mut overtaken = 0;
    let mut is_disk_full = false;
    loop {
        let now = Timestamp::from_system(SystemTime::now());
        // A full disk takes removals alone. The pass after that tries the whole plan again.
        let plan = if std::mem::take(&mut is_disk_full) {
            planner.plan_removals(&state, now, &mut ids)
        } else {
            planner.plan(&state, now, &mut ids)
        };
        let mut pause = plan.next_pass_in.unwrap_or(IDLE_MAX).min(IDLE_MAX);
        if !plan.changes.is_empty() {
            match store.propose_in_parts(Actor::Planner, plan.changes).await {
                Ok(()) => overtaken = 0,
                // Something changed in between: what it was is among the changes that wait to be taken.
                Err(ProposeError::Conflict(conflict)) => {
                    tracing::debug!(%conflict, "plan was overtaken");
                    planner.invalidate();
                    pause = Duration::ZERO;
                    overtaken += 1;
                    if overtaken > OVERTAKEN_MAX {
                        tracing::warn!(%conflict, overtaken, "plans are overtaken again and again");
                        tokio::time::sleep(RETRY_EVERY).await;
                    }
                }
                Err(ProposeError::NoRoom(error)) => {
                    tracing::warn!(%error, "could not commit a plan");
                    planner.invalidate();
                    (is_disk_full, pause) = (true, Duration::ZERO);
                    tokio::time::sleep(DISK_FULL_RETRY).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "could not commit a plan");
                    planner.invalidate();
                    settle(store).await;
                    pause = Duration::ZERO;
                }
            }
        }
        // Everything that waits is taken at once: one pass serves them all.
        let first = tokio::time::timeout(pause, changes.recv()).await;
        let mut next = first.ok();
        while let Some(received) = next {
            match received {
                // Already in the state that was read after subscribing.
                Ok(committed) if committed.index <= state.applied() => {}
                Ok(committed) if !committed.replaced => {
                    planner.observe(&committed.events, &committed.state);
                    state = committed.state.clone();
                }
                Ok(committed) => {
                    state = committed.state.clone();
                    planner = Planner::new(&state).leading_since(led_since);
                }
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    tracing::debug!(missed, "planner fell behind; it starts anew from the state");
                    changes = changes.resubscribe();
                    state = store.state();
                    planner = Planner::new(&state).leading_since(led_since);
                }
                Err(broadcast::error::RecvError::Closed) => return,
            }
            next = match changes.try_recv() {
                Ok(committed) => Some(Ok(committed)),
                Err(broadcast::error::TryRecvError::Lagged(missed)) => Some(Err(broadcast::error::RecvError::Lagged(missed))),
                Err(broadcast::error::TryRecvError::Empty | broadcast::error::TryRecvError::Closed) => None,
            };
        }
    }
}

/// Waits until it is certain what became of a batch whose proposal failed: it may be in the log and be stored yet, and a plan
/// made without it would make the same tasks twice. An empty batch that is stored has everything before it decided.
async fn settle(store: &Store) {
    loop {
        tokio::time::sleep(RETRY_EVERY).await;
        match store.propose(Batch { by: Actor::Planner, guards: vec![], changes: vec![] }).await {
            Ok(_) | Err(ProposeError::Conflict(_)) => return,
            Err(error) => tracing::debug!(%error, "the log does not move yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::testing::LocalLog;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_goes_on_in_its_term_first_waits_for_its_earlier_plans() {
        let (store, _log, leadership) = LocalLog::store(swarm_state::State::default());
        tokio::spawn(run(store.clone()));
        for (next, empty_batches) in
            [(Leadership::Own { term: 1 }, 0), (Leadership::None, 0), (Leadership::Own { term: 1 }, 1), (Leadership::Own { term: 2 }, 1)]
        {
            leadership.send_replace(next);
            tokio::time::sleep(IDLE_MAX).await;
            assert_eq!(store.state().applied(), empty_batches);
        }
    }
}

//! Drives the planner while this manager leads: snapshot, plan, commit, wait.

pub mod canary;

use crate::store::{Leadership, ProposeError, Store};
use std::{collections::BTreeMap, time::Duration};
use swarm_metrics::{Counter, Histogram, duration_histogram};
use swarm_planner::{Planner, is_restart};
use swarm_state::{Batch, Event, Object};
use swarm_types::{Actor, ServiceId};
use tokio::{
    sync::{broadcast, watch},
    time::Instant,
};

/// The delay after a failed commit. A leader without a quorum usually loses leadership within this time.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Wait after a plan that the disk had no space for.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// After this many consecutive conflicts the planner delays its retries, so that an invalid plan cannot fill the log.
const CONFLICTS_MAX: u32 = 5;
/// An idle planner still runs this often, as a safety net.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The wall clock has stepped if it gains more than this on the monotonic clock between two passes. NTP slews far less.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(5);

/// Clones share their values.
#[derive(Clone)]
pub struct PlannerMetrics {
    pub(crate) pass_durations: Histogram,
    pub(crate) failed_commits: Counter,
    /// The restarts since this manager became the leader.
    pub(crate) restarts: watch::Sender<BTreeMap<ServiceId, u64>>,
}

impl Default for PlannerMetrics {
    fn default() -> Self {
        let pass_durations = duration_histogram(Duration::from_millis(1));
        Self { pass_durations, failed_commits: Counter::default(), restarts: watch::Sender::default() }
    }
}

impl PlannerMetrics {
    fn count_restarts(&self, events: &[Event]) {
        for event in events {
            match (&event.old, &event.new) {
                (Some(Object::Task(old)), Some(Object::Task(new))) if is_restart(old, new) => {
                    let Some(service) = new.service_id else { continue };
                    self.restarts.send_modify(|restarts| *restarts.entry(service).or_default() += 1);
                }
                (Some(Object::Service(removed)), None) => self.restarts.send_modify(|restarts| {
                    restarts.remove(&removed.id);
                }),
                _ => {}
            }
        }
    }
}

/// Runs until the store's leadership watch ends.
pub async fn run(store: Store, metrics: PlannerMetrics) {
    let mut leadership = store.leadership();
    let mut previous = None;
    loop {
        let Ok(current) = leadership.wait_for(Leadership::is_own).await.map(|l| l.clone()) else { return };
        tracing::info!(?current, "planning");
        // A leader that briefly lost its quorum keeps its term, and its last plan may still commit.
        let is_same_term = previous.replace(current.clone()).as_ref() == Some(&current);
        let plan = async {
            if is_same_term {
                commit_barrier(&store).await;
            }
            plan_while_leader(&store, &metrics).await;
        };
        let lost = {
            let mut watch = leadership.clone();
            async move { watch.wait_for(|l| *l != current).await.map(|_| ()) }
        };
        tokio::select! {
            ended = lost => if ended.is_err() { return },
            () = plan => {}
        }
    }
}

/// Plans as long as it is polled; dropped when leadership is lost.
async fn plan_while_leader(store: &Store, metrics: &PlannerMetrics) {
    metrics.restarts.send_modify(BTreeMap::clear);
    let mut changes = store.subscribe_without_payloads();
    let mut state = store.state();
    let mut leader_since = crate::now();
    let mut last_pass = (leader_since, Instant::now());
    let mut planner = Planner::new(&state).leading_since(leader_since);
    let mut ids = || rand::random::<[u8; 16]>();
    let mut conflicts = 0;
    let mut is_disk_full = false;
    loop {
        // The nodes may run the tasks of the newer epoch. Replacing them here would double them.
        if state.cluster().is_some_and(|cluster| cluster.superseded_by.is_some()) {
            return std::future::pending().await;
        }
        let now = crate::now();
        let started_at = Instant::now();
        let (last_now, last_started_at) = std::mem::replace(&mut last_pass, (now, started_at));
        let step = now.since(last_now).saturating_sub(started_at - last_started_at);
        if step > CLOCK_STEP_MIN {
            tracing::warn!(?step, "the clock stepped forward; the timeouts of starting and stopping tasks begin again");
            leader_since = now;
            planner = Planner::new(&state).leading_since(leader_since);
        }
        // A full disk accepts only removals. The following pass tries the full plan again.
        let plan = if std::mem::take(&mut is_disk_full) {
            planner.plan_removals(&state, now, &mut ids)
        } else {
            planner.plan(&state, now, &mut ids)
        };
        metrics.pass_durations.observe(started_at.elapsed().as_secs_f64());
        let mut pause = plan.next_pass_in.unwrap_or(IDLE_MAX).min(IDLE_MAX);
        if !plan.changes.is_empty() {
            let result = store.propose_in_parts(Actor::Planner, plan.changes).await;
            metrics.failed_commits.inc_by(u64::from(result.is_err()));
            match result {
                Ok(()) => conflicts = 0,
                // The conflicting change is among the queued events, and the slots of the plan are still dirty.
                Err(ProposeError::Conflict(conflict)) => {
                    tracing::debug!(%conflict, "the plan conflicted with another write");
                    pause = Duration::ZERO;
                    conflicts += 1;
                    if conflicts > CONFLICTS_MAX {
                        tracing::warn!(%conflict, conflicts, "plans keep conflicting with other writes");
                        planner.invalidate();
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                }
                Err(ProposeError::DiskFull(error)) => {
                    tracing::warn!(%error, "could not commit a plan");
                    planner.invalidate();
                    (is_disk_full, pause) = (true, Duration::ZERO);
                    tokio::time::sleep(DISK_FULL_RETRY).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "could not commit a plan");
                    planner.invalidate();
                    commit_barrier(store).await;
                    pause = Duration::ZERO;
                }
            }
        }
        // One pass handles all queued changes.
        let first = tokio::time::timeout(pause, changes.recv()).await;
        let mut next = first.ok();
        while let Some(received) = next {
            match received {
                // Already in the state that was read after subscribing.
                Ok(committed) if committed.index <= state.applied() => {}
                Ok(committed) if !committed.replaced => {
                    metrics.count_restarts(&committed.events);
                    planner.observe(&committed.events, &committed.state);
                    state = committed.state.clone();
                }
                Ok(committed) => {
                    state = committed.state.clone();
                    planner = Planner::new(&state).leading_since(leader_since);
                }
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    tracing::debug!(missed, "planner fell behind; restarting from the current state");
                    changes = changes.resubscribe();
                    state = store.state();
                    planner = Planner::new(&state).leading_since(leader_since);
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

/// Waits until the outcome of earlier proposals is known, by committing an empty batch after them. A failed proposal may still commit, and
/// a plan that ignored it would create the same tasks twice.
async fn commit_barrier(store: &Store) {
    loop {
        tokio::time::sleep(RETRY_DELAY).await;
        match store.propose(Batch { by: Actor::Planner, guards: vec![], changes: vec![] }).await {
            Ok(_) | Err(ProposeError::Conflict(_)) => return,
            Err(error) => tracing::debug!(%error, "could not commit an empty batch; retrying"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::testing::LocalLog;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_resumes_its_term_waits_for_its_earlier_plans() {
        let (store, _log, leadership) = LocalLog::store(swarm_state::State::default());
        tokio::spawn(run(store.clone(), PlannerMetrics::default()));
        for (next, empty_batches) in [
            (Leadership::Local { term: 1 }, 0),
            (Leadership::None, 0),
            (Leadership::Local { term: 1 }, 1),
            (Leadership::Local { term: 2 }, 1),
        ] {
            leadership.send_replace(next);
            tokio::time::sleep(IDLE_MAX).await;
            assert_eq!(store.state().applied(), empty_batches);
        }
    }
}

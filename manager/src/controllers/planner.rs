//! Commits the passes of the planner, and keeps its cache current.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::{collections::BTreeMap, time::Duration};
use swarm_access::user_data::USER_DATA_ADMISSION;
use swarm_metrics::{Counter, Histogram, duration_histogram};
use swarm_planner::{Planner, waiting::count_restarts};
use swarm_state::{Event, Object, State};
use swarm_store::{Committed, ProposeError, barrier::commit_barrier};
use swarm_types::{Actor, ServiceId, Timestamp};
use tokio::{sync::watch, time::Instant};

/// The time between two plans that the disk has no space for.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// After this many consecutive conflicts a pass counts as failed, so that an invalid plan cannot
/// fill the log.
const CONFLICTS_MAX: u32 = 5;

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
        Self {
            pass_durations,
            failed_commits: Counter::default(),
            restarts: watch::Sender::default(),
        }
    }
}

impl PlannerMetrics {
    fn count_restarts(&self, events: &[Event]) {
        for event in events {
            match (&event.old, &event.new) {
                (Some(Object::Task(old)), Some(Object::Task(new))) => {
                    let Some(service) = new.service_id else { continue };
                    let count = count_restarts(old, new);
                    if count > 0 {
                        self.restarts
                            .send_modify(|restarts| *restarts.entry(service).or_default() += count);
                    }
                }
                (Some(Object::Service(removed)), None) => self.restarts.send_modify(|restarts| {
                    restarts.remove(&removed.id);
                }),
                _ => {}
            }
        }
    }
}

pub(super) struct PlannerController {
    metrics: PlannerMetrics,
    planner: Planner,
    /// The state that the cache reflects.
    state: State,
    leader_since: Timestamp,
    is_disk_full: bool,
    conflicts: u32,
}

impl PlannerController {
    pub(super) fn new(term: &LeaderTerm, metrics: PlannerMetrics) -> Self {
        tracing::info!("planning");
        metrics.restarts.send_modify(BTreeMap::clear);

        let state = term.store.state();
        let planner =
            Planner::new(&state).with_admission(USER_DATA_ADMISSION).leading_since(term.since);
        Self {
            metrics,
            planner,
            state,
            leader_since: term.since,
            is_disk_full: false,
            conflicts: 0,
        }
    }

    fn rebuild_cache(&mut self) {
        self.planner = Planner::new(&self.state)
            .with_admission(USER_DATA_ADMISSION)
            .leading_since(self.leader_since);
    }
}

impl Controller for PlannerController {
    const NAME: &str = "planner";

    fn wakes_on(&self, _: &Event) -> bool {
        true
    }

    fn observe(&mut self, commit: &Committed) -> bool {
        // The first state was read after the subscription, and may include the entry.
        if commit.index > self.state.applied() {
            self.state = commit.state.clone();
            if commit.replaced {
                self.rebuild_cache();
            } else {
                self.metrics.count_restarts(&commit.events);
                self.planner.observe(&commit.events, &commit.state);
            }
        }
        true
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        // The driver moves the start of the term when the wall clock steps.
        if std::mem::replace(&mut self.leader_since, term.since) != term.since {
            self.rebuild_cache();
        }

        let started_at = Instant::now();
        // A full disk accepts only removals. The following pass tries the full plan again.
        let only_removes = std::mem::take(&mut self.is_disk_full);
        let plan_changes = if only_removes { Planner::plan_removals } else { Planner::plan };
        let plan = plan_changes(
            &mut self.planner,
            &self.state,
            crate::now(),
            &mut rand::random::<[u8; 16]>,
        );
        self.metrics.pass_durations.observe(started_at.elapsed().as_secs_f64());

        let result = if plan.changes.is_empty() {
            Ok(())
        } else {
            term.store.propose_in_parts(Actor::Planner, plan.changes).await
        };
        let Err(error) = result else {
            self.conflicts = 0;
            return Ok(if only_removes { Some(DISK_FULL_RETRY) } else { plan.next_pass_in });
        };

        self.metrics.failed_commits.inc();
        match &error {
            // The conflicting change is among the queued entries, and the slots of the plan are
            // still dirty.
            ProposeError::Conflict(conflict) if self.conflicts < CONFLICTS_MAX => {
                tracing::debug!(%conflict, "the plan conflicted with another write");
                self.conflicts += 1;
                return Ok(Some(Duration::ZERO));
            }
            ProposeError::Conflict(_) => {}
            ProposeError::DiskFull(_) => self.is_disk_full = true,
            // The plan may still commit, and the next one would create the same tasks again.
            _ => commit_barrier(&term.store).await,
        }

        self.planner.invalidate();
        Err(error.into())
    }
}

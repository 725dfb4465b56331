//! Gives the canary tasks of a service their share of the requests, and counts the responses of
//! both versions.

use super::task::Task;
use crate::locks::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use swarm_protocol::proxy::RoutedCanary;
use swarm_types::canary::{CanaryCounts, ResponseCounts};

pub(super) struct CanarySplit {
    config: Arc<RoutedCanary>,
    since: Instant,
    turn: AtomicUsize,
    stable: Arc<TaskGroup>,
    canary: Arc<TaskGroup>,
}

/// The tasks of one version.
#[derive(Default)]
pub(super) struct TaskGroup {
    turn: AtomicUsize,
    counts: Mutex<ResponseCounts>,
}

impl CanarySplit {
    /// Keeps the counts of `previous` if it is the same canary.
    pub(super) fn new(config: Arc<RoutedCanary>, previous: Option<Self>, now: Instant) -> Self {
        match previous.filter(|previous| previous.config.started == config.started) {
            Some(previous) => Self { config, ..previous },
            None => Self {
                config,
                since: now,
                turn: AtomicUsize::new(0),
                stable: Arc::default(),
                canary: Arc::default(),
            },
        }
    }

    pub(super) fn is_canary(&self, task: &Task) -> bool {
        self.config.tasks.contains(&task.id)
    }

    pub(super) fn group(&self, is_canary: bool) -> &Arc<TaskGroup> {
        if is_canary { &self.canary } else { &self.stable }
    }

    /// Chooses among the tasks of the version whose turn it is. A repeated request goes to a stable
    /// task, and uses no turn.
    pub(super) fn choose<'a>(
        &self,
        usable: impl Iterator<Item = &'a Arc<Task>> + Clone,
        is_repeated: bool,
    ) -> Option<&'a Arc<Task>> {
        let share = usize::from(self.config.share_percent);
        // This spreads the turns of the canary evenly over every hundred requests.
        let is_canary = !is_repeated && self.turn.fetch_add(1, Relaxed) % 100 * share % 100 < share;

        let mut members = usable.filter(|task| self.is_canary(task) == is_canary);
        let turn = self.group(is_canary).turn.fetch_add(1, Relaxed);
        let index = turn.checked_rem(members.clone().count())?;
        members.nth(index)
    }

    pub(super) fn counts(&self) -> CanaryCounts {
        let stable = *self.stable.counts.lock();
        CanaryCounts {
            started: self.config.started,
            counted_for: self.since.elapsed(),
            stable,
            canary: *self.canary.counts.lock(),
        }
    }
}

impl TaskGroup {
    /// A request counts from its start, so a task that never responds counts as slow.
    pub(super) fn start_attempt(self: &Arc<Self>) -> CountedAttempt {
        let mut counts = self.counts.lock();
        counts.requests = counts.requests.saturating_add(1);
        CountedAttempt { group: Arc::clone(self), started_at: Instant::now() }
    }
}

pub(super) struct CountedAttempt {
    group: Arc<TaskGroup>,
    started_at: Instant,
}

impl CountedAttempt {
    pub(super) fn finish(self, has_failed: bool) {
        let latency = self.started_at.elapsed();
        let mut counts = self.group.counts.lock();
        counts.failed = counts.failed.saturating_add(has_failed.into());

        for (count, bound_ms) in
            counts.answered_within.iter_mut().zip(ResponseCounts::LATENCY_BOUNDS_MS)
        {
            let is_within_bound = latency <= Duration::from_millis(bound_ms.into());
            *count = count.saturating_add(is_within_bound.into());
        }
    }
}

//! Runs the deliveries of a tracker concurrently, and gives it their results.

use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use swarm_health::{AlertTracker, ClockReading, Delivery, Message, NodeChecks, Problem};
use swarm_state::State;
use swarm_types::alerts::AlertChannel;
use tokio::{task::JoinSet, time::Instant};

/// A problem must appear in this many surveys in a row.
const SURVEYS_PER_WAIT: u32 = 6;
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// A task may cost a survey 1.5 µs before the surveys take half a percent of a core.
const INTERVAL_PER_TASK: Duration = Duration::from_micros(300);

/// Delivers one message, or returns the reason of the failure.
pub type AlertSender = Arc<
    dyn Fn(swarm_state::AlertChannel, Message) -> BoxFuture<'static, Result<(), String>>
        + Send
        + Sync,
>;

/// Dropping it ends the open deliveries.
pub struct Notifier {
    pub tracker: AlertTracker,
    sender: AlertSender,
    deliveries: JoinSet<(AlertChannel, Result<(), String>)>,
    started_at: Instant,
}

/// Returns the time between two surveys of the problems, or `None` without a channel.
pub fn survey_interval(state: &State) -> Option<Duration> {
    let wait = state.alerts().channels().map(|channel| channel.api.wait()).min()?;
    let for_tasks = INTERVAL_PER_TASK * u32::try_from(state.task_count()).unwrap_or(u32::MAX);
    Some((wait / SURVEYS_PER_WAIT).clamp(INTERVAL_MIN, INTERVAL_MAX).max(for_tasks))
}

impl Notifier {
    pub fn new(tracker: AlertTracker, sender: AlertSender) -> Self {
        Self { tracker, sender, deliveries: JoinSet::new(), started_at: Instant::now() }
    }

    /// Starts the deliveries that are due. `origin` is that of the web UI.
    pub fn notify(
        &mut self,
        state: &State,
        problems: Vec<Problem>,
        checks: NodeChecks,
        origin: Option<&str>,
    ) {
        while let Some(ended) = self.deliveries.try_join_next() {
            self.record(ended.expect("a delivery does not panic"));
        }

        let clock = self.read_clock();
        for Delivery { channel, alerts } in self.tracker.plan(state, problems, checks, clock) {
            let channel = state
                .alerts()
                .channels()
                .find(|stored| stored.api.id == channel)
                .expect("the plan is for this state")
                .clone();
            let message = Message::new(state.cluster().map(|cluster| cluster.id()), origin, alerts);

            let delivery = (self.sender)(channel.clone(), message);
            self.deliveries.spawn(async move { (channel.api, delivery.await) });
        }
    }

    /// Returns when a delivery has ended and the tracker has its result. It is cancel-safe.
    pub async fn wait_for_delivery(&mut self) {
        match self.deliveries.join_next().await {
            Some(ended) => self.record(ended.expect("a delivery does not panic")),
            None => std::future::pending().await,
        }
    }

    fn record(&mut self, (channel, result): (AlertChannel, Result<(), String>)) {
        if let Err(error) = &result {
            tracing::warn!(channel = channel.name, error, "an alert channel has failed; retrying");
        }

        let clock = self.read_clock();
        self.tracker.record_result(&channel, result, clock);
    }

    fn read_clock(&self) -> ClockReading {
        ClockReading { wall: crate::now(), monotonic: self.started_at.elapsed() }
    }
}

//! Surveys the problems while a channel exists, sends what is due, and stores what the channels
//! have received.
//!
//! The surveys follow a timer and not the log, so a busy cluster costs no more than an idle one. A
//! failed write delays no message.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::{sync::Arc, time::Duration};
use swarm_admission::port_addresses::ui_origin;
use swarm_health::AlertTracker;
use swarm_monitoring::{
    ProblemSources,
    alerts::{AlertSender, Notifier, survey_interval},
    survey_for_alerts,
};
use swarm_state::{AlertLog, Batch, Change, Event, Key, Object};
use swarm_types::Actor;
use tokio::time::Instant;

pub(crate) struct Alerts {
    sources: ProblemSources,
    notifier: Notifier,
    surveyed_at: Option<Instant>,
}

impl Alerts {
    pub(crate) fn new(sources: ProblemSources, sender: AlertSender, term: &LeaderTerm) -> Self {
        let notifier = Notifier::new(AlertTracker::resume(&term.store.state()), sender);
        Self { sources, notifier, surveyed_at: None }
    }
}

impl Controller for Alerts {
    const NAME: &str = "alerts";

    fn wakes_on(&self, event: &Event) -> bool {
        event.key == Key::AlertSettings
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let state = term.store.state();
        let interval = survey_interval(&state);

        if self.surveyed_at.is_none_or(|at| at.elapsed() >= interval.unwrap_or(Duration::ZERO)) {
            self.surveyed_at = Some(Instant::now());
            let (problems, checks) = survey_for_alerts(&self.sources, &state);
            self.notifier.notify(&state, problems, checks, ui_origin(&term.store).as_deref());
        }

        let version = state.version(Key::AlertLog).unwrap_or_default();
        drop(state);
        if let Some(log) = self.notifier.tracker.unsaved_log() {
            let log = AlertLog { version, ..log.clone() };
            let changes = vec![Change::update(Object::AlertLog(Arc::new(log)))];
            term.store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await?;
            self.notifier.tracker.mark_saved();
        }

        match (interval, self.surveyed_at) {
            (Some(interval), Some(at)) => Ok(Some(interval.saturating_sub(at.elapsed()))),
            _ => Ok(None),
        }
    }

    async fn wait_for_job(&mut self) {
        self.notifier.wait_for_delivery().await;
    }
}

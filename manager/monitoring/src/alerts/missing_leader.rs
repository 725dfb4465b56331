//! Sends the one alert that no leader can send. Each manager uses its own copy of the channels, and
//! keeps its deliveries in memory.

use super::{AlertSender, Notifier, survey_interval};
use std::time::Duration;
use swarm_health::{AlertTracker, NodeChecks, describe_missing_leader};
use swarm_store::{Leadership, Store};
use swarm_types::NodeId;

/// A lagging manager may receive the first channel together with a leader that it loses at once.
const INTERVAL_WITHOUT_CHANNELS: Duration = Duration::from_secs(60);

/// Runs until the store stops. It is idle while this manager has a leader and owes no all-clear.
pub async fn report_missing_leader(store: Store, manager: NodeId, sender: AlertSender) {
    let mut leadership_rx = store.leadership();
    let mut notifier = Notifier::new(AlertTracker::without_heartbeats(), sender);
    let mut since = None;

    loop {
        let is_missing = *leadership_rx.borrow_and_update() == Leadership::None;
        since = if is_missing { Some(since.unwrap_or_else(crate::now)) } else { None };

        let state = store.state();
        let problems =
            Vec::from_iter(since.map(|since| describe_missing_leader(&state, manager, since)));
        // The web UI needs the quorum, so the alert has no link.
        notifier.notify(
            &state,
            problems,
            NodeChecks { has_results: true, pause: Duration::ZERO },
            None,
        );
        let interval = survey_interval(&state).unwrap_or(INTERVAL_WITHOUT_CHANNELS);
        drop(state);

        let is_busy = is_missing || notifier.tracker.has_open_alerts();
        // All are cancel-safe.
        tokio::select! {
            biased;
            changed = leadership_rx.changed() => if changed.is_err() { return },
            () = notifier.wait_for_delivery() => {}
            () = tokio::time::sleep(interval), if is_busy => {}
        }
    }
}

//! Decides which problems a channel receives, and when. An alert is a problem that has lasted, so
//! it has no rules of its own.
//!
//! Invariants:
//! - A channel receives a problem once, and then its end. Only a higher level or a reminder
//!   repeats it.
//! - A delivery is recorded at its start and confirmed after its success, so an election loses
//!   neither a message nor its all-clear.
//! - The log changes only with an alert, a delivery or a failure, so a healthy cluster writes
//!   nothing.
//! - Each channel has at most one open delivery, and no channel waits for another.
//! - The text of a message leaves only through [`AlertText::render`], so it is never markup.

mod candidate;
mod flapping;
mod level;
mod message;
mod text;
mod tracker;

pub use message::Message;
pub use text::{AlertText, Markup, to_short_line};
pub use tracker::{AlertTracker, ClockReading, Delivery, NodeChecks};

use crate::Problem;
use std::cmp::Reverse;
use swarm_state::State;
use swarm_types::{
    NodeId, Severity, Timestamp,
    alerts::{AlertStatus, ChannelStatus},
};

const LISTED_MAX: usize = 100;

/// Lists the channels without their URLs, the silences and the last alerts.
#[must_use]
pub fn describe_alerts(state: &State, now: Timestamp) -> AlertStatus {
    let log = state.alerts().log();
    let channels = state.alerts().channels().map(|channel| ChannelStatus {
        channel: channel.api.clone(),
        failure: log.and_then(|log| log.failures.get(&channel.api.id)).cloned(),
    });

    let mut alerts: Vec<_> = log
        .into_iter()
        .flat_map(|log| log.open.values().map(|open| &open.api).chain(&log.closed))
        .collect();
    alerts.sort_by_key(|alert| (alert.ended_at.map(Reverse), Reverse(alert.since)));

    AlertStatus {
        channels: channels.collect(),
        silences: state.alerts().silences(now).cloned().collect(),
        alerts: alerts.into_iter().take(LISTED_MAX).cloned().collect(),
    }
}

/// Returns the problem that a manager without a leader reports by itself. It cannot tell a lost
/// quorum from its own isolation.
#[must_use]
pub fn describe_missing_leader(state: &State, manager: NodeId, since: Timestamp) -> Problem {
    Problem {
        key: format!("quorum/{manager}"),
        check: "quorum".to_owned(),
        severity: Severity::Error,
        since,
        title: format!("The manager {} finds no leader", state.hostname(manager)),
        cause: "It reaches no majority of the managers. Without a quorum the tasks keep running, \
                but none is replaced."
            .to_owned(),
        advice: "Run `swarm doctor` on that host, and start more than half of the managers."
            .to_owned(),
        ..Problem::default()
    }
}

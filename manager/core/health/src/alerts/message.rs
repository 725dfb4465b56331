//! Words the message that one delivery carries.

use super::text::AlertText;
use serde::Serialize;
use std::cmp::Reverse;
use swarm_types::{ClusterId, Severity, Timestamp, alerts::Alert};

/// The body that a webhook receives.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Message {
    cluster: Option<ClusterId>,
    /// One line.
    pub title: AlertText,
    /// One paragraph for each alert.
    pub text: AlertText,
    alerts: Vec<MessageEntry>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct MessageEntry {
    key: String,
    state: AlertState,
    check: String,
    severity: Severity,
    since: Timestamp,
    title: String,
    cause: String,
    advice: String,
    link: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum AlertState {
    Firing,
    Resolved,
}

impl Message {
    /// The first alert gives the title: a node that is down explains the others. Without the
    /// `origin` of the web UI, no alert has a link.
    #[must_use]
    pub fn new(cluster: Option<ClusterId>, origin: Option<&str>, alerts: Vec<Alert>) -> Self {
        let to_entry =
            |Alert { key, check, severity, since, ended_at, title, cause, advice, path }| {
                let state =
                    if ended_at.is_some() { AlertState::Resolved } else { AlertState::Firing };
                let link = origin.map(|origin| format!("{origin}{path}")).unwrap_or_default();
                MessageEntry { key, state, check, severity, since, title, cause, advice, link }
            };
        let mut alerts: Vec<_> = alerts.into_iter().map(to_entry).collect();
        alerts.sort_by_key(|alert| (alert.state, Reverse(alert.severity), alert.check != "node"));

        let first = alerts.first().map(MessageEntry::headline).unwrap_or_default();
        let title = if alerts.len() > 1 {
            format!("{first} (and {} more)", alerts.len() - 1)
        } else {
            first
        };

        let text = AlertText::join(alerts.iter().map(MessageEntry::paragraph));
        Self { cluster, title: AlertText::paragraph(&[&title], ""), text, alerts }
    }

    /// Returns the message of `swarm alert test`. It has no alerts, so that a webhook opens no
    /// incident.
    #[must_use]
    pub fn test(cluster: Option<ClusterId>, channel: &str) -> Self {
        let text = format!("This is a test of the alert channel {channel}. Nothing is wrong.");
        Self {
            cluster,
            title: AlertText::paragraph(&["Test of Swarm's alerts"], ""),
            text: AlertText::paragraph(&[&text], ""),
            alerts: Vec::new(),
        }
    }

    #[must_use]
    pub fn has_firing_error(&self) -> bool {
        self.alerts
            .iter()
            .any(|alert| alert.state == AlertState::Firing && alert.severity == Severity::Error)
    }

    /// For a channel without titles. The title has the count, which a cut text would lose.
    #[must_use]
    pub fn to_chat_text(&self) -> AlertText {
        if self.alerts.len() == 1 {
            self.text.clone()
        } else {
            AlertText::join([self.title.clone(), self.text.clone()])
        }
    }
}

impl MessageEntry {
    fn headline(&self) -> String {
        let word = match (self.state, self.severity) {
            (AlertState::Resolved, _) => "Resolved",
            (AlertState::Firing, Severity::Error) => "Error",
            (AlertState::Firing, Severity::Warning | Severity::Ok) => "Warning",
        };
        format!("{word}: {}", self.title)
    }

    fn paragraph(&self) -> AlertText {
        let headline = self.headline();
        match self.state {
            AlertState::Resolved => AlertText::paragraph(&[&headline], ""),
            AlertState::Firing => {
                AlertText::paragraph(&[&headline, &self.cause, &self.advice], &self.link)
            }
        }
    }
}

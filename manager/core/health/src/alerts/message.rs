//! Words the message that one delivery carries.

use serde::Serialize;
use std::cmp::Reverse;
use swarm_types::{ClusterId, Severity, Timestamp, alerts::Alert};

/// The limit of the text for a webhook or a mail. The other channels cut it further.
const TEXT_BYTES_MAX: usize = 32 << 10;
const ELLIPSIS: &str = " …";

/// The body that a webhook receives.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Message {
    cluster: Option<ClusterId>,
    /// One line.
    pub title: String,
    /// Plain text with one paragraph for each alert.
    pub text: String,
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

        let paragraphs: Vec<_> = alerts.iter().map(MessageEntry::paragraph).collect();
        Self { cluster, title, text: cut_text(&paragraphs.join("\n\n"), TEXT_BYTES_MAX), alerts }
    }

    /// Returns the message of `swarm alert test`. It has no alerts, so that a webhook opens no
    /// incident.
    #[must_use]
    pub fn test(cluster: Option<ClusterId>, channel: &str) -> Self {
        let text = format!("This is a test of the alert channel {channel}. Nothing is wrong.");
        Self { cluster, title: "Test of Swarm's alerts".to_owned(), text, alerts: Vec::new() }
    }

    #[must_use]
    pub fn has_firing_error(&self) -> bool {
        self.alerts
            .iter()
            .any(|alert| alert.state == AlertState::Firing && alert.severity == Severity::Error)
    }

    /// For a channel without titles. The title has the count, which a cut text would lose.
    #[must_use]
    pub fn to_chat_text(&self) -> String {
        if self.alerts.len() == 1 {
            self.text.clone()
        } else {
            format!("{}\n\n{}", self.title, self.text)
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

    fn paragraph(&self) -> String {
        if self.state == AlertState::Resolved {
            return self.headline();
        }

        let details =
            [&self.cause, &self.advice, &self.link].into_iter().filter(|text| !text.is_empty());
        details.fold(self.headline(), |paragraph, line| format!("{paragraph}\n{line}"))
    }
}

/// Shortens a text to `bytes_max` bytes, including the mark of the cut.
#[must_use]
pub fn cut_text(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }

    let end = (0..=bytes_max.saturating_sub(ELLIPSIS.len()))
        .rfind(|end| text.is_char_boundary(*end))
        .unwrap_or(0);
    format!("{}{ELLIPSIS}", &text[..end])
}

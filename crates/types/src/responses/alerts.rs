//! Defines the requests and responses of `/swarm/alerts`. Docker has no such endpoints.

use crate::{AlertChannelId, Nanos, Severity, Timestamp, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, time::Duration};

text_enum! {
    #[derive(Default)]
    ChannelKind as "channel kind" {
        #[default] Webhook = "webhook",
        Slack = "slack",
        Discord = "discord",
        Telegram = "telegram",
        Ntfy = "ntfy",
        Mail = "mail",
        /// Gets no alerts. The leader calls it regularly, so that an outside watcher notices a dead
        /// cluster.
        Heartbeat = "heartbeat",
    }
}

/// The URL of a channel. It may hold a token, so no response shows it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChannelUrl(pub String);

crate::schema::inline_schema!(ChannelUrl: {"type": "string"});

impl fmt::Debug for ChannelUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChannelUrl(redacted)")
    }
}

/// The body of `POST /swarm/alerts/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertChannelCreate {
    /// `docs/guides/alerts.md` lists the forms.
    #[serde(rename = "URL")]
    pub url: ChannelUrl,
    /// Empty for the whole cluster.
    pub stacks: BTreeSet<String>,
    /// In nanoseconds, from one second to one hour. The default is one minute.
    pub after: Option<Nanos>,
    /// Whether the leader calls the URL regularly and sends it no alerts.
    pub heartbeat: bool,
}

/// A receiver of alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct AlertChannel {
    #[serde(rename = "ID")]
    pub id: AlertChannelId,
    pub name: String,
    pub kind: ChannelKind,
    /// The only part of the URL that a response shows.
    pub host: String,
    /// Empty for the whole cluster.
    pub stacks: BTreeSet<String>,
    /// The nanoseconds that a problem or its end must last. For a heartbeat it is the period.
    pub after: Nanos,
}

impl AlertChannel {
    #[must_use]
    pub fn wait(&self) -> Duration {
        Duration::from_nanos(self.after.unsigned_abs())
    }
}

/// The deliveries to a channel have failed since its last success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ChannelFailure {
    pub since: Timestamp,
    pub error: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ChannelStatus {
    pub channel: AlertChannel,
    pub failure: Option<ChannelFailure>,
}

/// The body of `POST /swarm/alert-silences`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SilenceRequest {
    /// The name of a stack, a service or a node, or the check or the key of a recorded problem.
    /// Empty for all problems.
    pub subject: String,
    /// In nanoseconds, at most a year. Zero ends the silence.
    pub duration: Nanos,
}

/// Holds back the alerts of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Silence {
    /// Empty for all problems.
    pub subject: String,
    pub until: Timestamp,
}

/// A problem that has lasted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Alert {
    /// The key of the problem in the doctor, the web UI and the metrics.
    pub key: String,
    pub check: String,
    pub severity: Severity,
    pub since: Timestamp,
    /// `None` while the problem lasts.
    pub ended_at: Option<Timestamp>,
    pub title: String,
    pub cause: String,
    pub advice: String,
    /// The page of the object in the web UI, such as `/ui/services/shop_web`.
    pub path: String,
}

/// The response of `GET /swarm/alerts`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct AlertStatus {
    pub channels: Vec<ChannelStatus>,
    /// Omits those that have ended.
    pub silences: Vec<Silence>,
    /// The last hundred. Those that last come first, and then the newest.
    pub alerts: Vec<Alert>,
}

//! Stores the channels and silences of alerts, and what the channels have received. Clients write
//! the settings, and the leader the log.

mod log;

pub use log::{AlertLog, Notice, OpenAlert};

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use swarm_types::{
    Version,
    alerts::{self as api, ChannelKind, ChannelUrl, Silence},
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSettings {
    pub version: Version,
    /// In the order of their names, which are unique.
    pub channels: Vec<AlertChannel>,
    /// One for each subject. Includes those that have ended since the last change.
    pub silences: Vec<Silence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertChannel {
    pub api: api::AlertChannel,
    pub url: ChannelUrl,
}

/// See [`State::alerts`](crate::State::alerts).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AlertTables {
    pub(crate) settings: Option<Arc<AlertSettings>>,
    pub(crate) log: Option<Arc<AlertLog>>,
}

impl AlertTables {
    #[must_use]
    pub fn settings(&self) -> Option<&AlertSettings> {
        self.settings.as_deref()
    }

    #[must_use]
    pub fn log(&self) -> Option<&AlertLog> {
        self.log.as_deref()
    }

    /// Includes the heartbeats.
    pub fn channels(&self) -> impl Iterator<Item = &AlertChannel> {
        self.settings.iter().flat_map(|settings| &settings.channels)
    }

    /// Returns the shortest wait of the channels that get alerts, or `None` if alerts are off.
    #[must_use]
    pub fn shortest_wait(&self) -> Option<std::time::Duration> {
        self.channels()
            .filter(|channel| channel.api.kind != ChannelKind::Heartbeat)
            .map(|channel| channel.api.wait())
            .min()
    }

    pub fn silences(&self, now: swarm_types::Timestamp) -> impl Iterator<Item = &Silence> {
        self.settings
            .iter()
            .flat_map(|settings| &settings.silences)
            .filter(move |silence| now < silence.until)
    }
}

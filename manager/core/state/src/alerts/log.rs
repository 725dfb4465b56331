//! Records the problems that have lasted, so that a new leader continues where the old one stopped.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use swarm_types::{
    AlertChannelId, NodeId, Severity, Timestamp, Version,
    alerts::{Alert, ChannelFailure},
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertLog {
    pub version: Version,
    /// By key. An alert stays here until each channel that received it has also received its end.
    pub open: BTreeMap<String, OpenAlert>,
    /// The last alerts that have left `open`, oldest first.
    pub closed: Vec<Alert>,
    pub failures: BTreeMap<AlertChannelId, ChannelFailure>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAlert {
    pub api: Alert,
    /// Set for a problem of the node itself.
    pub node: Option<NodeId>,
    pub notices: BTreeMap<AlertChannelId, Notice>,
}

/// The last delivery of an alert to one channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub at: Timestamp,
    pub severity: Severity,
    /// Orders the states of a problem within one severity. A higher one is sent again.
    #[serde(default)]
    pub extent: u32,
}

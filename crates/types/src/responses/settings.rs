//! Defines the response of `GET /swarm/settings/progress`, which says whether the nodes have applied
//! the settings of the cluster. Docker has no such endpoint.

use crate::{NodeId, text_enum::text_enum};
use serde::{Deserialize, Serialize};

text_enum! {
    #[derive(Default)]
    SettingPhase as "SettingPhase" {
        #[default] Pending = "pending",
        Applied = "applied",
        /// The node has tried, and keeps trying.
        Failed = "failed",
        /// The node applies the setting when it returns.
        Absent = "absent",
        /// The release of the node does not tell.
        Unreported = "unreported",
    }
}

/// How far one node has applied one setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SettingStatus {
    /// A node with `failed` keeps trying, and one with `absent` applies the setting when it
    /// returns. The release of a node with `unreported` does not tell.
    pub phase: SettingPhase,
    /// The reason for any phase but `applied`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl SettingStatus {
    pub const APPLIED: Self = Self { phase: SettingPhase::Applied, message: String::new() };

    #[must_use]
    pub fn new(phase: SettingPhase, message: &str) -> Self {
        Self { phase, message: message.to_owned() }
    }
}

/// The settings of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSettingsProgress {
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The host name, or the start of the id if the node has never connected.
    pub name: String,
    /// Whether the proxy serves with the stored settings, or has stopped if none should run.
    pub proxy: SettingStatus,
    /// Whether the networks use WireGuard, or VXLAN alone, as the settings say.
    pub encryption: SettingStatus,
    /// Whether the port for users is open or closed as the settings say. Only managers have it.
    #[serde(rename = "API", default, skip_serializing_if = "Option::is_none")]
    pub api: Option<SettingStatus>,
}

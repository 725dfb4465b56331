//! Lists why the scheduler may reject a node, with the words for each reason.

use serde::{Deserialize, Serialize};

/// The scheduler's filters in the order of evaluation. A rejected node counts only for the first
/// filter that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Filter {
    Ready,
    Resource,
    Plugin,
    Constraint,
    Platform,
    DiskFull,
    CdiEngine,
    MissingDevice,
    DeviceInUse,
    HostAddress,
    HostPort,
    MaxReplicas,
    With,
    NeverWith,
    /// A filter that only a newer leader has.
    #[serde(other)]
    Unknown,
}

pub const FILTERS: [Filter; 14] = [
    Filter::Ready,
    Filter::Resource,
    Filter::Plugin,
    Filter::Constraint,
    Filter::Platform,
    Filter::DiskFull,
    Filter::CdiEngine,
    Filter::MissingDevice,
    Filter::DeviceInUse,
    Filter::HostAddress,
    Filter::HostPort,
    Filter::MaxReplicas,
    Filter::With,
    Filter::NeverWith,
];

/// Begins the error of a task that no node can run.
pub const NO_NODE: &str = "no suitable node";

impl Filter {
    /// Names the filter in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ready => "no_ready_node",
            Self::Resource => "resources",
            Self::Plugin => "plugin",
            Self::Constraint => "constraint",
            Self::Platform => "platform",
            Self::DiskFull => "disk_full",
            Self::CdiEngine | Self::MissingDevice | Self::DeviceInUse => "device",
            Self::HostAddress | Self::HostPort => "host_port",
            Self::MaxReplicas => "max_replicas",
            Self::With => "with",
            Self::NeverWith => "never_with",
            Self::Unknown => "scheduling",
        }
    }

    /// Says why one node is rejected.
    pub fn describe(self) -> &'static str {
        match self {
            Self::With => "must run with a service that is missing there",
            Self::NeverWith => "must never run with a service that is present there",
            _ => self.phrase(),
        }
    }

    /// Says why `count` nodes are rejected. The names are those of the services in the rules.
    pub fn explain(self, count: u32, partners: &str, rivals: &str) -> String {
        let phrase = self.phrase();
        let nodes = if count == 1 { "node" } else { "nodes" };
        match self {
            Self::Ready => format!("{count} {nodes} {phrase}"),
            Self::MaxReplicas => phrase.to_owned(),
            Self::With => format!("{phrase} {partners}, missing on {count} {nodes}"),
            Self::NeverWith => format!("{phrase} {rivals}, present on {count} {nodes}"),
            _ => format!("{phrase} on {count} {nodes}"),
        }
    }

    fn phrase(self) -> &'static str {
        match self {
            Self::Ready => "not available for new tasks",
            Self::Resource => "insufficient resources",
            Self::Plugin => "missing plugin",
            Self::Constraint => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::DiskFull => "disk full",
            Self::CdiEngine => "CDI devices need Docker Engine 28.2",
            Self::MissingDevice => "missing device",
            Self::DeviceInUse => "device already in use",
            Self::HostAddress => "missing address of a port",
            Self::HostPort => "host-mode port already in use",
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::With => "must run with",
            Self::NeverWith => "must never run with",
            Self::Unknown => "unsuitable",
        }
    }
}

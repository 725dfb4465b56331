//! Interprets the texts in the status of a task or an update. No other file of the managers' crates
//! does.
//!
//! The texts are a stored format: Docker's clients match them, dockerd writes some of them, and
//! 0.1.0 has stored nothing else.

use crate::{TaskId, TaskState, TaskStatus, UpdateStatus};

/// Begins the error of every task that waits because of a volume.
const VOLUME_PREFIX: &str = "volume ";
/// Begins the message of the automatic rollback of a canary.
pub const ROLLED_BACK: &str = "canary rolled back";

/// The scheduler's filters in the order of evaluation. A rejected node counts only for the first
/// filter that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    OutdatedAgent,
    HostAddress,
    HostPort,
    MaxReplicas,
    With,
    NeverWith,
}

pub const FILTERS: [Filter; 15] = [
    Filter::Ready,
    Filter::Resource,
    Filter::Plugin,
    Filter::Constraint,
    Filter::Platform,
    Filter::DiskFull,
    Filter::CdiEngine,
    Filter::MissingDevice,
    Filter::DeviceInUse,
    Filter::OutdatedAgent,
    Filter::HostAddress,
    Filter::HostPort,
    Filter::MaxReplicas,
    Filter::With,
    Filter::NeverWith,
];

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
            Self::OutdatedAgent | Self::HostAddress | Self::HostPort => "host_port",
            Self::MaxReplicas => "max_replicas",
            Self::With => "with",
            Self::NeverWith => "never_with",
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
            Self::OutdatedAgent => "a port with an address needs release 0.2",
            Self::HostAddress => "missing address of a port",
            Self::HostPort => "host-mode port already in use",
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::With => "must run with",
            Self::NeverWith => "must never run with",
        }
    }
}

/// The meaning of a task's error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskError<'a> {
    /// Has the filter that has rejected the most nodes.
    NoNode(Filter),
    /// The node of a local volume cannot run the task.
    Volume,
    /// The allocator lacks a network, an address or a port.
    Network,
    Unhealthy,
    /// `detail` is empty or starts with a colon.
    Exit {
        code: &'a str,
        detail: &'a str,
    },
    /// `cause` is the response of the registry, if there was one.
    MissingImage {
        cause: &'a str,
        detail: &'a str,
    },
    /// A rule or the architecture keeps the image from the task. `remedy` says what to change.
    UnusableImage {
        cause: &'a str,
        remedy: &'a str,
    },
    /// Has the quoted command, and why it could not start.
    Command(&'a str),
    Unknown,
}

impl<'a> TaskError<'a> {
    /// Returns `None` for a task without an error.
    #[must_use]
    pub fn of(status: &'a TaskStatus) -> Option<Self> {
        let text = status.err.as_str();
        if text.is_empty() {
            None
        } else if status.state < TaskState::Assigned {
            Some(Self::parse_pending(text))
        } else {
            Some(Self::parse_failure(text))
        }
    }

    /// Only the allocator and the scheduler keep a task pending.
    pub fn parse_pending(text: &str) -> Self {
        let Some(reasons) = text.strip_prefix(NO_NODE) else {
            return if text.starts_with(VOLUME_PREFIX) { Self::Volume } else { Self::Network };
        };

        let found =
            FILTERS.into_iter().filter_map(|filter| Some((reasons.find(filter.phrase())?, filter)));
        Self::NoNode(found.min().map_or(Filter::Ready, |(_, filter)| filter))
    }

    fn parse_failure(text: &'a str) -> Self {
        if text.contains("dockerexec: unhealthy container") {
            Self::Unhealthy
        } else if let Some((code, detail)) =
            text.strip_prefix("task: non-zero exit (").and_then(|rest| rest.split_once(')'))
        {
            Self::Exit { code, detail }
        } else if let Some((cause, detail)) = text.split_once("No such image: ") {
            Self::parse_missing_image(cause.trim_end_matches(": "), detail)
        } else if let Some(at) = text.find("exec: \"") {
            Self::Command(text[at + "exec: ".len()..].trim_end_matches(": unknown"))
        } else {
            Self::Unknown
        }
    }

    fn parse_missing_image(cause: &'a str, detail: &'a str) -> Self {
        let is_from_agent = cause.starts_with(TaskStatus::WRONG_ARCHITECTURE)
            || cause.starts_with("--image-sharing");
        let before_pull = detail.split_once(" (pull failed: ").map_or(detail, |(before, _)| before);

        match (cause.split_once("; "), before_pull.split_once("; ")) {
            (Some((cause, remedy)), _) if is_from_agent => Self::UnusableImage { cause, remedy },
            (_, Some((_, remedy))) if !cause.is_empty() => Self::UnusableImage { cause, remedy },
            _ => Self::MissingImage { cause, detail },
        }
    }
}

/// Whether this filter has rejected any node.
pub fn is_rejected_by(status: &TaskStatus, filter: Filter) -> bool {
    status.err.contains(filter.phrase())
}

/// Whether this task has paused the update, or has started its rollback.
#[must_use]
pub fn has_failed_update(task: TaskId, update: &UpdateStatus) -> bool {
    update.message.contains(task.as_str())
}

pub fn is_canary_rollback(update: &UpdateStatus) -> bool {
    update.message.starts_with(ROLLED_BACK)
}

//! Interprets the texts in the status of a task or an update. No other file of the managers' crates
//! does.
//!
//! The texts are a stored format: Docker's clients match them, dockerd writes some of them, and
//! 0.1.0 has stored nothing else.

use crate::{canary::ROLLED_BACK, predicates::is_unschedulable, volumes::binding::REASON_PREFIX};
use swarm_state::Task;
use swarm_types::{TaskStatus, UpdateStatus};

/// The filters in the order of evaluation. A rejected node counts only for the first filter that
/// fails.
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

pub(crate) const FILTERS: [Filter; 15] = [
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

pub(crate) const NO_NODE: &str = "no suitable node";

impl Filter {
    pub(crate) fn phrase(self) -> &'static str {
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
    pub fn of(task: &'a Task) -> Option<Self> {
        let text = task.status.err.as_str();
        if text.is_empty() {
            None
        } else if is_unschedulable(task) {
            Some(Self::parse_pending(text))
        } else {
            Some(Self::parse_failure(text))
        }
    }

    /// Only the allocator and the scheduler keep a task pending.
    pub(crate) fn parse_pending(text: &str) -> Self {
        let Some(reasons) = text.strip_prefix(NO_NODE) else {
            return if text.starts_with(REASON_PREFIX) { Self::Volume } else { Self::Network };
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
pub(crate) fn is_rejected_by(task: &Task, filter: Filter) -> bool {
    task.status.err.contains(filter.phrase())
}

/// Whether this task has paused the update, or has started its rollback.
#[must_use]
pub fn has_failed_update(task: &Task, update: &UpdateStatus) -> bool {
    update.message.contains(task.id.as_str())
}

pub(crate) fn is_canary_rollback(update: &UpdateStatus) -> bool {
    update.message.starts_with(ROLLED_BACK)
}

pub(crate) fn printable(error: &str) -> String {
    /// A node writes a part of the error.
    const ERROR_CHARS_MAX: usize = 1000;
    error.chars().take(ERROR_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

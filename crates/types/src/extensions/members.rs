//! The settings of a service that replicates its own data.
//!
//! For example, three tasks of `db` run Patroni. With `swarm.primary=http:8008/primary` the name
//! `db` leads to the one that accepts writes. With `swarm.quorum=majority` maintenance leaves two
//! of them running. The tasks of a service with either label are its *members*.
//!
//! The labels of the service as it is now apply to all its tasks, so a change replaces no task.

use crate::Labels;
pub use crate::objects::task::MemberRole;
use serde::{Deserialize, Serialize};

/// Chooses the [`UnhealthyPolicy`].
pub const UNHEALTHY_LABEL: &str = "swarm.unhealthy";
/// Holds the [`PrimaryProbe`].
pub const PRIMARY_LABEL: &str = "swarm.primary";
/// Holds the [`Quorum`].
pub const QUORUM_LABEL: &str = "swarm.quorum";

/// The assignment of each task carries the probe.
const PROBE_BYTES_MAX: usize = 4096;

/// What happens to a task that fails its health check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnhealthyPolicy {
    /// The agent stops the container, as in Docker.
    #[default]
    Replace,
    /// The container keeps running.
    Keep,
}

impl UnhealthyPolicy {
    /// A malformed value counts as the default.
    #[must_use]
    pub fn from_labels(labels: &Labels) -> Self {
        labels.get(UNHEALTHY_LABEL).and_then(|value| Self::parse(value)).unwrap_or_default()
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        match value {
            "replace" => Some(Self::Replace),
            "keep" => Some(Self::Keep),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberSettings {
    pub primary: Option<PrimaryProbe>,
    pub quorum: Option<Quorum>,
}

impl MemberSettings {
    /// Reads only these settings. A malformed label counts as missing.
    #[must_use]
    pub fn from_labels(labels: &Labels) -> Self {
        Self {
            primary: PrimaryProbe::from_label(labels),
            quorum: labels.get(QUORUM_LABEL).and_then(|value| Quorum::parse(value)),
        }
    }

    #[must_use]
    pub fn has_members(&self) -> bool {
        self.primary.is_some() || self.quorum.is_some()
    }
}

/// How the agent asks a task whether it is the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrimaryProbe {
    /// A `GET` to the task itself, which passes with a status from 200 to 299.
    Http { port: u16, path: String },
    /// A line for the container's `/bin/sh`, which passes with the exit code 0.
    Command(String),
}

impl PrimaryProbe {
    /// Returns `None` without a valid label.
    #[must_use]
    pub fn from_label(labels: &Labels) -> Option<Self> {
        Self::parse(labels.get(PRIMARY_LABEL)?)
    }

    /// Identifies the probe in the status of a task, which has no room for a whole command. Stored
    /// states hold the result, so it must never change.
    #[must_use]
    pub fn checksum(&self) -> u32 {
        let text = match self {
            Self::Http { port, path } => format!("http:{port}{path}"),
            Self::Command(line) => format!("cmd:{line}"),
        };
        crc32fast::hash(text.as_bytes())
    }

    /// Whether the claim in `status` comes from this probe. After an edit of the label, a claim
    /// under the former probe stands until the new one has passed or failed.
    #[must_use]
    pub fn has_passed(&self, status: &crate::TaskStatus) -> bool {
        status.passed_probe == Some(self.checksum())
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        if value.len() > PROBE_BYTES_MAX || value.contains('\0') {
            return None;
        }

        match value.split_once(':')? {
            ("http", target) => Self::parse_http(target),
            ("cmd", line) if !line.trim().is_empty() => Some(Self::Command(line.trim().to_owned())),
            _ => None,
        }
    }

    fn parse_http(target: &str) -> Option<Self> {
        let (port, path) = target.split_once('/').unwrap_or((target, ""));
        let port: u16 = port.parse().ok()?;

        // A space or a line break would let the label write more of the request than its path.
        if port == 0 || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        Some(Self::Http { port, path: format!("/{path}") })
    }
}

/// How many healthy members maintenance must leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    Majority,
    /// At least 1.
    Count(u64),
}

impl Quorum {
    #[must_use]
    pub fn needed(self, replicas: u64) -> u64 {
        match self {
            Self::Majority => replicas / 2 + 1,
            Self::Count(count) => count,
        }
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        if value == "majority" {
            return Some(Self::Majority);
        }
        value.parse::<u64>().ok().filter(|count| *count > 0).map(Self::Count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_names_a_port_and_a_path_or_a_command_and_never_a_host() {
        let http = |port, path: &str| Some(PrimaryProbe::Http { port, path: path.to_owned() });

        for (value, expected) in [
            ("http:8008/primary", http(8008, "/primary")),
            ("http:80", http(80, "/")),
            ("cmd: grep role:master", Some(PrimaryProbe::Command("grep role:master".into()))),
            ("http://169.254.169.254/", None),
            ("http:db:8008/primary", None),
            ("http:80/ HTTP/1.0\r\nHost: other", None),
            ("http:0/", None),
            ("cmd: ", None),
            ("tcp:5432", None),
        ] {
            assert_eq!(PrimaryProbe::parse(value), expected, "{value}");
        }
    }

    #[test]
    fn a_majority_is_more_than_half() {
        assert_eq!([1, 2, 3, 4, 5].map(|count| Quorum::Majority.needed(count)), [1, 2, 2, 3, 3]);
    }
}

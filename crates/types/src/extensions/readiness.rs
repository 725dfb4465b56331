//! Parses the labels that say when a task without a health check is ready.

use crate::{Labels, period::parse_period};
use std::{collections::BTreeSet, num::NonZeroU16, time::Duration};

pub use crate::objects::listening::{Listening, PortRule};

/// Names the [`IgnoredPorts`].
pub const IGNORE_PORTS_LABEL: &str = "swarm.ready.ignore-ports";
/// Holds the time that a new task has to become ready.
pub const READY_TIMEOUT_LABEL: &str = "swarm.ready.timeout";

/// Returns `None` without the label, and for a malformed one.
#[must_use]
pub fn read_ready_timeout(labels: &Labels) -> Option<Duration> {
    parse_timeout(labels.get(READY_TIMEOUT_LABEL)?)
}

pub(super) fn parse_timeout(value: &str) -> Option<Duration> {
    parse_period(value).filter(|timeout| !timeout.is_zero())
}

/// The ports of a service that need not open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IgnoredPorts {
    All,
    Listed(BTreeSet<u16>),
}

impl IgnoredPorts {
    /// A malformed label counts as missing.
    #[must_use]
    pub fn from_labels(labels: &Labels) -> Self {
        let ignored = labels.get(IGNORE_PORTS_LABEL).and_then(|value| Self::parse(value));
        ignored.unwrap_or(Self::Listed(BTreeSet::new()))
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        if value == "all" {
            return Some(Self::All);
        }

        let parse_port = |text: &str| text.trim().parse().ok().map(NonZeroU16::get);
        value.split(',').map(parse_port).collect::<Option<_>>().map(Self::Listed)
    }

    #[must_use]
    pub fn contains(&self, port: u16) -> bool {
        match self {
            Self::All => true,
            Self::Listed(ports) => ports.contains(&port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_takes_ports_or_all() {
        assert_eq!(IgnoredPorts::parse("all"), Some(IgnoredPorts::All));
        assert_eq!(IgnoredPorts::parse("81, 9000"), Some(IgnoredPorts::Listed([81, 9000].into())));
        for malformed in ["", "0", "80/tcp", "65536", "80,,81"] {
            assert_eq!(IgnoredPorts::parse(malformed), None, "{malformed}");
        }
    }
}

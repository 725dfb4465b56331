//! Defines the labels of a canary, and the counts by which the managers compare it with the stable
//! tasks.

use crate::{Extensions, ServiceSpec, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const CANARY_LABEL: &str = "swarm.canary";
pub const CANARY_AUTO_LABEL: &str = "swarm.canary.auto";
pub const CANARY_SHARE_LABEL: &str = "swarm.canary.share";

/// The planner starts or stops all canary tasks of a service in one pass.
pub(crate) const COUNT_MAX: u64 = 100;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CanaryPolicy {
    /// The number of extra tasks. Zero means that updates have no canary.
    pub count: u64,
    /// The period before an automatic promotion. `None` waits for a client.
    pub auto_after: Option<Duration>,
    /// The share of the proxy's requests. `None` follows the number of tasks.
    pub share_percent: Option<u8>,
}

impl CanaryPolicy {
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Self {
        Extensions::parse(&spec.labels).0.canary
    }
}

pub(crate) fn parse_share(text: &str) -> Option<u8> {
    text.strip_suffix('%').unwrap_or(text).parse().ok().filter(|percent| (1..100).contains(percent))
}

/// The requests that one proxy has sent to a service while it had a canary task in service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryCounts {
    /// Identifies the canary.
    pub started: Timestamp,
    /// The time since this process learned of the canary. A restart of the proxy loses its counts.
    pub counted_for: Duration,
    pub stable: ResponseCounts,
    pub canary: ResponseCounts,
}

/// Each attempt of a request counts, so a repetition on another task hides no failure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseCounts {
    /// Includes the requests without a response.
    pub requests: u32,
    /// Failed connections, and responses with a status from 500 to 599.
    pub failed: u32,
    /// The responses that began within each of [`Self::LATENCY_BOUNDS_MS`].
    pub answered_within: [u32; ResponseCounts::LATENCY_BOUNDS_MS.len()],
}

impl ResponseCounts {
    pub const LATENCY_BOUNDS_MS: [u32; 9] = [50, 100, 200, 400, 800, 1600, 3200, 6400, 12_800];
}

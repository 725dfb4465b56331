//! Derives from `--dispatcher-heartbeat` how long a node may be absent before it is down.
//!
//! The pings and the send timeouts of a connection are constants, because an agent should leave a
//! dead manager quickly under any setting. They only break a session. The time that the node then
//! has for a new one follows the setting: 3 s with the default of 5 s, and 113 s with 60 s.

use std::time::Duration;
use swarm_state::State;

/// Docker's default period of heartbeats.
const PERIOD_DEFAULT: Duration = Duration::from_secs(5);
/// Above this many nodes the period is stretched in proportion, so that heartbeats stay a small
/// load.
const NODES_WITHOUT_STRETCH: usize = 2000;
/// The agent restarts or finds another manager within this time, and a dead host's tasks still run
/// elsewhere within six seconds.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// Derives the heartbeat interval and the timeouts from the cluster spec.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// Replaces the spec's period; for tests.
    pub period: Option<Duration>,
}

impl Timing {
    /// Agents send two heartbeats per period, so that a single lost heartbeat is harmless.
    #[must_use]
    pub fn heartbeat_interval(&self, state: &State) -> Duration {
        self.stretched_period(state) / 2
    }

    /// How long a node may be silent before it is down: two periods, or four heartbeats.
    #[must_use]
    pub fn grace(&self, state: &State) -> Duration {
        self.stretched_period(state) * 2
    }

    /// How long a session may lack heartbeats before it counts as broken.
    #[must_use]
    pub fn session_timeout(&self, state: &State) -> Duration {
        self.grace(state) - RECONNECT_TIME.min(self.stretched_period(state))
    }

    /// How long a node may lack a session after one broke. It gets all the grace that the operator
    /// has added to the default.
    pub(super) fn reconnect_grace(&self, state: &State) -> Duration {
        let period = self.configured_period(state);
        RECONNECT_TIME.min(period) + period.saturating_sub(PERIOD_DEFAULT) * 2
    }

    fn stretched_period(&self, state: &State) -> Duration {
        let stretch = u32::try_from(state.node_count() / NODES_WITHOUT_STRETCH).unwrap_or(u32::MAX);
        self.configured_period(state) * stretch.max(1)
    }

    fn configured_period(&self, state: &State) -> Duration {
        let nanos = state.cluster().map_or(0, |c| c.api.spec.dispatcher.heartbeat_period);
        let of_spec = match u64::try_from(nanos) {
            Ok(0) | Err(_) => PERIOD_DEFAULT,
            Ok(nanos) => Duration::from_nanos(nanos),
        };
        self.period.unwrap_or(of_spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timeout_follows_the_period() {
        let state = State::default();
        for (period, expected) in
            [(Some(2), [2, 2, 4]), (None, [3, 7, 10]), (Some(60), [113, 117, 120])]
        {
            let timing = Timing { period: period.map(Duration::from_secs) };

            let timeouts = [
                timing.reconnect_grace(&state),
                timing.session_timeout(&state),
                timing.grace(&state),
            ];

            assert_eq!(timeouts, expected.map(Duration::from_secs));
        }
    }
}

//! The engine's events.

use crate::{Engine, EngineRequest, EngineStream, response::read_json_lines};
use bollard::models::EventMessage;
use std::time::{Duration, UNIX_EPOCH};
use swarm_types::Timestamp;

/// A new event stream starts this far in the past, which covers the time to subscribe.
const OVERLAP_S: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub struct EventQuery<'a> {
    pub since: Timestamp,
    /// The stream ends only at this time, and without one when the engine stops.
    pub until: Option<Timestamp>,
    /// Pairs such as `("event", "die")`. An event must match one value of each key.
    pub filters: &'a [(&'a str, &'a str)],
}

impl<'a> EventQuery<'a> {
    /// Selects the events from now on, and may repeat those of the last seconds.
    #[must_use]
    pub fn upcoming(filters: &'a [(&'a str, &'a str)]) -> Self {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        Self::since_second(now_s.saturating_sub(OVERLAP_S), filters)
    }

    /// Starts with the events that the engine remembers, which are its last 256.
    #[must_use]
    pub fn remembered(filters: &'a [(&'a str, &'a str)]) -> Self {
        Self::since_second(1, filters)
    }

    fn since_second(second: u64, filters: &'a [(&'a str, &'a str)]) -> Self {
        let since = Timestamp::from_system(UNIX_EPOCH + Duration::from_secs(second));
        Self { since, until: None, filters }
    }
}

impl Engine {
    /// The silence of the stream has no time limit.
    pub fn events(&self, query: EventQuery<'_>) -> EngineRequest<EngineStream<EventMessage>> {
        let mut request = self.get("/events").query("since", &unix_time(query.since));
        if let Some(until) = query.until {
            request = request.query("until", &unix_time(until));
        }

        request.filters(query.filters).returns(read_json_lines)
    }
}

fn unix_time(time: Timestamp) -> String {
    let since_epoch = time.since(Timestamp::from_nanos(0));
    format!("{}.{:09}", since_epoch.as_secs(), since_epoch.subsec_nanos())
}

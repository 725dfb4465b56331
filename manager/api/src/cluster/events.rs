//! Streams past and live cluster events as JSON lines.

use crate::Context;
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, Response, header};
use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};
use swarm_access::View;
use swarm_admission::{ApiError, request::ApiRequest, status::ApiResult};
use swarm_engine_api::{Filters, QueryError};
use swarm_nodes::events::{ClusterEvent, EventReader};
use swarm_types::{
    Timestamp,
    access::{Right, Rights},
};
use tokio::time::Instant;

/// The filters that match an object by id or name.
const OBJECT_FILTERS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "image",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "volume",
];
const OTHER_FILTERS: &[&str] = &["event", "label", "scope", "type"];

/// Without `until`, the stream ends when the manager stops.
pub(crate) fn stream(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let accepted: Vec<&str> = OBJECT_FILTERS.iter().chain(OTHER_FILTERS).copied().collect();
    let filters = Filters::parse(request.query.get("filters"), &accepted)?;

    let now = crate::now();
    let since = parse_time(request.query.get("since"), "since")?;
    let until = parse_time(request.query.get("until"), "until")?;
    if let (Some(since), Some(until)) = (since, until)
        && until < since
    {
        return Err(ApiError::EventTimes {
            since: request.query.get("since").to_owned(),
            until: request.query.get("until").to_owned(),
        });
    }

    let mut reader = context.events.reader();
    // Past events are sent only with `since`. Live events are not filtered by time, because the
    // managers' clocks differ slightly.
    let backlog = std::iter::from_fn(|| reader.try_next()).filter(|event| {
        let at = Timestamp::from_nanos(event.time_nano);
        since.is_some_and(|since| at >= since) && until.is_none_or(|until| at <= until)
    });
    let events = EventStream {
        backlog: backlog.collect(),
        reader,
        filters,
        rights: view.principal.rights.clone(),
        deadline: until.map(|until| Instant::now() + until.since(now)),
    };

    let lines = stream::unfold(events, |mut events| async move {
        Some((Ok::<_, Infallible>(events.next_line().await?), events))
    });
    let mut response = Response::new(Body::from_stream(lines));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

struct EventStream {
    /// The requested past events.
    backlog: VecDeque<Arc<ClusterEvent>>,
    reader: EventReader,
    filters: Filters,
    /// A change of the rights ends the stream.
    rights: Rights,
    /// The local time of `until`.
    deadline: Option<Instant>,
}

impl EventStream {
    /// Returns the next matching event, or `None` at the end of the stream.
    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            let event = match (self.backlog.pop_front(), self.deadline) {
                (Some(event), _) => event,
                (None, None) => self.reader.next().await?,
                (None, Some(deadline)) => {
                    tokio::time::timeout_at(deadline, self.reader.next()).await.ok().flatten()?
                }
            };

            // A remote access has the command line of another client.
            let needs_audit_right = event.action == "remote_access";
            let is_shown = self.rights.covers(event.stack.as_deref())
                && (!needs_audit_right || self.rights.has(Right::Audit));
            if is_shown && is_match(&self.filters, &event) {
                let mut line = serde_json::to_vec(&*event).expect("events are plain JSON");
                line.push(b'\n');
                return Some(line.into());
            }
        }
    }
}

/// As in Docker, an object filter matches ids and names of every object type.
fn is_match(filters: &Filters, event: &ClusterEvent) -> bool {
    let name = &event.actor.name;
    filters.matches_exactly("event", event.action)
        && filters.matches_exactly("scope", event.scope)
        && filters.matches_exactly("type", event.kind)
        && filters.matches_labels("label", &event.actor.attributes())
        && OBJECT_FILTERS.iter().all(|key| {
            filters.matches_prefix(key, &event.actor.id) || filters.matches_prefix(key, name)
        })
}

/// Parses Unix seconds with an optional fraction.
pub(crate) fn parse_time(text: &str, name: &'static str) -> Result<Option<Timestamp>, QueryError> {
    if text.is_empty() {
        return Ok(None);
    }

    let bad = || QueryError::Time { name, text: text.to_owned() };
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) {
        return Err(bad());
    }

    let seconds: u64 = whole.parse().map_err(|_| bad())?;
    let nanos: u32 = format!("{fraction:0<9}")[..9].parse().map_err(|_| bad())?;
    Ok(Some(Timestamp::default().after(Duration::new(seconds, nanos))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_with_a_fraction() {
        let read = |text| {
            parse_time(text, "since").map(|t| t.map(Timestamp::as_nanos)).map_err(|e| e.to_string())
        };
        assert_eq!(read(""), Ok(None));
        assert_eq!(read("12"), Ok(Some(12_000_000_000)));
        assert_eq!(read("12.5"), Ok(Some(12_500_000_000)));
        assert_eq!(read("12.0000000019"), Ok(Some(12_000_000_001)));
        for bad in ["x", "-1", "1.", ".5", "1.x", "99999999999999999999"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}

//! Serves `/events` by merging the engine's and the cluster's events into one stream.

use super::HostApi;
use crate::{
    backends::engine::PassThrough as _,
    containers::EventEditor,
    http::{
        proxy,
        reply::{self, Body},
        status::ApiError,
        target::{Target, parameter, with_parameter},
    },
};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde::Deserialize;
use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    task::Poll,
    time::{Duration, SystemTime},
};
use swarm_host::membership::ManagerView;
use swarm_protocol::Caller;
use swarm_types::Timestamp;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The gateway polls for a ready manager, because `Membership` has no change notification.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);
/// A new subscription starts this long before the last event. Timestamps come from several
/// managers' clocks and are not monotonic.
const OVERLAP_NANOS: i64 = 120_000_000_000;
/// The deduplication window. A restarted manager repeats few events.
const SENT_EVENTS_MAX: usize = 1024;
/// An engine chooses this format if the client asks for it (RFC 7464).
const JSON_SEQUENCE: &str = "application/json-seq";
const RECORD_SEPARATOR: u8 = 0x1e;

impl HostApi {
    /// Includes cluster events whenever this host is a manager. The stream survives a manager
    /// restart and ends with the engine's stream. Without a `caller` it has only the events of the
    /// engine.
    pub(crate) async fn events(
        &self,
        request: Request<Incoming>,
        target: &Target,
        caller: Option<&Caller>,
    ) -> Result<Response<Body>, ApiError> {
        let now = Timestamp::from_system(SystemTime::now()).as_nanos();
        let cluster = match self.cluster_events(target, caller).await {
            // The engine would reject the same parameters.
            Some(response) if !response.status().is_success() => {
                return Ok(response.map(|body| body.boxed_unsync()));
            }
            response => response.map(|response| lines(response.into_body().boxed_unsync()).boxed()),
        };

        let (editor, at_engine) = EventEditor::new(&self.networks, target);
        let response = self.engine.forward(request, &at_engine).await?;
        if !response.status().is_success() {
            return Ok(response);
        }

        let (mut head, engine) = response.into_parts();
        head.headers.remove(header::CONTENT_LENGTH);

        let engine_closed = CancellationToken::new();
        let cluster = ClusterEvents {
            host: self.clone(),
            caller: caller.cloned(),
            target: target.clone(),
            lines: cluster,
            is_resubscribed: false,
            sent: SentEvents::new(since_of(&target.query).unwrap_or(now)),
            engine_closed: engine_closed.clone(),
        };

        let engine = stream::try_unfold(
            (lines(engine).boxed(), editor),
            |(mut lines, mut editor)| async move {
                let Some(received) = lines.next().await.transpose()? else {
                    return Ok::<_, hyper::Error>(None);
                };
                Ok(Some((editor.edit(&received).await, (lines, editor))))
            },
        );
        let engine = engine.chain(stream::poll_fn(move |_| {
            engine_closed.cancel();
            Poll::Ready(None)
        }));

        let is_sequence =
            head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == JSON_SEQUENCE);
        let cluster = stream::unfold(cluster, move |mut cluster| async move {
            let lines = cluster.next().await?;
            let events = if is_sequence { with_record_separators(&lines) } else { lines };
            Some((Ok(events), cluster))
        });
        let both = stream::select(engine, cluster).map(|line| line.map(Frame::data));
        Ok(Response::from_parts(head, StreamBody::new(both).boxed_unsync()))
    }

    /// Returns `None` unless a ready manager responds.
    async fn cluster_events(
        &self,
        target: &Target,
        caller: Option<&Caller>,
    ) -> Option<Response<Incoming>> {
        let caller = caller?;
        if self.membership.view().manager != ManagerView::Ready {
            return None;
        }

        let mut response = self.manager.request(Method::GET, target, caller, Bytes::new()).await?;
        proxy::strip_hop_by_hop(response.headers_mut(), false);
        Some(response)
    }
}

fn with_record_separators(lines: &[u8]) -> Bytes {
    let mut records = Vec::new();
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        records.push(RECORD_SEPARATOR);
        records.extend_from_slice(line);
    }
    records.into()
}

/// The cluster's part of one client's stream.
struct ClusterEvents {
    host: HostApi,
    caller: Option<Caller>,
    target: Target,
    /// The current subscription.
    lines: Option<BoxStream<'static, Result<Bytes, hyper::Error>>>,
    is_resubscribed: bool,
    sent: SentEvents,
    engine_closed: CancellationToken,
}

impl ClusterEvents {
    /// Returns the next complete lines, or `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        // With `until` the manager closes the stream itself, and may still send past events after
        // the engine has finished.
        let has_end = parameter(&self.target, "until").is_some();
        loop {
            let Some(lines) = &mut self.lines else {
                tokio::select! {
                    () = self.engine_closed.cancelled() => return None,
                    () = sleep(RESUBSCRIBE_INTERVAL) => {}
                }
                self.subscribe().await;
                continue;
            };

            let received = tokio::select! {
                received = lines.next() => received,
                () = self.engine_closed.cancelled(), if !has_end => return None,
            };
            let Some(Ok(received)) = received else {
                tracing::debug!("the manager closed its event stream; resubscribing");
                self.lines = None;
                self.is_resubscribed = true;
                continue;
            };

            let fresh = self.sent.record(&received, self.is_resubscribed);
            if !fresh.is_empty() {
                return Some(fresh);
            }
        }
    }

    async fn subscribe(&mut self) {
        let since = self.sent.since(Timestamp::from_system(SystemTime::now()).as_nanos());
        let since =
            format!("{}.{:09}", since.div_euclid(1_000_000_000), since.rem_euclid(1_000_000_000));
        let query = with_parameter(&self.target.query, "since", &since);

        let response =
            self.host.cluster_events(&self.target.with_query(query), self.caller.as_ref()).await;
        let response = response.filter(|response| response.status().is_success());
        self.lines = response.map(|response| lines(response.into_body().boxed_unsync()).boxed());
    }
}

#[derive(Debug)]
struct SentEvents {
    /// The client's `since`, in nanoseconds since the Unix epoch.
    from: i64,
    /// The newest event timestamp.
    last: Option<i64>,
    /// Oldest first.
    hashes: VecDeque<u64>,
}

impl SentEvents {
    fn new(from: i64) -> Self {
        Self { from, last: None, hashes: VecDeque::new() }
    }

    /// Returns the start time for a new subscription.
    fn since(&self, now: i64) -> i64 {
        let start = match self.last {
            Some(last) => last.min(now).saturating_sub(OVERLAP_NANOS).max(self.from),
            None => self.from,
        };
        start.max(0)
    }

    /// Records events and returns those to send.
    fn record(&mut self, lines: &Bytes, deduplicate: bool) -> Bytes {
        #[derive(Deserialize)]
        struct Event {
            #[serde(rename = "Type")]
            kind: String,
            #[serde(rename = "Action")]
            action: String,
            #[serde(rename = "Actor")]
            actor: Actor,
            #[serde(rename = "timeNano")]
            time_nano: i64,
        }
        #[derive(Deserialize)]
        struct Actor {
            #[serde(rename = "ID")]
            id: String,
        }

        let mut fresh = BytesMut::with_capacity(lines.len());
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let event = serde_json::from_slice::<Event>(line).ok();
            let mut hasher = DefaultHasher::new();
            match &event {
                // A manager that replays its log gives removals new timestamps. An object is
                // removed only once, so its id suffices.
                Some(event) if event.action == "remove" => {
                    (&event.kind, &event.actor.id).hash(&mut hasher)
                }
                _ => line.hash(&mut hasher),
            }
            let hash = hasher.finish();
            if deduplicate && self.hashes.contains(&hash) {
                continue;
            }

            self.last = self.last.max(event.map(|event| event.time_nano));
            if self.hashes.len() >= SENT_EVENTS_MAX {
                self.hashes.pop_front();
            }
            self.hashes.push_back(hash);
            fresh.extend_from_slice(line);
        }
        fresh.freeze()
    }
}

/// Converts `since` from fractional seconds to nanoseconds.
fn since_of(query: &str) -> Option<i64> {
    let text =
        query.trim_start_matches('?').split('&').find_map(|pair| pair.strip_prefix("since="))?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos: i64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    whole.parse::<i64>().ok()?.checked_mul(1_000_000_000)?.checked_add(nanos)
}

/// Splits a body at line ends, so that two bodies can be interleaved.
fn lines(body: Body) -> impl Stream<Item = Result<Bytes, hyper::Error>> + Send {
    stream::unfold((body, BytesMut::new()), |(mut body, mut buffer)| async move {
        loop {
            match body.frame().await {
                Some(Ok(frame)) => {
                    let Some(data) = frame.data_ref() else { continue };
                    buffer.extend_from_slice(data);
                    if let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') {
                        return Some((Ok(buffer.split_to(end + 1).freeze()), (body, buffer)));
                    }
                }
                Some(Err(error)) => return Some((Err(error), (reply::empty(), BytesMut::new()))),
                None if buffer.is_empty() => return None,
                None => return Some((Ok(buffer.split().freeze()), (body, buffer))),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_reassembled_from_chunks() {
        let chunks = ["{\"a\":", "1}\n{\"b\":2}\n{", "\"c\":3}\n", "rest"];
        let chunks = chunks.map(|chunk| Ok(Frame::data(Bytes::from_static(chunk.as_bytes()))));
        let body = StreamBody::new(stream::iter(chunks)).boxed_unsync();
        let received: Vec<Bytes> = lines(body).map(|line| line.expect("no error")).collect().await;
        assert_eq!(received, ["{\"a\":1}\n{\"b\":2}\n", "{\"c\":3}\n", "rest"]);
    }
    #[test]
    fn a_new_subscription_begins_before_the_last_event_and_repeats_none() {
        let event = |action: &str, id: &str, seconds: i64| {
            let nanos = seconds * 1_000_000_000;
            format!(
                "{{\"Type\":\"node\",\"Action\":\"{action}\",\"Actor\":{{\"ID\":\"{id}\"}},\"timeNano\":{nanos}}}\n"
            )
        };
        let mut sent = SentEvents::new(since_of("?until=9&since=95.5").expect("a time"));
        let now = 1_000_000_000_000;
        assert_eq!(sent.since(now), 95_500_000_000);
        let first = [event("create", "a", 100), event("remove", "a", 101)].concat();
        assert_eq!(sent.record(&first.clone().into(), false), first);
        assert_eq!(sent.since(now), 95_500_000_000, "nothing from before the client's time");
        let later = event("update", "b", 400);
        let again = [event("create", "a", 100), event("remove", "a", 119), later.clone()].concat();
        assert_eq!(sent.record(&again.into(), true), later);
        assert_eq!(sent.since(now), 280_000_000_000);
        assert_eq!(sent.since(300_000_000_000), 180_000_000_000, "the other clock may be ahead");
    }
}

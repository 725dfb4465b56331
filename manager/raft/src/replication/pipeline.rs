//! Decides how many appends are in flight to one follower.
//!
//! On a LAN it is one, so that the next request carries all entries that have arrived meanwhile.
//! With a distant quorum a request *overlaps* those in flight, and may overtake them. openraft
//! never sees its conflict, which would mean that the follower has lost entries. The pipeline ends
//! instead, and openraft starts another one after the last acknowledged entry.

use super::network::{AppendOutcome, AppendRequest, PeerClient};
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesOrdered},
};
use openraft::{EntryPayload, raft::AppendError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long an empty request waits for entries that replace it. A sequential client writes again
/// within one or two milliseconds. An idle follower learns of a commit this much later.
const EMPTY_APPEND_DELAY: Duration = Duration::from_millis(3);
/// Limits the entries in flight to a distant quorum.
pub(super) const OVERLAPPING_ENTRIES_MAX: usize = 32;
/// The commit of each entry may need a request of its own.
const OVERLAPPING_APPENDS_MAX: usize = 2 * OVERLAPPING_ENTRIES_MAX;
/// A follower that catches up must not fill a slow link, which also carries its heartbeats.
const OVERLAPPING_BYTES_MAX: usize = 512 << 10;

struct Pipeline {
    client: PeerClient,
    requests: BoxStream<'static, AppendRequest>,
    in_flight: FuturesOrdered<BoxFuture<'static, FinishedAppend>>,
    bytes_in_flight: usize,
}

struct FinishedAppend {
    outcome: AppendOutcome,
    bytes: usize,
    overlapped: bool,
}

/// Sends the requests, and returns their outcomes in the same order.
pub(super) fn send_all(
    client: PeerClient,
    requests: BoxStream<'static, AppendRequest>,
) -> impl Stream<Item = AppendOutcome> {
    let requests = skip_superseded(requests).fuse().boxed();
    let pipeline =
        Pipeline { client, requests, in_flight: FuturesOrdered::new(), bytes_in_flight: 0 };
    stream::unfold(pipeline, |mut pipeline| async move {
        Some((pipeline.next_outcome().await?, pipeline))
    })
}

/// openraft sends an empty request after each commit. Any later request also carries that commit.
fn skip_superseded(
    requests: BoxStream<'static, AppendRequest>,
) -> impl Stream<Item = AppendRequest> {
    stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;

        let deadline = Instant::now() + EMPTY_APPEND_DELAY;
        while request.entries.is_empty()
            && let Ok(Some(later)) = timeout_at(deadline, requests.next()).await
        {
            request = later;
        }

        Some((request, requests))
    })
}

impl Pipeline {
    async fn next_outcome(&mut self) -> Option<AppendOutcome> {
        loop {
            let has_capacity = self.in_flight.len() < OVERLAPPING_APPENDS_MAX
                && self.bytes_in_flight < OVERLAPPING_BYTES_MAX;
            let may_send =
                self.in_flight.is_empty() || (has_capacity && self.client.is_quorum_distant());

            // Both are cancel-safe.
            tokio::select! {
                biased;
                Some(FinishedAppend { outcome, bytes, overlapped }) = self.in_flight.next() => {
                    self.bytes_in_flight -= bytes;

                    let is_conflict = matches!(outcome, Ok(Err(AppendError::Conflict { .. })));
                    let has_overtaken = overlapped && is_conflict;
                    return if has_overtaken { None } else { Some(outcome) };
                }
                Some(request) = self.requests.next(), if may_send => self.send(request),
                else => return None,
            }
        }
    }

    fn send(&mut self, request: AppendRequest) {
        let sizes = request.entries.iter().map(|entry| {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                proposal.byte_count()
            } else {
                0
            }
        });
        let bytes = sizes.sum();
        let overlapped = !self.in_flight.is_empty();

        self.bytes_in_flight += bytes;
        self.in_flight.push_back(
            self.client
                .start_append(request)
                .map(move |outcome| FinishedAppend { outcome, bytes, overlapped })
                .boxed(),
        );
    }
}

//! Sends the changes of summaries on a WebSocket. A socket queues nothing: it computes the next
//! message after it has sent the last one.

use super::{
    limits::{Limits, Share},
    request::PortRequest,
    websocket::{WebSocket, WebSocketUpgrade},
};
use crate::{
    Context,
    summaries::{QueryResult, Subscription, run_in_turn, take_snapshot},
    summarizer::{snapshot::Snapshot, work_queue::RateBudget},
};
use futures_util::{SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_access::{ClientGroup, Principal};
use swarm_admission::{ApiError, status::ApiResult};
use swarm_protocol::Subject;
use swarm_types::Timestamp;
use tokio::time::{Instant, MissedTickBehavior, error::Elapsed, interval_at, timeout};
use tokio_tungstenite::tungstenite::{
    self, Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

const QUERIES_MAX: usize = 12;
const REQUEST_BYTES_MAX: usize = 32 << 10;
/// Limits a client to 20 messages a second after its burst. Further ones wait in the kernel.
const REQUEST_COST: Duration = Duration::from_millis(50);
const REQUEST_BURST: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_secs(1);
/// The next tick then sends an empty message, which is within the promised five seconds.
const SILENCE_MAX: Duration = Duration::from_millis(3500);
/// Further changes wait, and merge meanwhile. First results do not count.
const CHANGE_BYTES_PER_SECOND: f64 = 16_000.0;
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// During an election a new query gets the local state after this time.
const READ_INDEX_WAIT: Duration = Duration::from_millis(500);
/// Bounds all results of a socket together, so they fit into one message.
const RESULT_BYTES_MAX: usize = 6 << 20;
const RESERVATION_BYTES: usize = 256 << 10;

/// Sent by the client. It replaces all subscriptions. Each entry is `NAME?PARAMETERS`.
#[derive(Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(super) struct WatchRequest {
    queries: BTreeSet<String>,
}

/// Sent at once for a new query, at most once a second for changes, and at least every five
/// seconds.
#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(super) struct WatchMessage {
    /// The clock of the manager.
    time: Timestamp,
    /// By query. The first result, and the one after an error, is never a patch.
    results: BTreeMap<String, QueryResult>,
}

#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(
        "expected the text {{\"Queries\": [...]}} with at most {QUERIES_MAX} queries and \
         {REQUEST_BYTES_MAX} bytes"
    )]
    InvalidRequest,
    #[error("the client does not read")]
    Stalled(#[from] Elapsed),
    #[error(transparent)]
    Socket(#[from] tungstenite::Error),
    #[error(transparent)]
    Summary(#[from] ApiError),
}

pub(super) async fn accept(mut call: PortRequest) -> ApiResult {
    let upgrade = WebSocketUpgrade::new(&mut call)?;
    let PortRequest { context, view, subject, limits, .. } = call;
    let principal = view.principal;

    let group = ClientGroup::of(&context.store.state(), &principal);
    let memory = Arc::new(MemoryReservation { limits, subject, group, shares: Mutex::default() });
    memory.grow(0)?;

    Ok(upgrade.accept(async move |socket| {
        let mut watch = Watch {
            context,
            principal,
            socket,
            memory,
            subscriptions: Vec::new(),
            snapshot: None,
            sent_at: Instant::now(),
        };
        if let Err(error) = watch.serve().await {
            tracing::debug!(%error, client = %watch.principal, "a watch of summaries ended");
        }
    }))
}

struct Watch {
    context: Arc<Context>,
    /// A change of the rights ends the socket.
    principal: Principal,
    socket: WebSocket,
    memory: Arc<MemoryReservation>,
    subscriptions: Vec<Subscription>,
    /// Keeps the snapshot in the cache.
    snapshot: Option<Arc<Snapshot>>,
    sent_at: Instant,
}

impl Watch {
    async fn serve(&mut self) -> Result<(), WatchError> {
        // All sockets tick together, so that they share a snapshot while it is new.
        let into_second = Duration::new(0, crate::now().since(Timestamp::default()).subsec_nanos());
        let mut ticks = interval_at(Instant::now() + (TICK - into_second), TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut requests = RateBudget::new(REQUEST_BURST);
        let mut changes = RateBudget::new(Duration::ZERO);

        loop {
            tokio::select! {
                // Both are cancel-safe.
                message = self.socket.next() => {
                    let Some(message) = message else { return Ok(()) };
                    requests.charge(REQUEST_COST);
                    requests.wait().await;
                    self.receive(message?).await?;
                }
                _ = ticks.tick() => {
                    let is_allowed = changes.delay().is_zero() && !self.subscriptions.is_empty();
                    let results = if is_allowed {
                        self.refresh(0, Subscription::is_due).await?
                    } else {
                        BTreeMap::new()
                    };

                    if !results.is_empty() || self.sent_at.elapsed() >= SILENCE_MAX {
                        let bytes = self.send(results).await?;
                        let seconds = bytes as f64 / CHANGE_BYTES_PER_SECOND;
                        changes.charge(Duration::from_secs_f64(seconds));
                    }
                }
            }
        }
    }

    async fn receive(&mut self, message: Message) -> Result<(), WatchError> {
        let request = match message {
            Message::Text(text) if text.len() <= REQUEST_BYTES_MAX => {
                serde_json::from_str::<WatchRequest>(&text).ok()
            }
            Message::Ping(_) | Message::Pong(_) | Message::Close(_) => return Ok(()),
            Message::Text(_) | Message::Binary(_) | Message::Frame(_) => None,
        };
        let Some(WatchRequest { mut queries }) =
            request.filter(|request| request.queries.len() <= QUERIES_MAX)
        else {
            let frame = CloseFrame {
                code: CloseCode::Policy,
                reason: WatchError::InvalidRequest.to_string().into(),
            };
            timeout(SEND_TIMEOUT, self.socket.close(Some(frame))).await??;
            return Err(WatchError::InvalidRequest);
        };

        // Afterwards `queries` has only the new ones.
        self.subscriptions.retain(|subscription| queries.remove(&subscription.query));
        if queries.is_empty() {
            if self.subscriptions.is_empty() {
                self.snapshot = None;
            }
            return Ok(());
        }
        self.subscriptions.extend(queries.into_iter().map(Subscription::new));

        // A page often opens an object that it has just created through the leader.
        let change = match timeout(READ_INDEX_WAIT, self.context.store.linearizable()).await {
            Ok(Ok(state)) => state.last_change(),
            Ok(Err(_)) | Err(_) => self.context.store.state().last_change(),
        };
        let results = self.refresh(change, |subscription, _| subscription.is_new()).await?;
        self.send(results).await.map(drop)
    }

    /// Each query waits for its own turn, so a socket with many queries delays no other client.
    async fn refresh(
        &mut self,
        change: u64,
        is_due: fn(&Subscription, &Arc<Snapshot>) -> bool,
    ) -> ApiResult<BTreeMap<String, QueryResult>> {
        let snapshot =
            self.snapshot.insert(take_snapshot(&self.context, &self.principal, change).await?);

        let mut results = BTreeMap::new();
        while let Some(index) =
            self.subscriptions.iter().position(|subscription| is_due(subscription, snapshot))
        {
            let mut subscription = self.subscriptions.swap_remove(index);
            let other_bytes: usize = self.subscriptions.iter().map(Subscription::held_bytes).sum();
            let snapshot = Arc::clone(snapshot);
            let memory = Arc::clone(&self.memory);

            let job = run_in_turn(&self.context, &self.principal, move |context, principal| {
                let result = subscription.refresh(context, principal, &snapshot, |bytes| {
                    memory.grow(other_bytes + bytes)
                });
                (subscription, result)
            });
            let (subscription, result) = job.await?;

            results.extend(result.map(|result| (subscription.query.clone(), result)));
            self.subscriptions.push(subscription);
        }

        Ok(results)
    }

    /// Returns the size of the message.
    async fn send(&mut self, results: BTreeMap<String, QueryResult>) -> Result<usize, WatchError> {
        let text = serde_json::to_string(&WatchMessage { time: crate::now(), results })
            .expect("the results are plain JSON");
        let bytes = text.len();

        timeout(SEND_TIMEOUT, self.socket.send(Message::text(text))).await??;
        self.sent_at = Instant::now();
        Ok(bytes)
    }
}

/// Counts a socket against the byte limits of its client. It never shrinks, because the buffers of
/// the socket do not.
struct MemoryReservation {
    group: ClientGroup,
    limits: Arc<Limits>,
    subject: Subject,
    shares: Mutex<Vec<Share>>,
}

impl MemoryReservation {
    fn grow(&self, result_bytes: usize) -> ApiResult<()> {
        if result_bytes > RESULT_BYTES_MAX {
            return Err(ApiError::TooManyItems {
                items: "bytes in the summaries of a socket",
                limit: RESULT_BYTES_MAX,
            });
        }

        let mut shares = self.shares.lock().expect("the lock is not poisoned");
        // The subscription and the write buffer each hold a result.
        let missing = shares.len()..=2 * result_bytes / RESERVATION_BYTES;
        let added = missing.map(|_| {
            self.limits.reserve_request(self.subject, &self.group, Some(RESERVATION_BYTES as u64))
        });
        shares.extend(added.collect::<ApiResult<Vec<_>>>()?);
        Ok(())
    }
}

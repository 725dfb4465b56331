//! Ends a request when its client loses the rights under which it began.

use super::{client::Client, limits::Share};
use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use std::{sync::Arc, time::Duration};
use swarm_access::Principal;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_store::{Leadership, Store, connection_limits::guard_bytes};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// A timer also notices an expiry, and its cost does not grow with the rate of writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A request that is still open this long after its revocation has a client that does not read. Its
/// whole connection closes.
const CLOSE_DELAY: Duration = Duration::from_millis(250);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Without a quorum this manager would not learn of a revocation. An election is much shorter.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(15);
/// Strangers can ask for the quorum, and cause one read in this time.
const HEALTH_AGE_MAX: Duration = Duration::from_millis(250);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// Links a connection with its requests.
#[derive(Clone, Default)]
pub(super) struct ConnectionSignals {
    /// Cancelled when the port closes.
    pub(super) stop: CancellationToken,
    /// Drops the connection.
    pub(super) close: CancellationToken,
    pub(super) open_requests_tx: watch::Sender<usize>,
}

impl ConnectionSignals {
    /// Returns once the connection has had no open request for this long.
    pub(super) async fn wait_until_idle(&self, duration: Duration) {
        let mut count_rx = self.open_requests_tx.subscribe();
        while count_rx.wait_for(|count| *count == 0).await.is_ok()
            && timeout(duration, count_rx.changed()).await.is_ok()
        {}
    }
}

/// A request is open, and counts against the limits of its client, while a clone of this exists.
#[derive(Clone)]
pub(super) struct OpenRequest(Arc<RequestGuard>);

struct RequestGuard {
    connection: ConnectionSignals,
    revoked: CancellationToken,
    finished: CancellationToken,
    _share: Share,
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.finished.cancel();
        self.connection.open_requests_tx.send_modify(|count| *count -= 1);
    }
}

impl OpenRequest {
    pub(super) fn new(connection: &ConnectionSignals, share: Share) -> Self {
        connection.open_requests_tx.send_modify(|count| *count += 1);
        let revoked = connection.close.child_token();
        Self(Arc::new(RequestGuard {
            connection: connection.clone(),
            revoked,
            finished: CancellationToken::new(),
            _share: share,
        }))
    }

    /// Runs the work of an upgraded connection, and drops it on revocation.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let request = self.clone();
        tokio::spawn(async move { request.0.revoked.run_until_cancelled(work).await });
    }

    pub(super) async fn until_revoked<T>(&self, work: impl Future<Output = T>) -> ApiResult<T> {
        self.0.revoked.run_until_cancelled(work).await.ok_or(ApiError::AccessEnded)
    }

    /// Keeps the request open until its response is sent. On revocation a stream breaks, so that
    /// the client does not take it for complete.
    pub(super) fn guard_body(self, mut body: Body, share: Option<Share>) -> Body {
        let length = body.size_hint().exact();
        if length.is_none() {
            body = Body::from_stream(stream::try_unfold(
                (self.clone(), body.into_data_stream()),
                async |(request, mut chunks)| {
                    let chunk = request.until_revoked(chunks.next()).await?.transpose()?;
                    Ok::<_, axum::BoxError>(chunk.map(|chunk| (chunk, (request, chunks))))
                },
            ));
        }

        let guard = Arc::new((self, share));
        Body::new(
            body.map_frame(move |frame| {
                frame.map_data(|bytes| guard_bytes(bytes, Arc::clone(&guard)))
            }),
        )
    }
}

/// Compares the rights of open requests with the state.
#[derive(Clone)]
pub(super) struct Watchdog {
    store: Store,
    /// When a quorum last confirmed the state of this manager.
    confirmed_at: Arc<Mutex<Instant>>,
}

impl Watchdog {
    pub(super) fn new(store: Store) -> Self {
        Self { store, confirmed_at: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Revokes the request once `client` is no longer `principal`, the port closes, or this
    /// manager has lost the quorum.
    pub(super) fn watch(&self, request: &OpenRequest, client: &Client, principal: Principal) {
        let watchdog = self.clone();
        let client = client.clone();
        let connection = request.0.connection.clone();
        let revoked = request.0.revoked.clone();

        tokio::spawn(request.0.finished.clone().run_until_cancelled_owned(async move {
            // Most requests finish before their first check.
            sleep(CHECK_INTERVAL).await;
            tokio::select! {
                () = watchdog.wait_for_change(&client, &principal) => {}
                () = Box::pin(watchdog.wait_for_quorum_loss()) => {}
                () = connection.stop.cancelled() => {}
            }

            revoked.cancel();
            sleep(CLOSE_DELAY).await;
            connection.close.cancel();
        }));
    }

    pub(super) async fn has_quorum(&self) -> bool {
        let knows_leader = !matches!(*self.store.leadership().borrow(), Leadership::None);
        knows_leader
            && timeout(HEALTH_TIMEOUT, Box::pin(self.confirm_quorum(HEALTH_AGE_MAX))).await.is_ok()
    }

    async fn wait_for_change(&self, client: &Client, principal: &Principal) {
        let state_rx = self.store.watch_state();
        while client.principal_in(&state_rx.borrow()).as_ref() == Ok(principal) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn wait_for_quorum_loss(&self) {
        loop {
            sleep(QUORUM_CHECK_INTERVAL).await;
            if timeout(QUORUM_TIMEOUT, self.confirm_quorum(QUORUM_CHECK_INTERVAL)).await.is_err() {
                return;
            }
        }
    }

    /// One read serves all open requests.
    async fn confirm_quorum(&self, age_max: Duration) {
        let mut confirmed_at = self.confirmed_at.lock().await;
        while confirmed_at.elapsed() >= age_max {
            match timeout(QUORUM_CHECK_INTERVAL, self.store.linearizable()).await {
                Ok(Ok(_)) => *confirmed_at = Instant::now(),
                _ => sleep(CHECK_INTERVAL).await,
            }
        }
    }
}

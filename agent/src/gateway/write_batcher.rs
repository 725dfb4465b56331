//! Passes concurrent small writes to the manager in one request.
//!
//! A request on the private socket costs the agent and the manager more CPU time than the write in it.
//!
//! Invariants:
//! - With a few writes in progress, each is sent alone. The clients of a batch get their responses when its slowest write ends.
//! - The manager receives a write at most once. A write whose client disconnects after its batch is sent still takes effect.

use super::{
    manager_client::ManagerClient,
    reply::{self, Body},
};
use crate::backend::{self, BackendError};
use http::{Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use std::{io, sync::Arc, time::Duration};
use swarm_protocol::{
    api_batch::{BatchedRequest, BatchedResponse},
    headers, paths,
};
use tokio::sync::{mpsc, oneshot};

/// The writes of other objects can take seconds, and would delay the responses to their batch.
const BATCHED_PATH_PREFIXES: [&str; 3] = ["/services/", "/secrets/", "/configs/"];
/// A larger body costs more than its request.
const BODY_BYTES_MAX: u64 = 16 << 10;
/// A write is sent alone unless this many writes are in progress.
const BATCHED_FROM_WRITES: usize = 4;
/// From this many writes in progress, a batch waits for more. They take several times the delay anyway.
const DELAYED_FROM_WRITES: usize = 64;
/// The timer rounds this up to its next millisecond.
const BATCH_DELAY: Duration = Duration::from_micros(1);
/// Also bounds the queue. Further writes wait for a place in it.
const WRITES_PER_BATCH_MAX: usize = 128;
/// An error may quote its request.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

type ResponseSender = oneshot::Sender<Result<BatchedResponse, BatchError>>;

#[derive(Clone)]
enum BatchError {
    /// The manager is not running, or its release has no batches. Each write may be sent again.
    NotSent,
    Broken(Arc<BackendError>),
}

#[derive(Clone)]
pub(super) struct WriteBatcher {
    client: ManagerClient,
    writes_tx: mpsc::Sender<(BatchedRequest, ResponseSender)>,
    /// Each small write in progress holds a weak reference.
    writes_in_progress: Arc<()>,
}

impl WriteBatcher {
    /// Spawns a loop that ends with the last clone.
    pub(super) fn start(client: ManagerClient) -> Self {
        let (writes_tx, writes_rx) = mpsc::channel(WRITES_PER_BATCH_MAX);
        let writes_in_progress = Arc::new(());
        tokio::spawn(collect_batches(client.clone(), writes_rx, Arc::clone(&writes_in_progress)));
        Self { client, writes_tx, writes_in_progress }
    }

    /// Sends any request that is not an upgrade, in a batch if it is a small write among many.
    pub(super) async fn send(&self, request: Request<Incoming>) -> Result<Response<Body>, BackendError> {
        let write = is_small_write(&request).then(|| Arc::downgrade(&self.writes_in_progress));
        if write.as_ref().is_none_or(|write| write.weak_count() < BATCHED_FROM_WRITES) {
            return Box::pin(self.client.send(request.map(|body| body.boxed_unsync()))).await;
        }
        let endpoint = self.client.endpoint();
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|error| BackendError::broken(endpoint, error))?.to_bytes();
        let (response_tx, response_rx) = oneshot::channel();
        let stopped = || BackendError::broken(endpoint, io::Error::other("the agent stops"));
        self.writes_tx.send((to_batched(&head, body.to_vec()), response_tx)).await.map_err(|_| stopped())?;
        match response_rx.await.map_err(|_| stopped())? {
            Ok(response) => to_response(response).map_err(|error| BackendError::broken(endpoint, error)),
            Err(BatchError::NotSent) => Box::pin(self.client.send(Request::from_parts(head, reply::full(body)))).await,
            Err(BatchError::Broken(error)) => Err(BackendError::broken(endpoint, error)),
        }
    }
}

fn is_small_write(request: &Request<Incoming>) -> bool {
    matches!(*request.method(), Method::POST | Method::DELETE)
        && BATCHED_PATH_PREFIXES.iter().any(|prefix| request.uri().path().starts_with(prefix))
        && request.body().size_hint().exact().is_some_and(|bytes| bytes <= BODY_BYTES_MAX)
        && request.headers().values().map(|value| value.len() as u64).sum::<u64>() <= BODY_BYTES_MAX
}

fn to_batched(head: &Parts, body: Vec<u8>) -> BatchedRequest {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    BatchedRequest {
        method: head.method.as_str().to_owned(),
        uri: head.uri.to_string(),
        api_version: text(headers::API_VERSION),
        content_type: text(header::CONTENT_TYPE.as_str()),
        registry_auth: text(headers::REGISTRY_AUTH),
        body,
    }
}

fn to_response(response: BatchedResponse) -> http::Result<Response<Body>> {
    let builder = Response::builder().status(response.status);
    response.headers.into_iter().fold(builder, |builder, (name, value)| builder.header(name, value)).body(reply::full(response.body))
}

async fn collect_batches(
    client: ManagerClient,
    mut writes_rx: mpsc::Receiver<(BatchedRequest, ResponseSender)>,
    writes_in_progress: Arc<()>,
) {
    while let Some(first) = writes_rx.recv().await {
        if Arc::weak_count(&writes_in_progress) >= DELAYED_FROM_WRITES && writes_rx.len() < WRITES_PER_BATCH_MAX / 2 {
            tokio::time::sleep(BATCH_DELAY).await;
        } else {
            // The connections that are readable already add their writes.
            tokio::task::yield_now().await;
        }
        let writes = std::iter::once(first).chain(std::iter::from_fn(|| writes_rx.try_recv().ok())).take(WRITES_PER_BATCH_MAX);
        let (requests, senders): (Vec<_>, Vec<_>) = writes.filter(|(_, response_tx)| !response_tx.is_closed()).unzip();
        if requests.is_empty() {
            continue;
        }
        let client = client.clone();
        tokio::spawn(async move {
            // The clients may have disconnected.
            match send_batch(&client, requests).await {
                Ok(responses) => {
                    senders.into_iter().zip(responses).for_each(|(response_tx, response)| drop(response_tx.send(Ok(response))))
                }
                Err(error) => senders.into_iter().for_each(|response_tx| drop(response_tx.send(Err(error.clone())))),
            }
        });
    }
}

async fn send_batch(client: &ManagerClient, requests: Vec<BatchedRequest>) -> Result<Vec<BatchedResponse>, BatchError> {
    let broken = |error| BatchError::Broken(Arc::new(error));
    let body = reply::full(rmp_serde::to_vec_named(&requests).expect("the requests are strings and bytes"));
    let request = Request::post(paths::INTERNAL_API_BATCH).body(body).expect("the path is a constant");
    let response = match client.send(request).await {
        Ok(response) if response.status() == StatusCode::NOT_FOUND => return Err(BatchError::NotSent),
        Err(BackendError::Connect { .. }) => return Err(BatchError::NotSent),
        sent => sent.map_err(broken)?,
    };
    let response = backend::collect(client.endpoint(), response, RESPONSE_BYTES_MAX).await.map_err(broken)?;
    if !response.status.is_success() {
        return Err(broken(BackendError::broken(client.endpoint(), io::Error::other(String::from_utf8_lossy(&response.body)))));
    }
    rmp_serde::from_slice(&response.body).map_err(|error| broken(BackendError::broken(client.endpoint(), error)))
}

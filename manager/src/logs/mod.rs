//! Merges the logs of a service or task from many nodes into one response.
//!
//! The manager that receives the request serves it, even as a follower. It notifies the nodes through their sessions, on any manager. Each
//! node then opens a separate connection to this manager and sends the logs of its tasks ([`swarm_protocol::logs`]).
//!
//! Invariants:
//! - A client that does not read blocks only its own request, down to the engines. The data buffered for it is bounded.
//! - When the client disconnects, the manager and the nodes stop reading at once.
//! - A node may send only the requested logs of its own tasks. The manager adds the node, service and task ids.
//! - A broken connection resumes after the last received entry. An unavailable node causes only a warning.
//!
//! As in Docker, entries of different tasks are not ordered.

mod connection;
mod form;
mod reading;
mod task_log;

use crate::store::Store;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use connection::Arrival;
use futures_util::future::BoxFuture;
use reading::Reading;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_types::{NodeId, ReadingId, ServiceId, TaskId, Timestamp};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// While this many chunks wait for the client, nodes get no new credit.
const PIECES_WAITING_MAX: usize = 4;
/// Further node connections wait until the subscription accepts one.
const ARRIVALS_WAITING_MAX: usize = 16;
/// A connection pauses while this many commands wait for its node.
const ORDERS_WAITING_MAX: usize = 16;

/// Notifies nodes through their sessions, on any manager.
pub trait CallNodes: Send + Sync {
    /// Requests that the nodes connect to this manager. Returns promptly, even if some are unreachable.
    fn call<'a>(&'a self, nodes: &'a [NodeId], reading: ReadingId) -> BoxFuture<'a, ()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whose {
    /// All tasks of a service, including finished ones whose containers still exist.
    Service(ServiceId),
    Task(TaskId),
}

#[derive(Debug, Clone)]
pub struct Wish {
    pub whose: Whose,
    /// Keep streaming, including new tasks, until the service is removed or the task finishes.
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub timestamps: bool,
    /// Prefix each entry with its origin and its log driver's attributes.
    pub details: bool,
    /// Add Docker's frame header to each entry. Services with a TTY have none.
    pub framed: bool,
    /// Zero selects all entries.
    pub since: Timestamp,
    /// The number of entries from the end of each existing log; `None` for all.
    pub tail: Option<u64>,
}

/// The log subscriptions of this manager. Cheap to clone.
#[derive(Clone)]
pub struct Logs {
    store: Store,
    nodes: Arc<dyn CallNodes>,
    readings: Readings,
}

type Readings = Arc<Mutex<HashMap<ReadingId, mpsc::Sender<Arrival>>>>;

impl Logs {
    #[must_use]
    pub fn new(store: Store, nodes: Arc<dyn CallNodes>) -> Self {
        Self { store, nodes, readings: Readings::default() }
    }

    /// Starts a subscription and returns the response body. Dropping the stream ends the subscription.
    #[must_use]
    pub fn read(&self, wish: Wish) -> ReceiverStream<Bytes> {
        let id = ReadingId::from_random(rand::random());
        let (out, pieces) = mpsc::channel(PIECES_WAITING_MAX);
        let (come, arrivals) = mpsc::channel(ARRIVALS_WAITING_MAX);
        self.readings.lock().expect("nothing panics while holding it").insert(id, come);
        let listed = Listed(Arc::clone(&self.readings), id);
        let reading = Reading::new(id, wish, self.store.clone(), Arc::clone(&self.nodes), out);
        tokio::spawn(async move {
            reading.run(arrivals).await;
            drop(listed);
        });
        ReceiverStream::new(pieces)
    }

    /// Hands a node's connection to its subscription. `valid_for` is the remaining validity of the node's certificate. Returns `None` if
    /// the subscription has ended.
    pub async fn arrive(&self, node: NodeId, reading: ReadingId, valid_for: Duration, news: Body) -> Option<Response> {
        let come = self.readings.lock().expect("nothing panics while holding it").get(&reading).cloned()?;
        let (orders, told) = mpsc::channel(ORDERS_WAITING_MAX);
        come.send(Arrival { node, valid_for, news: news.into_data_stream(), orders }).await.ok()?;
        Some(Response::new(Body::from_stream(ReceiverStream::new(told))))
    }
}

/// Unregisters a subscription on drop.
struct Listed(Readings, ReadingId);

impl Drop for Listed {
    fn drop(&mut self) {
        self.0.lock().expect("nothing panics while holding it").remove(&self.1);
    }
}

#[cfg(test)]
mod tests;

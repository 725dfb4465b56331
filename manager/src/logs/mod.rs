//! The logs of services and tasks: one answer out of what many nodes send.
//!
//! The manager that a client asks answers it, whoever leads. It has the nodes concerned called, wherever their sessions are,
//! and each that comes sends the logs of its own tasks over a connection of its own ([`swarm_protocol::logs`]).
//!
//! What always holds:
//! - A client that does not read holds up the reading of what it asked for, on every node, and nothing else. What is held for
//!   it meanwhile is bounded.
//! - Without its client a reading ends, here and on the nodes, at once.
//! - A node sends only what it was asked for: logs of tasks that the state has on it. Whose they are is written here.
//! - A connection that breaks is taken up again after the last entry that came. A node that cannot be had costs a warning.
//!
//! Deliberately absent: an order among the entries of different tasks. As with Docker they come as they come.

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

/// Pieces that wait for the client. As long as there are so many, nodes get no further allowance.
const PIECES_WAITING_MAX: usize = 4;
/// Nodes that wait to be taken into a reading; the next one is let in when there is room.
const ARRIVALS_WAITING_MAX: usize = 16;
/// Orders that wait for a node.
const ORDERS_WAITING_MAX: usize = 16;

/// Calls nodes, wherever their sessions are. The daemon knows how.
pub trait CallNodes: Send + Sync {
    /// Asks the nodes to come to this manager for the reading. Ends soon, whether they were reached or not.
    fn call<'a>(&'a self, nodes: &'a [NodeId], reading: ReadingId) -> BoxFuture<'a, ()>;
}

/// Whose logs a client wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whose {
    /// Of all tasks of a service, those that ended included as long as their containers are there.
    Service(ServiceId),
    /// Of one task.
    Task(TaskId),
}

/// What a client wants.
#[derive(Debug, Clone)]
pub struct Wish {
    /// Whose logs.
    pub whose: Whose,
    /// Goes on, also with tasks that come later, until the service is gone or the task has ended.
    pub follow: bool,
    /// What the tasks wrote to their standard outputs.
    pub stdout: bool,
    /// What they wrote to their standard errors.
    pub stderr: bool,
    /// Each entry begins with its time.
    pub timestamps: bool,
    /// Each entry tells whose it is, and what else its log driver noted.
    pub details: bool,
    /// Each entry has a header. Logs of services with a terminal have none.
    pub framed: bool,
    /// Nothing from before; unset for all.
    pub since: Timestamp,
    /// So many entries from the end of each log that is there; `None` for all.
    pub tail: Option<u64>,
}

/// The room's handle. Cheap to clone.
#[derive(Clone)]
pub struct Logs {
    store: Store,
    nodes: Arc<dyn CallNodes>,
    readings: Readings,
}

/// Where nodes that come for a reading are taken in.
type Readings = Arc<Mutex<HashMap<ReadingId, mpsc::Sender<Arrival>>>>;

impl Logs {
    /// No readings yet.
    #[must_use]
    pub fn new(store: Store, nodes: Arc<dyn CallNodes>) -> Self {
        Self { store, nodes, readings: Readings::default() }
    }

    /// Begins to read. The stream is the body of the answer; dropping it ends the reading.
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

    /// Answers `POST /logs`: a node comes for a reading, with a certificate that is valid for so long. `None` if there is no
    /// such reading, as when its client is gone.
    pub async fn arrive(&self, node: NodeId, reading: ReadingId, valid_for: Duration, news: Body) -> Option<Response> {
        let come = self.readings.lock().expect("nothing panics while holding it").get(&reading).cloned()?;
        let (orders, told) = mpsc::channel(ORDERS_WAITING_MAX);
        come.send(Arrival { node, valid_for, news: news.into_data_stream(), orders }).await.ok()?;
        Some(Response::new(Body::from_stream(ReceiverStream::new(told))))
    }
}

/// A reading that nodes can come for, until this is dropped.
struct Listed(Readings, ReadingId);

impl Drop for Listed {
    fn drop(&mut self) {
        self.0.lock().expect("nothing panics while holding it").remove(&self.1);
    }
}

#[cfg(test)]
mod tests;

//! Merges the logs of a service or task from many nodes into one response.
//!
//! The manager that receives the request serves it, even as a follower. It notifies the nodes
//! through their sessions, on any manager. Each node then opens a separate connection to this
//! manager and sends the logs of its tasks ([`swarm_protocol::logs`]).
//!
//! Invariants:
//! - A client that does not read blocks only its own request, down to the engines. The data
//!   buffered for it is bounded.
//! - When the client disconnects, the manager and the nodes stop reading at once.
//! - A node may send only the requested logs of its own tasks. The manager adds the node, service
//!   and task ids.
//! - A client gets a kept log only if its rights cover the stack of that log (`kept.rs`).
//! - A node that cannot search is reported and not read, because it would send all lines.
//! - A broken connection resumes after the last received entry. An unavailable node causes only a
//!   warning.
//!
//! As in Docker, entries of different tasks are not ordered. Only the JSON lines of
//! [`Logs::read_lines`] begin in order.

mod backlog;
mod connection;
mod format;
mod kept;
pub mod line;
mod ordered;
mod output;
mod query;
mod selection;
mod subscription;
mod task_log;

pub use kept::KeptLogScope;
pub use query::{LogQuery, LogSource};

use crate::relay::Nodes;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use connection::IncomingConnection;
use format::LogFormat;
use output::LogOutput;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use subscription::Subscription;
use swarm_protocol::LogSubscriptionQuery;
use swarm_store::Store;
use swarm_types::{NodeId, SubscriptionId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// While this many chunks wait for the client, nodes get no new credit.
const QUEUED_CHUNKS_MAX: usize = 4;
/// Further node connections wait until the subscription accepts one.
const QUEUED_CONNECTIONS_MAX: usize = 16;
/// A connection pauses while this many commands wait for its node.
const QUEUED_COMMANDS_MAX: usize = 16;

/// The log subscriptions of this manager. Cheap to clone.
#[derive(Clone)]
pub struct Logs {
    store: Store,
    nodes: Nodes,
    subscriptions: SubscriptionRegistry,
}

type SubscriptionRegistry = Arc<Mutex<HashMap<SubscriptionId, mpsc::Sender<IncomingConnection>>>>;

impl Logs {
    #[must_use]
    pub fn new(store: Store, nodes: Nodes) -> Self {
        Self { store, nodes, subscriptions: SubscriptionRegistry::default() }
    }

    /// Starts a subscription and returns the response body. Dropping the stream ends the
    /// subscription.
    #[must_use]
    pub fn read(&self, query: LogQuery) -> ReceiverStream<Bytes> {
        let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let out = LogOutput::Docker(LogFormat::new(&query), chunks_tx);
        self.start(self.prepare(query, out));
        ReceiverStream::new(chunks_rx)
    }

    /// Returns a body of JSON lines. The `tail` of the query applies to all tasks together.
    /// Dropping the stream ends the subscriptions.
    #[must_use]
    pub fn read_lines(&self, query: LogQuery) -> ReceiverStream<Bytes> {
        let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let logs = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = chunks_tx.closed() => {}
                _ = ordered::send_lines(&logs, query, &chunks_tx) => {}
            }
        });
        ReceiverStream::new(chunks_rx)
    }

    fn prepare(&self, query: LogQuery, out: LogOutput) -> Subscription {
        Subscription::new(
            SubscriptionId::from_random(rand::random()),
            query,
            self.store.clone(),
            self.nodes.clone(),
            out,
        )
    }

    fn start(&self, subscription: Subscription) {
        let id = subscription.id;
        let (incoming_tx, incoming_rx) = mpsc::channel(QUEUED_CONNECTIONS_MAX);
        self.subscriptions.lock().expect("the lock is not poisoned").insert(id, incoming_tx);
        let registration = Registration(Arc::clone(&self.subscriptions), id);

        tokio::spawn(async move {
            subscription.run(incoming_rx).await;
            drop(registration);
        });
    }

    /// Hands a node's connection to its subscription. `valid_for` is the remaining validity of the
    /// node's certificate. Returns `None` if the subscription has ended.
    pub async fn accept_connection(
        &self,
        node: NodeId,
        LogSubscriptionQuery { id }: LogSubscriptionQuery,
        valid_for: Duration,
        frames: Body,
    ) -> Option<Response> {
        let incoming_tx =
            self.subscriptions.lock().expect("the lock is not poisoned").get(&id).cloned()?;

        let (commands, commands_rx) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let frames = frames.into_data_stream();
        let incoming = IncomingConnection { node, valid_for, frames, commands };
        incoming_tx.send(incoming).await.ok()?;

        Some(Response::new(Body::from_stream(ReceiverStream::new(commands_rx))))
    }
}

/// Unregisters a subscription on drop.
struct Registration(SubscriptionRegistry, SubscriptionId);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.lock().expect("the lock is not poisoned").remove(&self.1);
    }
}

#[cfg(test)]
mod tests;

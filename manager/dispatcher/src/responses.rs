//! Routes the responses of agents to the request that a manager sent to many sessions.

use std::{collections::HashMap, sync::Mutex};
use swarm_types::NodeId;
use tokio::sync::mpsc;

/// The requests that wait for responses, by id.
#[derive(Debug)]
pub(crate) struct PendingRequests<T>(Mutex<HashMap<u64, mpsc::Sender<(NodeId, T)>>>);

impl<T> Default for PendingRequests<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PendingRequests<T> {
    /// Returns the id of a new request to this many nodes, and its responses. Dropping the receiver
    /// ends the request.
    pub(crate) fn add(&self, node_count: usize) -> (u64, mpsc::Receiver<(NodeId, T)>) {
        let request_id = rand::random();
        let (responses_tx, responses_rx) = mpsc::channel(node_count.max(1));

        let mut pending = self.0.lock().expect("the lock is not poisoned");
        pending.retain(|_, responses_tx| !responses_tx.is_closed());
        pending.insert(request_id, responses_tx);
        (request_id, responses_rx)
    }

    /// Delivers a node's response, unless its request has ended.
    pub(crate) fn deliver(&self, request_id: u64, node: NodeId, response: T) {
        if let Some(responses_tx) =
            self.0.lock().expect("the lock is not poisoned").get(&request_id)
        {
            // The channel has capacity for one response per node. Surplus responses are dropped.
            let _ = responses_tx.try_send((node, response));
        }
    }
}

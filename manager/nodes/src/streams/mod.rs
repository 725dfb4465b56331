//! Connects the local agent with the agent of any node, for remote access to containers
//! ([`swarm_protocol::node_stream`]).
//!
//! The same calls carry the parts of images from node to node (`images/`).
//!
//! The module reads only this manager's copy of the state, so an election does not delay it.
//!
//! Invariants:
//! - Only the local agent, the API or the move of a volume opens a stream to a gateway, and only
//!   the called node can accept it.
//! - The API and the leader enter a task or reach a mount only with a proof of
//!   [`swarm_access::proofs`].
//! - A stream ends when the cluster forbids remote access or removes the node.
//! - This module neither parses nor queues the bytes of a stream.

pub mod backups;
mod images;
pub mod locate;
pub mod routes;
pub mod volumes;

pub use routes::private_router;

use crate::{
    events::{Actor, ClusterEvent, EventLog},
    registries::CredentialHelpers,
    relay::Nodes,
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_access::proofs::TaskProof;
use swarm_protocol::{
    images::ImageRequest,
    node_stream::{AccessRecord, CallDelivery, NodeSummary, OpenStreamQuery},
    volumes::VolumeError,
};
use swarm_rpc::node_stream::{ByteStream, QUEUED_CHUNKS_MAX, node_stream};
use swarm_state::State;
use swarm_store::Store;
use swarm_types::{NodeId, NodeState, StreamId, limits::truncate_status_text};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

/// Longer than a node needs to notice the loss of its manager and to open a session with another
/// one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// A call is lost if its session breaks. Each repetition costs the node a connection.
const RESEND_DELAY: Duration = Duration::from_secs(2);
/// The delay between calls to a node without a session.
const NO_SESSION_DELAY: Duration = Duration::from_millis(200);

/// The texts name a node by its hostname.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error(
        "remote access is off in this swarm; turn it on with \"swarm update --remote-access=on\""
    )]
    ClusterForbids,
    #[error("node {0} forbids remote access in the configuration of its agent")]
    NodeForbids(String),
    #[error("node {0} is not in this swarm")]
    UnknownNode(NodeId),
    #[error("node {0} is down")]
    Down(String),
    #[error("node {0} has no session with a reachable manager")]
    NoSession(String),
    #[error("node {0} did not connect to this manager within {OPEN_TIMEOUT:?}")]
    Timeout(String),
}

#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The node has not confirmed the volumes of the task.
    #[error(transparent)]
    Volumes(#[from] VolumeError),
}

/// What the engine of a node tells about its containers. It needs no proof, because it runs nothing
/// in a task and reads none of its files.
#[derive(Debug, Clone, Copy)]
pub enum NodeReport<'a> {
    Containers,
    /// Each of these has the id of a container.
    Logs(&'a str),
    Stats(&'a str),
    Processes(&'a str),
}

/// The streams of this manager. Cheap to clone.
#[derive(Clone)]
pub struct NodeStreams {
    store: Store,
    nodes: Nodes,
    events: EventLog,
    pending: Arc<Mutex<HashMap<(NodeId, StreamId), PendingStream>>>,
    image_searches: Arc<images::RecentSearches>,
    pub helpers: Arc<CredentialHelpers>,
}

/// A stream that waits for its node.
struct PendingStream {
    to_node: Body,
    from_node_tx: oneshot::Sender<Body>,
}

impl NodeStreams {
    #[must_use]
    pub fn new(store: Store, nodes: Nodes, events: EventLog) -> Self {
        Self {
            store,
            nodes,
            events,
            pending: Arc::default(),
            image_searches: Arc::default(),
            helpers: Arc::default(),
        }
    }

    /// Opens a stream to the gateway of a task's node, for an exec or a copy. Calls `on_break` if
    /// the stream breaks.
    pub async fn enter_task(
        &self,
        proof: &TaskProof,
        on_break: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<Box<dyn ByteStream>, EntryError> {
        check_access(&self.store.state(), proof.node())?;
        volumes::confirm_volumes(self, proof).await?;

        Ok(self.connect(proof.node(), on_break).await?)
    }

    /// Opens a stream to the gateway of a node, and returns it with the path that the caller may
    /// `GET`.
    pub async fn open_report(
        &self,
        node: NodeId,
        report: NodeReport<'_>,
        on_break: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<(Box<dyn ByteStream>, String), OpenError> {
        let path = match report {
            NodeReport::Containers => "/containers/json".to_owned(),
            NodeReport::Logs(container) => format!("/containers/{container}/logs"),
            NodeReport::Stats(container) => format!("/containers/{container}/stats"),
            NodeReport::Processes(container) => format!("/containers/{container}/top"),
        };

        Ok((self.connect(node, on_break).await?, path))
    }

    async fn connect(
        &self,
        node: NodeId,
        on_break: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<Box<dyn ByteStream>, OpenError> {
        let (chunks_tx, to_node) = chunk_channel();
        let from_node = self.open(OpenStreamQuery { node, wait: true }, to_node).await?;
        Ok(byte_stream(from_node, chunks_tx, on_break))
    }

    /// Opens a stream to the gateway of this manager's own node, also while the cluster forbids
    /// remote access. It is not for containers.
    pub async fn connect_own_node(
        &self,
        node: NodeId,
        on_break: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<Box<dyn ByteStream>, OpenError> {
        let (chunks_tx, to_node) = chunk_channel();
        let from_node = self.call(OpenStreamQuery { node, wait: true }, None, to_node).await?;
        Ok(byte_stream(from_node, chunks_tx, on_break))
    }

    /// Opens a stream to the gateway of a node, and returns its bytes.
    async fn open(&self, query: OpenStreamQuery, to_node: Body) -> Result<Body, OpenError> {
        check_access(&self.store.state(), query.node)?;

        let to_node = self.end_when_forbidden(query.node, to_node);
        let from_node = self.call(query, None, to_node).await?;
        Ok(self.end_when_forbidden(query.node, from_node))
    }

    /// Calls the node until it connects, and returns its bytes. Dropping the future withdraws the
    /// call.
    async fn call(
        &self,
        OpenStreamQuery { node, wait }: OpenStreamQuery,
        image: Option<ImageRequest>,
        to_node: Body,
    ) -> Result<Body, OpenError> {
        let state = self.store.state();
        let is_down = state.node(node).is_some_and(|node| node.api.status.state == NodeState::Down);
        let hostname = state.hostname(node);

        let id = StreamId::from_random(rand::random());
        let (from_node_tx, from_node_rx) = oneshot::channel();
        let stream = PendingStream { to_node, from_node_tx };
        self.pending.lock().expect("the lock is not poisoned").insert((node, id), stream);
        let _registration = Registration(self, (node, id));

        let calls = async {
            loop {
                match self.nodes.request_stream(node, id, image.clone()).await {
                    CallDelivery::Forbidden => return OpenError::NodeForbids(hostname.clone()),
                    CallDelivery::NoSession if is_down => return OpenError::Down(hostname.clone()),
                    CallDelivery::NoSession if !wait => {
                        return OpenError::NoSession(hostname.clone());
                    }
                    CallDelivery::NoSession => sleep(NO_SESSION_DELAY).await,
                    CallDelivery::Sent => sleep(RESEND_DELAY).await,
                }
            }
        };

        tokio::select! {
            biased;
            Ok(from_node) = from_node_rx => Ok(from_node),
            error = timeout(OPEN_TIMEOUT, calls) => {
                Err(error.unwrap_or_else(|_| OpenError::Timeout(hostname.clone())))
            }
        }
    }

    /// Returns the bytes for the node, or `None` if no stream waits for it under this id.
    fn accept(&self, node: NodeId, id: StreamId, from_node: Body) -> Option<Body> {
        let stream = self.pending.lock().expect("the lock is not poisoned").remove(&(node, id))?;
        stream.from_node_tx.send(from_node).ok()?;
        Some(stream.to_node)
    }

    fn end_when_forbidden(&self, node: NodeId, body: Body) -> Body {
        let mut state_rx = self.store.watch_state();
        // The channel closes when the manager stops, which also ends the stream.
        let forbidden = async move {
            drop(state_rx.wait_for(|state| check_access(state, node).is_err()).await)
        };
        Body::from_stream(body.into_data_stream().take_until(forbidden))
    }

    /// Lists the nodes that have registered.
    fn list_nodes(&self) -> Result<Vec<NodeSummary>, OpenError> {
        let state = self.store.state();
        check_cluster_setting(&state)?;

        let nodes = state
            .nodes()
            .map(|node| &node.api)
            .filter(|node| !node.description.hostname.is_empty());
        Ok(nodes
            .map(|node| NodeSummary {
                id: node.id,
                hostname: node.description.hostname.clone(),
                addr: node.status.addr.clone(),
            })
            .collect())
    }

    /// Reports an access that a client made on the host of `manager`.
    fn add_event(&self, manager: NodeId, record: AccessRecord) {
        let AccessRecord { node, container_id, container_name, mut attributes } = record;
        let state = self.store.state();
        attributes.extend([
            ("node".into(), state.hostname(node)),
            ("manager".into(), state.hostname(manager)),
        ]);

        let (kind, id, name) = if container_id.is_empty() {
            ("node", node.to_string(), state.hostname(node))
        } else {
            ("container", container_id, container_name)
        };
        let mut actor = Actor { id, name, changed: attributes.into_iter().collect() };
        for (_, value) in &mut actor.changed {
            truncate_status_text(value);
        }
        truncate_status_text(&mut actor.id);
        truncate_status_text(&mut actor.name);

        let time_nano = crate::now().as_nanos();
        let time = time_nano.div_euclid(1_000_000_000);
        self.events.add([ClusterEvent {
            kind,
            action: "remote_access",
            actor,
            scope: "swarm",
            time,
            time_nano,
            stack: None,
        }]);
    }
}

/// Returns the sending half of a [`byte_stream`], and the body that carries its chunks.
pub fn chunk_channel() -> (mpsc::Sender<Bytes>, Body) {
    let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    (chunks_tx, Body::from_stream(ReceiverStream::new(chunks_rx).map(io::Result::Ok)))
}

pub fn byte_stream(
    incoming: Body,
    chunks_tx: mpsc::Sender<Bytes>,
    on_break: impl FnOnce(&io::Error) + Send + 'static,
) -> Box<dyn ByteStream> {
    node_stream(incoming.into_data_stream().map_err(io::Error::other), chunks_tx, on_break)
}

/// Withdraws a pending stream on drop.
struct Registration<'a>(&'a NodeStreams, (NodeId, StreamId));

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().expect("the lock is not poisoned").remove(&self.1);
    }
}

fn check_access(state: &State, node: NodeId) -> Result<(), OpenError> {
    check_cluster_setting(state)?;
    state.node(node).map(drop).ok_or(OpenError::UnknownNode(node))
}

fn check_cluster_setting(state: &State) -> Result<(), OpenError> {
    let is_off =
        state.cluster().is_some_and(|cluster| cluster.api.spec.remote_access == Some(false));
    if is_off { Err(OpenError::ClusterForbids) } else { Ok(()) }
}

#[cfg(test)]
mod tests;

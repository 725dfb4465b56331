//! The protocol that opens a byte stream from the agent of a manager host to the agent of any node.
//!
//! The agent posts to [`paths::INTERNAL_STREAM`] of its manager. That manager sends a
//! [`StreamCall`] through the node's session, which another manager may hold. The node posts to
//! [`paths::STREAM`] of the calling manager, on a connection without other streams. The manager
//! passes the body of each request into the response to the other one. A slow client therefore
//! blocks only its own stream.
//!
//! The agents exchange chunks, each of which is one frame of [`CHUNK_FRAMING`]. An empty chunk is
//! a half-close. A body that ends without one is broken, so a failure on the path never looks like
//! the end of the data. The stream carries HTTP/1.1 requests of the Engine API.
//!
//! Invariant: the node keeps its connection until the caller ends its body, because an earlier
//! close could discard unread data.

#[cfg(doc)]
use crate::paths;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use swarm_types::{NodeId, RemoteManager, StreamId, Task, TaskId, framing::Framing};

/// Excludes the length. A longer chunk breaks the stream.
pub const CHUNK_BYTES_MAX: usize = 128 << 10;
pub const CHUNK_FRAMING: Framing = Framing::with_max(CHUNK_BYTES_MAX);

/// The path of a service account's socket in its container.
pub const TASK_SOCKET_TARGET: &str = "/var/run/docker.sock";

/// A flag in the query of `/distribution`. It keeps the gateway from pinning a tag to the copy of a
/// node.
pub const REGISTRY_ONLY_FLAG: &str = "registry-only";

/// Instructs a node to connect to `manager` and serve one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCall {
    pub id: StreamId,
    pub manager: RemoteManager,
    /// Makes the node send a part of an image instead. Nothing reaches the node on such a stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<crate::images::ImageRequest>,
}

/// The receiver sends the call to the node if it holds the node's session.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StreamCallRelay {
    pub node: NodeId,
    pub call: StreamCall,
}

/// The result of sending a [`StreamCall`]. Among the results of several managers, the greatest
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CallDelivery {
    NoSession,
    /// The configuration of the agent forbids remote access.
    Forbidden,
    Sent,
}

/// The query of [`paths::STREAM`].
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct AcceptStreamQuery {
    pub id: StreamId,
}

/// The query of [`paths::INTERNAL_STREAM`].
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct OpenStreamQuery {
    pub node: NodeId,
    /// Whether to wait for a node that has no session, as after the loss of its manager.
    pub wait: bool,
}

/// The query of [`paths::TASK_SOCKET`].
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct TaskSocketQuery {
    pub task: TaskId,
}

/// A container on some node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ContainerLocation {
    pub node: NodeId,
    pub container_id: String,
    pub container_name: String,
    /// Set if the client gave the id of the task or a prefix of it.
    pub task: Option<Task>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeSummary {
    pub id: NodeId,
    pub hostname: String,
    pub addr: String,
}

/// An operation of a client on another node. Every manager reports it as an event.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AccessRecord {
    pub node: NodeId,
    /// Empty for an operation on the whole engine.
    pub container_id: String,
    pub container_name: String,
    /// The client, the operation, and its arguments.
    pub attributes: BTreeMap<String, String>,
}

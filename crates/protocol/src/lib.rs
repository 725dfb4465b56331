//! Every message, path, header and error code of port 2377 and of the manager's private socket.
//! Start at [`calls`], and at [`paths`] for the streams.
//!
//! For example, an agent posts to [`paths::SESSION`] and sends a [`Hello`]. The manager responds
//! with an [`Assignment`] that has the task `web.1`, and the agent reports that task's status.
//!
//! A session is one HTTP/2 stream. The request body carries [`FromAgent`] frames and the response
//! body [`FromManager`] frames.
//!
//! Invariant: every assignment and node configuration carries a [`Generation`], which is comparable
//! across managers. An agent rejects an older generation than it has. A manager whose state is
//! older than the agent's generation waits before it sends.
//!
//! This crate has no I/O and no clock. `swarm-rpc` is the client, and `manager/src/server/mod.rs`
//! is the server.
//!
//! # Where to look
//!
//! `questions.rs` has the questions to nodes, `volumes/` the messages of a volume stream, and
//! `error.rs` the error codes.

pub mod backups;
pub mod ca;
pub mod call;
mod caller;
pub mod calls;
pub mod control;
pub mod error;
pub mod frame;
pub mod headers;
pub mod images;
mod lifecycle;
pub mod logs;
pub mod network;
pub mod node_stream;
pub mod paths;
pub mod proxy;
pub mod questions;
pub mod raft;
pub mod restriction;
pub mod session;
pub mod usage;
pub mod volumes;

pub use ca::*;
pub use call::{Call, CodecError};
pub use caller::{Caller, ExpiryGrace, Subject};
pub use control::*;
pub use error::*;
pub use frame::{
    FRAME_BYTES_MAX, FrameDecoder, FrameError, LARGE_FRAME_BYTES_MAX, encode, encode_with_max,
};
pub use lifecycle::{MemberStanding, TaskFate, TaskLifecycle};
pub use logs::{
    LogCommand, LogMessage, LogOptions, LogSubscription, LogSubscriptionQuery, TaskLog,
};
pub use network::attach::{
    AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse,
};
pub use network::shared_delta::SharedNetworkDelta;
pub use network::{
    ChangedNetworks, DataPathNode, NetworkDelta, NetworkEndpoint, NetworkService, NetworkTable,
    NetworkView, NodeNetwork, TaskAttachment,
};
pub use raft::*;
pub use session::assignment::{AgentView, AssignmentChanges, AssignmentError};
pub use session::dispatch::*;
pub use session::payloads::PayloadCache;
pub use session::*;

//! What a manager and an agent say to each other on one connection, and how it is framed.
//!
//! A session is one HTTP/2 stream on port 2377 (`POST /session`): the request body is the agent's frames, the response body
//! the manager's. Both are sequences of length-prefixed MessagePack values (see [`frame`]).
//!
//! What always holds: everything an agent is told carries a [`Generation`], the Raft log index of the state it was derived
//! from. Generations of different managers compare, so an agent that moves to another manager can refuse older orders,
//! and a manager that has applied less than the agent knows waits before it speaks.
//!
//! Deliberately absent: sockets, clocks and tasks; daemons move the frames.

pub mod assignment;
pub mod attach;
pub mod ca;
pub mod control;
pub mod dispatch;
pub mod error;
pub mod frame;
pub mod headers;
pub mod logs;
pub mod message;
pub mod network;
pub mod paths;
pub mod payloads;
pub mod raft;
mod shared;

pub use assignment::{AgentView, AssignmentChanges, AssignmentError};
pub use attach::{AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse};
pub use ca::*;
pub use control::*;
pub use dispatch::*;
pub use error::*;
pub use frame::{FRAME_BYTES_MAX, FrameDecoder, FrameError, encode};
pub use logs::{LogCommand, LogMessage, LogOptions, LogQuery, LogSubscription, TaskLog};
pub use message::*;
pub use network::{
    ChangedNetworks, DataPathNode, NetworkDelta, NetworkEndpoint, NetworkService, NetworkTable, NetworkView, NodeNetwork, TaskAttachment,
};
pub use payloads::PayloadCache;
pub use raft::*;
pub use shared::SharedNetworkDelta;

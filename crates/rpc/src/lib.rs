//! The client of port 2377, for agents and managers: HTTP/2 over TLS. `swarm-protocol` defines the
//! paths and messages.
//!
//! For example, an agent renews its certificate: it opens a [`Connection`] to `10.0.0.1:2377` and
//! calls `RenewCertificate`. If the manager refuses, the agent gets an [`RpcError::Status`].
//!
//! An agent opens one [`Connection`] per request or stream. A manager shares one per peer
//! (`manager/store/src/peer.rs`). This crate never repeats a request. It also has the byte streams
//! that both programs run over such a connection.

mod connection;
mod error;
pub mod exec_stream;
mod frame_codec;
pub mod node_stream;

pub use connection::{
    CONNECTION_WINDOW_BYTES, ConnectOptions, Connection, DATA_FRAME_BYTES_MAX, STREAM_WINDOW_BYTES,
    read_response,
};
pub use error::RpcError;
pub use frame_codec::{EngineOutputDecoder, FrameCodec};

//! The Docker-compatible API of this host.
//!
//! `routes` has the table that decides what a request is, and `router` calls the handler of its
//! row. Each folder has its own struct, and uses only those listed before it: `http`, `backends`,
//! `networks`, `containers`, `host`, `remote`, `cluster`.
//!
//! Invariants:
//! - Forwarded bodies and upgraded connections are streamed. The gateway buffers only the bodies
//!   that it decodes, up to a limit.
//! - Each request to dockerd uses a new connection. A connection to the manager is reused only
//!   after a complete response.
//! - Every response has the headers that Docker clients evaluate. None offers an API version that
//!   the gateway refuses, whatever the engine says.
//! - The listener names the caller, never the client. The manager receives the caller with each
//!   request of the Engine API.
//! - On the cluster socket, load never chooses between two copies of a path or a volume, because
//!   one of them may be empty.
//! - Only the host's socket passes an unknown path to dockerd. The gateway enforces no action,
//!   because all its clients equal root. The manager's API port checks the rights of users.
//! - A stream from a manager gets only the rows of `Socket::NodeStream`, so a request cannot loop
//!   between managers.

mod backends;
mod cluster;
mod containers;
mod host;
mod http;
mod networks;
mod remote;
mod router;
mod routes;
mod task_containers;

pub use self::http::{request_reader, version};
pub(crate) use host::VolumeGuard;
pub use router::{Gateway, NodeServices};
pub use routes::Socket;

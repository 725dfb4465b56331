//! The Docker-compatible API of this host, its doctor and its metrics.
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
//!
//! # Where to look
//!
//! - `listener/`: accepts connections on sockets and ports, and names their callers.
//! - `http/` (`Target`, `ApiError`): HTTP as dockerd speaks it. `request_reader.rs` accepts what
//!   hyper alone rejects.
//! - `backends/` (`PassThrough`, `ManagerClient`, `NodeClient`): requests to dockerd, to the local
//!   manager and to other nodes.
//! - `networks/` (`NetworkApi`): one namespace for the engine's and the cluster's networks;
//!   attaches standalone containers.
//! - `containers/` (`ContainerApi`): edits the engine's containers and events.
//! - `host/` (`HostApi`, `ImagePinning`): info, doctor, events and the membership of this host.
//!   `volumes/guard.rs` and `image_prune.rs` keep what the swarm needs from a prune.
//!   `image_pinning.rs` pins a tag to the digest of its config.
//! - `remote/` (`RemoteAccess`): finds a container on another node, and passes the request on.
//! - `cluster/` (`ClusterSocket`, `Nodes`, `NodeApi`): the cluster socket: merges the responses of
//!   all nodes. `create.rs` places a container.
//! - `doctor/`: the checks of `swarm doctor`, and the probes of the paths to other nodes and of
//!   their MTU (`path_mtu.rs`). `manager/api/src/cluster/doctor.rs` collects the findings.
//! - `metrics/`: the port for Prometheus. It relays the manager's metrics, so the manager needs no
//!   flag. `sampler.rs` reports usage to the managers.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod backends;
mod cluster;
mod containers;
pub mod doctor;
mod host;
mod http;
pub mod listener;
pub mod metrics;
mod networks;
mod remote;
mod router;
mod routes;
mod task_containers;
#[cfg(test)]
mod tests;

pub use self::http::{request_reader, version};
pub use host::VolumeGuard;
pub use router::{Gateway, NodeServices};
pub use routes::Socket;

//! The interface to consensus, and what else all crates of the manager share.
//!
//! For example, a handler reads [`Store::state`], builds a batch that scales `web` to three
//! replicas, and passes it to [`Store::propose`]. The call returns once a majority of the managers
//! has stored the batch, and each subscriber receives it as [`Committed`]. `manager/raft`
//! implements the [`Log`] behind it, and [`testing::LocalLog`] replaces that in tests.
//!
//! The other modules reach the other managers ([`peer`]), read and limit the requests of a port
//! ([`call`], [`authorization`], [`connection_limits`]), and run work ([`loops`], [`blocking`]).
//!
//! Invariant: the crate knows the state, and neither openraft nor the planner.
//!
//! # Where to look
//!
//! - `version_gate.rs` decides whether the releases of the managers allow a new kind, a new label
//!   or a join. For a batch that needs more than `Cluster::min_release`, the leader queries
//!   `MemberStatus::version` of all voters and learners.
//! - `update.rs` is the one loop that plans a write again after a conflict.
//! - `barrier.rs` keeps a leader that resumes its term from overlooking its own proposals.
//! - `peer/latency.rs` lets the timeouts between managers grow with the round trip to the nearest
//!   majority.
//! - `outbound_tls.rs` is the TLS client for registries, webhooks and ACME.

pub mod authorization;
pub mod barrier;
pub mod blocking;
pub mod body_writer;
pub mod call;
pub mod call_handler;
pub mod connection_limits;
pub mod epochs;
pub mod loops;
pub mod outbound_tls;
pub mod peer;
pub mod sessions;
mod store;
mod update;
pub mod version_gate;

/// The wall-clock time.
#[must_use]
pub fn now() -> swarm_types::Timestamp {
    swarm_types::Timestamp::from_system(std::time::SystemTime::now())
}

pub use store::{
    BatchTooLarge, Committed, EncodedBatch, Leadership, Log, LogFuture, Peer, ProposeError,
    Publisher, READ_TIMEOUT, ReadError, Store, testing,
};
pub use update::Update;

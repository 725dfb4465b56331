//! The operations of the leader's process.

mod append;
mod connection;
mod prune;
mod restore;
mod session;
mod verify;

pub(crate) use connection::ProgressReporter;
pub(crate) use prune::forget_snapshots;
pub(crate) use session::serve_node;
pub(crate) use verify::verify_repository;

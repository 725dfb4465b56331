//! Creates our cluster on the hosts of Docker's swarm, and dissolves it after an undo.
//!
//! A label of the cluster names the Docker swarm that it adopts. No step changes a cluster without
//! that label.

mod addresses;
mod check;
mod create;
mod dissolve;
mod members;

pub(super) use addresses::NodeAddresses;
pub use check::ClusterFlags;
pub(super) use check::check;
pub(super) use create::ensure;
pub(super) use dissolve::dissolve;
pub(super) use members::{ensure_worker, node_ids, read_unlock_key};

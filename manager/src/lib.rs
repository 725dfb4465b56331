//! The manager daemon: wires the crates in `manager/`, runs the leader's controllers, acts as the
//! certificate authority, and recovers from damage.
//!
//! For example, `swarm service create --replicas 3 nginx` reaches [`swarm_api`], which proposes the
//! service. Once [`swarm_raft`] has committed it, the planner among the leader's [`controllers`]
//! creates three tasks and chooses their nodes. [`swarm_dispatcher`] sends each task to the agent
//! of its node, and stores the status that the agent reports.
//!
//! The parts communicate through [`swarm_store`]. Only [`daemon`] reads the configuration and wires
//! them together.
//!
//! Invariants:
//! - The state decides a caller's role, because the role in a certificate may be months old.
//! - Only a certificate proves a newer epoch. It stops writes but deletes nothing, because the
//!   operator chooses the side.
//!
//! # Where to look
//!
//! - `controllers/`: the work of the leader: planner, canaries, versions of secrets, deployments,
//!   autoscaling, volumes, backups, certificates, hints, alerts. `driver.rs` runs each one.
//! - `server/`: port 2377: one table of call, permission and handler.
//! - `ca/`: admission of nodes, renewal of certificates (`expired.rs` after a long shutdown), root
//!   rotation.
//! - `metrics.rs`: the metrics, on the private socket; only the leader reports the cluster.
//! - `recovery/`: recovery from damaged files (`rebuild.rs`), a lost quorum (`force_new.rs`) and a
//!   backup (`restore.rs`); autolock. `rehearsal.rs` lists and closes each path from a restored
//!   copy to its original.
//! - `epochs.rs`: stops the writes of a cluster that a forced or restored one has replaced.

pub mod ca;
pub mod config;
pub mod control;
pub mod controllers;
pub mod daemon;
mod epochs;
pub mod leader_client;
mod metrics;
pub mod recovery;
pub mod server;

#[cfg(test)]
mod tests;

use swarm_store::now;
use swarm_types::error_chain::chain;

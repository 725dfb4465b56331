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

pub mod ca;
pub mod config;
pub mod control;
pub mod controllers;
pub mod daemon;
mod epochs;
pub mod leader_client;
mod metrics;
pub mod recovery;
mod registries;
pub mod server;

#[cfg(test)]
mod tests;

use swarm_store::now;
use swarm_types::error_chain::chain;

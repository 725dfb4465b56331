//! The manager daemon: replicates the cluster state with Raft, acts as the certificate authority,
//! schedules tasks, and dispatches them to agents.
//!
//! For example, `swarm service create --replicas 3 nginx` reaches the [`api`], which proposes the
//! service. Once [`raft`] has committed it, the planner among the leader's [`controllers`] creates
//! three tasks and chooses their nodes. The [`dispatcher`] sends each task to the agent of its
//! node, and stores the status that the agent reports.
//!
//! Modules communicate through the [`store`]. Only [`daemon`] reads the configuration and wires the
//! modules together.

mod alerts;
pub mod api;
mod authorization;
pub mod blocking;
mod body_writer;
pub mod ca;
pub mod call;
pub mod config;
mod connection_limits;
pub mod control;
pub mod controllers;
pub mod daemon;
pub mod disk_space;
pub mod dispatcher;
mod epochs;
pub mod events;
pub mod leader_client;
pub mod logs;
pub mod loops;
mod metrics;
pub mod node_reports;
pub mod node_streams;
mod outbound_tls;
pub mod peer;
pub mod raft;
pub mod recovery;
mod registries;
mod routes;
mod schedule_monitoring;
pub mod server;
pub mod store;
pub mod version_gate;
pub mod volumes;

#[cfg(test)]
mod tests;

pub use swarm_types::error_chain::chain;

/// The wall-clock time.
fn now() -> swarm_types::Timestamp {
    swarm_types::Timestamp::from_system(std::time::SystemTime::now())
}

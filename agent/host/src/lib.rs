//! What all parts of the agent stand on: the node's identity, its session with a manager, the
//! processes beside the agent, and small facts about the host.
//!
//! For example, `swarm join` makes [`identity`] fetch a certificate and store the node's record. The
//! [`session`] then dials a manager with it, and hands each assignment to a
//! [`session::TaskWorker`].
//!
//! # Where to look
//!
//! - `identity/`: the node's addresses, certificate and record. `manager_dir.rs` deletes the state
//!   of a former manager, or sets it aside.
//! - `membership.rs`: what the gateway may know and ask about the node's part in a swarm.
//! - `session/`: the connection to a manager.
//! - `streams/`: streams between agents.
//! - `helpers/`: starts, finds, replaces and ends helper processes.
//!   `agent/src/daemon/helper_table.rs` lists them, and `helpers/mod.rs` shows how to add one.
//! - `supervisor/`: the manager process. `replacement.rs` restarts it after an upgrade, when
//!   `manager/raft/src/membership/planned_restart.rs` allows it.
//! - `disk.rs`: when a disk counts as full; the node's description then tells the scheduler.
//!   `engine_dirs.rs` finds the disks of the engine.
//! - `usage.rs`: reads the usage of containers from cgroups.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

pub mod backing_name;
pub mod blocking;
pub mod container_root;
pub mod disk;
pub mod engine_dirs;
pub mod engine_error;
pub mod helpers;
pub mod identity;
pub mod logging;
pub mod manager_socket;
pub mod membership;
pub mod session;
pub mod socket_file;
pub mod streams;
pub mod supervisor;
pub mod task_labels;
pub mod usage;
pub mod watch_ext;

#[cfg(test)]
mod tests;

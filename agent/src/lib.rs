//! The daemon of one host. It wires the agent's crates, and owns the node's part in a swarm.
//!
//! For example, an operator runs `docker service create nginx`. [`swarm_gateway`] forwards the
//! request to the local manager. On the node that the scheduler chooses, the session of
//! [`swarm_host`] receives the task. [`swarm_tasks`] starts its container, and [`swarm_network`]
//! connects it. The session then reports the task as running.
//!
//! Each of these crates uses only those before it: `host`, `network`, `tasks`, `gateway`.
//!
//! Invariants:
//! - A control plane failure never stops a container.
//! - Only a leave, or a demotion in its own epoch, deletes a manager's state, because it may hold
//!   the only copy of a write.
//! - The manager, the proxy and the containers outlive the agent, so restarting the agent is safe.
//!
//! The parts communicate through the types of [`swarm_host::membership`] and through `watch`
//! channels. Only this crate reads the configuration and spawns their loops.
//!
//! # Where to look
//!
//! - `daemon/`: the wiring. `clean_up.rs` prepares the removal of the package.
//! - `node/`: init, join, unlock and leave.
//! - `member/`: the loops of a node in a swarm, and the life cycle of its manager.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

pub mod config;
pub mod daemon;

mod host_context;
mod member;
mod node;
mod paths;

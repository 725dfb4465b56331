//! The agent of one host. It owns the API socket, the node's identity, its tasks and the local
//! manager process.
//!
//! For example, an operator runs `docker service create nginx`. The [`gateway`] forwards the
//! request to the local manager. On the node that the scheduler chooses, the [`session`] receives
//! the task, and the [`worker`] starts its container through the [`executor`]. The session then
//! reports the task as running.
//!
//! Invariant: a control plane failure never stops a container. Without managers the worker follows
//! its last assignment. A restarted agent adopts the running containers, even after a crash.
//!
//! Modules communicate through the types of [`membership`] and through `watch` channels. Only
//! [`daemon`] reads the configuration, wires the modules and spawns their loops.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

pub mod config;
pub mod membership;

mod blocking;
mod disk;
mod engine_error;
pub mod helpers;
mod log_files;
mod logging;
mod manager_socket;
mod paths;
mod socket_file;
mod streams;
mod task_labels;
mod task_sockets;
mod usage;
mod watch_ext;

use swarm_backend as backend;

pub use images::ImageExport;
pub use swarm_backend::{Endpoint, InvalidEndpoint};
pub use swarm_types::error_chain::{self, chain};

mod doctor;
pub mod executor;
pub mod gateway;
pub mod identity;
mod images;
pub mod listener;
mod logs;
mod metrics;
pub mod network;
pub mod session;
pub mod supervisor;
mod volumes;
pub mod worker;

mod host_context;
mod member;
mod node;

pub mod daemon;

//! Serves the containers of tasks, and the other requests that need the engine of a node.
//!
//! Invariants:
//! - A name resolves only among the tasks that the client sees, and a request reaches only the node
//!   of that task.
//! - The manager builds each request to a node anew, and sends it alone on its stream.
//! - An exec, a copy or a build has its audit record before the node receives it.

pub(super) mod build;
pub(super) mod describe;
pub(super) mod distribution;
pub(super) mod exec;
pub(super) mod relay;
pub(super) mod terminal;
pub(super) mod volumes;

mod exec_id;
mod node_request;
mod task_container;

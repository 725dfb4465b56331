//! Runs the tasks of this node, with their images, logs and volumes.
//!
//! For example, the session receives a task. The [`worker`] stores it, gets its image through
//! [`images`], and starts its container through the [`executor`]. It then reports the task as
//! running.
//!
//! Invariants:
//! - Without managers the worker follows its last assignment. A restarted agent adopts the running
//!   containers, even after a crash.
//! - The worker changes only containers that carry its node id, or that it created as a former node
//!   (`worker/former_nodes.rs`), because it shares dockerd with the operator.
//! - Secrets stay in memory and in a tmpfs, so the disk of a worker reveals none.
//!
//! # Where to look
//!
//! - `worker/`, `executor/`: task states and containers. `executor/docker/stop_origin.rs` finds out
//!   what stopped one, and `executor/job_standby.rs` does so for a stopped or crashed agent.
//!   `executor/port_handover.rs` holds the connections to a sidecar for its successor.
//!   `worker/copies/` checks the claimed volumes. `executor/docker/networks/node_local.rs` serves
//!   cluster networks with the engine's own drivers.
//! - `images/`: builds with BuildKit (`build/`), sends and fetches the layers of images, records
//!   the times of tags (`tag_times.rs`), and removes old images (`gc.rs`, by default those of
//!   `fetched.rs`). `resolution.rs` decides which image a tag names, and `needed.rs` which
//!   images stay.
//! - `logs.rs`, `log_files/`: sends the logs of tasks; searches them, and keeps those of removed
//!   containers (`archive.rs`, `retention.rs`).
//! - `volumes/`: gives `crates/volumes` the engine and the containers of this node. `retention.rs`
//!   decides how long a prune keeps the data of a removed service.
//! - `task_sockets/`: the sockets of service accounts. `agent/src/member/` tunnels their bytes to a
//!   manager, so the agent decides no right.
//! - `selinux.rs`: the labels of all files and sockets that the agent mounts into containers.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

pub mod executor;
pub mod images;
pub mod log_files;
pub mod logs;
pub mod selinux;
pub mod task_sockets;
pub mod volumes;
pub mod worker;

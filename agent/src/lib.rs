//! The agent of one host. It owns the API socket, the node's identity, its tasks and the local
//! manager process.
//!
//! For example, an operator runs `docker service create nginx`. The [`gateway`] forwards the
//! request to the local manager. On the node that the scheduler chooses, the [`session`] receives
//! the task, and the [`worker`] starts its container through the [`executor`]. The session then
//! reports the task as running.
//!
//! Invariants:
//! - A control plane failure never stops a container. Without managers the worker follows its
//!   last assignment. A restarted agent adopts the running containers, even after a crash.
//! - Only a leave, or a demotion in its own epoch, deletes a manager's state, because it may hold
//!   the only copy of a write.
//! - The manager, the proxy and the containers outlive the agent, so restarting the agent is safe.
//! - The agent changes only containers that carry its node id, or that it created as a former node
//!   (`worker/former_nodes.rs`), because it shares dockerd with the operator. It restarts another
//!   container only if that has a restart policy and the absence of the agent broke it
//!   (`network/standalone/container_recovery.rs`).
//! - Secrets stay in memory and in a tmpfs, so the disk of a worker reveals none.
//!
//! Modules communicate through the types of [`membership`] and through `watch` channels. Only
//! [`daemon`] reads the configuration, wires the modules and spawns their loops.
//!
//! # Where to look
//!
//! - `listener/`: accepts connections on sockets and ports, and names their callers.
//! - `gateway/`: the Docker-compatible API. Its `routes.rs` is one table of method, path, sockets
//!   and handler.
//! - `daemon/`: the wiring. `clean_up.rs` prepares the removal of the package.
//! - `node/`: init, join, unlock and leave.
//! - `member/`: the loops of a node in a swarm, and the life cycle of its manager.
//! - `identity/`: the node's addresses, certificate and record. `manager_dir.rs` deletes the state
//!   of a former manager, or sets it aside.
//! - `session/`: the connection to a manager.
//! - `streams/`: streams between agents.
//! - `logs.rs`, `log_files/`: sends the logs of tasks; searches them, and keeps those of removed
//!   containers (`archive.rs`, `retention.rs`).
//! - `disk.rs`: when a disk counts as full; the node's description then tells the scheduler.
//!   `engine_dirs.rs` finds the disks of the engine.
//! - `images/`: builds with BuildKit (`build/`), sends and fetches the layers of images, records
//!   the times of tags (`tag_times.rs`), and removes old images (`gc.rs`, by default those of
//!   `fetched.rs`). `resolution.rs` decides which image a tag names.
//!   `gateway/host/image_pinning.rs` pins a tag to the digest of its config.
//! - `worker/`, `executor/`: task states and containers. `executor/docker/stop_origin.rs` finds out
//!   what stopped one, and `executor/job_standby.rs` does so for a stopped or crashed agent.
//!   `executor/port_handover.rs` holds the connections to a sidecar for its successor.
//!   `worker/copies/` checks the claimed volumes. `executor/docker/networks/node_local.rs` serves
//!   cluster networks with the engine's own drivers.
//! - `network/`: dockerd's network driver, its standby process (`driver/standby.rs`), and the loop
//!   that drives `agent/dataplane`. `dns/redirects.rs` serves containers that connect later, and
//!   `dns/standby.rs` all of them while the agent is stopped. `proxy/` runs the proxy and sends it
//!   its configuration.
//! - `task_sockets/`: the sockets of service accounts. `member/` tunnels their bytes to a manager,
//!   so the agent decides no right.
//! - `selinux.rs`: the labels of all files and sockets that the agent mounts into containers.
//! - `doctor/`: the checks of `swarm doctor`, and the probes of the paths to other nodes and of
//!   their MTU (`path_mtu.rs`). `manager/api/src/cluster/doctor.rs` collects the findings.
//! - `metrics/`: the port for Prometheus; it reads usage from cgroups (`agent/src/usage.rs`), and
//!   relays the manager's metrics, so the manager needs no flag. `sampler.rs` reports usage to the
//!   managers.
//! - `helpers/`: starts, finds, replaces and ends helper processes. `daemon/helper_table.rs` lists
//!   them, and `helpers/mod.rs` shows how to add one.
//! - `supervisor/`: the manager process. `replacement.rs` restarts it after an upgrade, when
//!   `manager/raft/src/membership/planned_restart.rs` allows it.
//!
//! The gateway has these folders:
//!
//! - `http/` (`Target`, `ApiError`): HTTP as dockerd speaks it. `request_reader.rs` accepts what
//!   hyper alone rejects.
//! - `backends/` (`PassThrough`, `ManagerClient`, `NodeClient`): requests to dockerd, to the local
//!   manager and to other nodes.
//! - `networks/` (`NetworkApi`): one namespace for the engine's and the cluster's networks;
//!   attaches standalone containers.
//! - `containers/` (`ContainerApi`): edits the engine's containers and events.
//! - `host/` (`HostApi`, `ImagePinning`): info, doctor, events and the membership of this host.
//!   `volumes/guard.rs` keeps claimed volumes from a prune.
//! - `remote/` (`RemoteAccess`): finds a container on another node, and passes the request on.
//! - `cluster/` (`ClusterSocket`, `Nodes`, `NodeApi`): the cluster socket: merges the responses of
//!   all nodes. `create.rs` places a container.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

pub mod config;
pub mod membership;

mod backing_name;
mod blocking;
mod container_root;
mod disk;
mod engine_dirs;
mod engine_error;
pub mod helpers;
mod log_files;
mod logging;
mod manager_socket;
mod paths;
mod selinux;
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

//! Serves the cluster endpoints of the Docker Engine API.
//!
//! For example, `POST /services/create` matches a row of `endpoints.rs`. `serve.rs` forwards the
//! write to the leader. There the handler in `services/` has [`swarm_admission`] turn the spec into
//! a batch for the Raft log, and responds with the id and the warnings.
//!
//! Invariants:
//! - Every manager accepts requests. It forwards writes and node reads to the leader, over one hop.
//!   Other reads use the local state once that includes every acknowledged write.
//! - The manager that runs a request decides the rights of its client. A handler gets the state as
//!   that client sees it.
//! - A write is stored only if the objects it depends on are unchanged. Otherwise it is planned
//!   again.
//! - A rejected request stores nothing, and gets Docker's message and status
//!   ([`swarm_admission::status`]). Unimplemented features are rejected by name, never ignored. A
//!   setting without effect causes a warning ([`swarm_admission::ineffective`]).
//! - Every field of a request counts, whatever its API version. Clients negotiate the version of
//!   one engine, not that of the managers.
//!
//! The agent's gateway serves host-local endpoints such as `/swarm/init` and `/info`. The planner
//! decides where tasks run.
//!
//! # Where to look
//!
//! - Each subject, such as `nodes/`, has one folder with its handlers.
//! - `port/` is the TLS port for users, with the containers of tasks and the web UI.
//! - `summaries/` serves the results of `manager/core/summary`.

// The pipeline of a request.
mod context;
mod endpoints;
mod node_access;
mod port;
mod serve;
mod shown_values;
mod summarizer;

// One folder for each subject, with its handlers.
mod backups;
mod cluster;
mod networks;
mod nodes;
mod payloads;
mod registries;
mod routes;
mod services;
mod sso;
mod stacks;
mod summaries;
mod users;
mod volumes;

// Exports and imports stream their bodies, so they use `serve.rs` directly.
mod volume_archives;

#[cfg(test)]
mod tests;

pub use cluster::cluster_info;
pub use context::{Context, ForwardError, ForwardFuture, ForwardedMarker, Forwarder};
pub use port::{Port, WebFile};
pub use serve::{record_remote_access, router};
pub use users::credentials::ensure_user_ca;

use swarm_store::now;
use swarm_types::error_chain::chain;

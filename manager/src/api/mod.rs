//! Serves the cluster endpoints of the Docker Engine API. `endpoints.rs` lists them, `serve.rs`
//! decides which manager handles a request, and `admission.rs` turns a spec into a batch for the
//! Raft log.
//!
//! Invariants:
//! - Every manager accepts requests. It forwards writes and node reads to the leader, over one hop.
//!   Other reads use the local state once that includes every acknowledged write.
//! - The manager that runs a request decides the rights of its client. A handler gets the state as
//!   that client sees it.
//! - A write is stored only if the objects it depends on are unchanged. Otherwise it is planned
//!   again.
//! - A rejected request stores nothing, and gets Docker's message and status (`status.rs`).
//!   Unimplemented features are rejected by name, never ignored (`unsupported.rs`). A setting
//!   without effect causes a warning (`ineffective.rs`).
//! - Every field of a request counts, whatever its API version. Clients negotiate the version of
//!   one engine, not that of the managers.
//!
//! The agent's gateway serves host-local endpoints such as `/swarm/init` and `/info`. The planner
//! decides where tasks run.

// The pipeline of a request.
mod admission;
mod audit;
mod commit;
mod committer;
mod context;
mod endpoints;
mod ineffective;
mod json_chunks;
mod leader_status;
mod node_access;
mod node_request;
mod port;
mod port_addresses;
mod request;
mod resolve;
mod serve;
pub(crate) mod stack_policy;
mod status;
mod summarizer;
mod unsupported;
mod volume_archives;

// One folder for each subject, with its handlers and its admission.
mod cluster;
mod networks;
mod nodes;
pub(crate) mod payloads;
mod registries;
mod routes;
mod services;
mod stacks;
mod summaries;
mod users;
mod volumes;

#[cfg(test)]
mod tests;

pub(crate) use audit::record_dump;
pub(crate) use cluster::survey::ClusterSurvey;
pub(crate) use cluster::survey::survey_for_alerts;
pub use cluster::{cluster_info, survey::ProblemSources};
pub use committer::Committer;
pub use context::{
    Context, DiagnosesFuture, ForwardError, ForwardFuture, ForwardedMarker, Forwarder,
};
pub(crate) use ineffective::swarm_warnings;
pub(crate) use leader_status::ControllerFailures;
pub use leader_status::LeaderStatus;
pub use port::{Port, WebFile};
pub(crate) use port_addresses::ui_origin;
pub use registries::LocalEngine;
pub(crate) use registries::{LoginVerdict, check_login, is_insecure_registry};
pub use serve::{record_remote_access, router};
pub(crate) use stacks::step::advance_stack;
pub use status::ApiError;
pub(crate) use users::credentials::ensure_user_ca;

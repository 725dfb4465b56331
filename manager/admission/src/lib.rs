//! Admits and commits the writes of clients, also those that the leader makes later on their
//! behalf.
//!
//! For example, `swarm stack deploy` starts `db` at once, and `web` when `db` is healthy. The API
//! admits the first step, and the leader's deployer the second one ([`stacks`]). Both pass the spec
//! through the [`pipeline`] with the rights of the same author, and [`commit`] adds the quota and
//! the audit record. So the crate lies below the API and the controllers.
//!
//! It also has the error of the API ([`status`]), and the checks of a write that ask another
//! program: a login or an image with its registry ([`registries`]), and a new root with an external
//! CA ([`ca`]). The rules for objects that no stack contains, such as nodes and users, lie beside
//! their handlers.
//!
//! # Where to look
//!
//! `services/` completes and checks the spec of a service. `stacks/step.rs` admits the due steps of
//! a deployment.

// The pipeline of a write.
pub mod audit;
pub mod commit;
mod committer;
pub mod ineffective;
mod json_chunks;
pub mod node_request;
pub mod pipeline;
pub mod quorum;
pub mod request;
pub mod resolve;
pub mod stack_policy;
pub mod status;
mod unsupported;

// The rules of each subject.
pub mod api_port;
pub mod ca;
pub mod networks;
pub mod payload_kind;
pub mod payloads;
pub mod port_addresses;
pub mod registries;
pub mod routes;
pub mod services;
pub mod session_admission;
pub mod stacks;
mod traefik;

use swarm_store::now;
use swarm_types::error_chain::chain;

pub use committer::Committer;
pub use status::ApiError;

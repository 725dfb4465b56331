//! The agent's only client of Docker Engine 20.10 (API 1.41) or newer.
//!
//! For example, three parts of the agent inspect a volume, and all call [`Engine::inspect_volume`]:
//!
//! ```text
//! engine.inspect_volume("db").optional().await   // The executor: a model, or `None` after a 404.
//! engine.inspect_volume("db").json().await       // A backup: plain JSON, whatever its fields.
//! engine.inspect_volume("db").response().await   // The gateway: any status, with its body.
//! ```
//!
//! The method knows the path, the query and the body. Its [`EngineRequest`] lets the caller choose
//! the form of the result. The caller's [`Engine`] handle has the [`Patience`] and the size limit.
//!
//! Invariants:
//! - Each request opens its own socket, so requests do not block each other.
//! - An engine responds in its newest form, but in none that is later than the agent, as long as it
//!   accepts the agent's version. Only the gateway's clients choose an older one.
//! - Only [`Engine::open_pass_through`] sends a path that this crate does not know.
//! - Futures and streams are boxed, so an edit of the agent compiles no decoder again.
//!
//! The [`models`] are bollard's. They drop unknown fields. An unknown enum value and a missing field
//! count as empty, except those of `ESSENTIAL_FIELDS` in `response.rs`. A caller that passes a
//! response on reads [`EngineRequest::json`].
//!
//! # Add a request
//!
//! Add one method to the file of its subject in `requests/`, and one line to the test
//! `requests_have_the_paths_of_the_engine_api`. Every part of the agent that has an [`Engine`] can
//! then call it.
//!
//! ```text
//! pub fn disk_usage(&self) -> EngineRequest<Value> {
//!     self.get("/system/df").returns(read_json)
//! }
//! ```

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod engine;
mod error;
mod monitor;
mod negotiation;
mod patience;
mod request;
mod requests;
mod response;
mod settings;

pub use bollard::models;
pub use engine::{Engine, InvalidEngineAddress, PassThroughSocket};
pub use error::{EngineError, EngineFuture, EngineStream};
pub use monitor::{API_VERSION, EngineInfo, Monitor};
pub use negotiation::Connection;
pub use patience::{PING_TIMEOUT, Patience};
pub use request::{EngineRequest, JsonBody};
pub use requests::{
    containers::{ContainerListing, Removal},
    events::EventQuery,
    images::{EngineImage, ImageListing, ImageStore},
    logs::LogSocket,
    pull::PullProgress,
    system::{ManagedPlugin, decode_system_info},
};
pub use settings::ObservedConfig;

#[cfg(test)]
mod tests;

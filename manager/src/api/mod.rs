//! Serves the cluster endpoints of the Docker Engine API. `endpoints.rs` lists them, `serve.rs` decides which manager handles a request,
//! and `admission` turns a spec into a batch for the Raft log.
//!
//! Invariants:
//! - Every manager accepts requests. It forwards writes and node reads to the leader, over one hop. Other reads use the local state once
//!   that includes every acknowledged write.
//! - A write is stored only if the objects it depends on are unchanged. Otherwise it is planned again.
//! - A rejected request stores nothing, and gets Docker's message and status (`status.rs`). Unimplemented features are rejected by name,
//!   never ignored (`unsupported.rs`).
//!
//! The agent's gateway serves host-local endpoints such as `/swarm/init` and `/info`. The planner decides where tasks run.

mod api_version;
mod check;
mod commit;
mod diagnose;
mod events;
mod expand;
mod filters;
mod go_json;
mod info;
mod later;
mod logs;
mod names;
mod networks;
mod nodes;
mod payloads;
mod query;
mod request;
mod resolve;
mod route;
mod serve;
mod service_write;
mod services;
mod status;
mod swarm;
mod tasks;
#[cfg(test)]
mod tests;

pub use go_json::{DecodeError, decode};
pub use info::cluster_info;
pub use status::ApiError;
pub use swarm_types::validate::complete_swarm as with_cluster_defaults;

use crate::{ca::External, events::EventLog, logs::Logs, store::Store};
use axum::{Router, body::Body, extract::State as Held};
use http::{Request, Response};
use std::{future::Future, pin::Pin, sync::Arc, time::SystemTime};
use swarm_pki::ClockFault;
use swarm_types::{NetworkId, NodeDiagnosis, NodeId, RemoteManager, Timestamp};
use tokio::sync::Mutex;

/// A request extension: another manager forwarded this request, so it is not forwarded again.
#[derive(Debug, Clone, Copy)]
pub struct Forwarded;

pub type ForwardFuture<'a> = Pin<Box<dyn Future<Output = Result<Response<Body>, ForwardError>> + Send + 'a>>;

pub type DiagnosesFuture<'a> = Pin<Box<dyn Future<Output = Vec<NodeDiagnosis>> + Send + 'a>>;

/// Sends requests to other managers.
pub trait Forward: Send + Sync {
    /// Returns the response unchanged, including error statuses.
    fn forward<'a>(&'a self, to: &'a RemoteManager, request: Request<Body>) -> ForwardFuture<'a>;

    /// Collects the nodes' diagnoses of one network or of all, from the sessions on every manager.
    fn diagnose(&self, _network: Option<NetworkId>) -> DiagnosesFuture<'_> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("manager {} at {} gave no answer: {reason}", to.node_id, to.addr)]
pub struct ForwardError {
    pub to: RemoteManager,
    pub reason: String,
    /// Whether the request may have arrived. If so, a write must not be retried.
    pub sent: bool,
}

#[derive(Clone)]
pub struct Context {
    store: Store,
    forward: Arc<dyn Forward>,
    node_id: NodeId,
    /// Serializes writes of services with fixed published ports. Each depends on all services, so concurrent ones would always conflict.
    ports: Arc<Mutex<()>>,
    /// Serializes network creation. Each creation depends on all networks.
    networks: Arc<Mutex<()>>,
    events: EventLog,
    logs: Logs,
    external: External,
    clock_fault: Arc<dyn Fn() -> Option<ClockFault> + Send + Sync>,
}

impl Context {
    #[must_use]
    pub fn new(store: Store, forward: Arc<dyn Forward>, node_id: NodeId, events: EventLog, logs: Logs) -> Self {
        let (ports, networks, external) = (Arc::default(), Arc::default(), External::default());
        Self { store, forward, node_id, ports, networks, events, logs, external, clock_fault: Arc::new(|| None) }
    }

    /// Sets the clock check. Without a leader, clients receive its finding instead of the "no leader" error.
    #[must_use]
    pub fn with_clock(self, clock_fault: impl Fn() -> Option<ClockFault> + Send + Sync + 'static) -> Self {
        Self { clock_fault: Arc::new(clock_fault), ..self }
    }

    #[must_use]
    pub fn with_external(self, external: External) -> Self {
        Self { external, ..self }
    }

    fn now() -> Timestamp {
        Timestamp::from_system(SystemTime::now())
    }
}

/// Returns a router that handles every path, including unknown ones.
pub fn router(context: Context) -> Router {
    async fn handle(Held(context): Held<Arc<Context>>, request: Request<Body>) -> Response<Body> {
        serve::serve(&context, request).await
    }
    Router::new().fallback(handle).with_state(Arc::new(context))
}

//! Derives the routes of the reverse proxy from the state, obtains their certificates, and reports
//! their status.
//!
//! For example, a service gets the label `swarm.route=shop.example.com`. [`compile_routes`] turns
//! it into a route for the proxies. The [`issuer`] finds that no secret covers the host, and has
//! `manager/acme` order a certificate. Until that arrives, [`visible_routes`] says why it is
//! missing.
//!
//! Invariants:
//! - While the proxy is off, the leader only removes the remaining records of challenges.
//! - Keys leave the managers only in backups and in the sessions of the nodes that run a proxy. The
//!   keys of the CA and of the ACME account reach no proxy, and neither do the credentials of DNS
//!   zones.
//! - An order is stored before its first request, so the back-off and the rate limits hold over
//!   restarts and elections.
//! - The CA for routes is apart from that of the nodes, so no route can name the identity of a
//!   node.
//!
//! # Where to look
//!
//! `plan.rs` decides about the certificates, and `status.rs` explains why a route fails.

mod compile;
mod secret_budget;
mod served;

mod demand;
mod import;
pub mod issuer;
mod plan;

mod monitoring;
mod status;

#[cfg(test)]
mod tests;

pub use compile::{
    changes_restriction, compile_routes, compile_routes_after_prunes, compile_specs,
    has_routed_canary, runs_on, web_ui,
};
pub use import::import_certificates;
pub use monitoring::{add_route_metrics, check_proxy};
pub use secret_budget::check_secret_size;
pub use served::{affects_certificates, pending_challenges, served_certificates};
pub use status::visible_routes;

use swarm_store::now;
use swarm_types::error_chain::chain;

//! Derives the routes of the reverse proxy from the state, obtains their certificates, and reports
//! their status.
//!
//! Invariants:
//! - While the proxy is off, the module only removes the remaining records of challenges.
//! - Keys leave the managers only in backups and in the sessions of the nodes that run a proxy. The
//!   keys of the CA and of the ACME account reach no proxy, and neither do the credentials of DNS
//!   zones.
//! - An order is stored before its first request, so the back-off and the rate limits hold over
//!   restarts and elections.
//! - The CA for routes is apart from that of the nodes, so no route can name the identity of a
//!   node.

mod compile;
mod secret_budget;
mod served;

mod acme;
mod demand;
mod dns;
mod import;
pub(crate) mod issuer;
mod plan;
mod writes;

mod monitoring;
mod status;

#[cfg(test)]
mod tests;

pub(crate) use acme::client::ProxyBarrier;
pub(crate) use compile::{
    changes_restriction, compile_routes, compile_specs, has_routed_canary, runs_on, web_ui,
};
pub(crate) use dns::records::RecordCleaner;
pub(crate) use import::import_certificates;
pub(crate) use monitoring::{add_route_metrics, check_proxy};
pub(crate) use secret_budget::check_secret_size;
pub(crate) use served::{affects_certificates, pending_challenges, served_certificates};
pub(crate) use status::visible_routes;

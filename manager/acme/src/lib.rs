//! Obtains certificates from an ACME server (RFC 8555).
//!
//! For example, `manager/routes` decides that `*.example.com` needs a certificate, and passes that
//! name to [`order::run_order`]. The order publishes a TXT record ([`dns`]), waits for the server's
//! verdict, and stores the certificate or the failure.
//!
//! [`settings`], [`limits`] and [`schedule`] decide without I/O, and the others act. The crate
//! knows names and certificates, but no services and no routes.
//!
//! # Where to look
//!
//! `dns/` reaches the provider of a zone through the crate `manager/acme/dns-providers`.

pub mod limits;
pub mod schedule;
pub mod settings;

pub mod checks;
pub mod client;
pub mod dns;
mod https;
pub mod order;
pub mod writes;

use swarm_store::now;
use swarm_types::error_chain::chain;

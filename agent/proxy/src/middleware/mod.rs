//! Runs the middlewares of a route.
//!
//! A request passes them in order, until one of them responds. The response passes the same ones in
//! reverse order. No middleware buffers a body. A guard that cannot decide refuses the request.

mod headers;

mod basic_auth;
mod compress;
mod cors;
mod error_pages;
mod forward_auth;
mod password;
mod rate_limit;
mod redirect;
mod rewrite;

mod chain;

pub(crate) use chain::Chain;

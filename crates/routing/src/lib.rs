//! Turns the labels of services into the routes of the reverse proxy, and finds the route of a request.
//!
//! The crate has no I/O, no clock and no randomness.

mod route;

pub use route::{Backend, Route, StickyCookie, UpstreamProtocol};

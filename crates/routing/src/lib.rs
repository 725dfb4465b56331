//! Turns the labels of services into the routes of the reverse proxy, and finds the route of a request.
//!
//! `labels` reads the labels of one service. `compile` resolves the references between services. `table` matches requests.
//!
//! Invariants:
//! - Compiling never fails, because stored labels can be anything. A label that has no effect causes a [`Problem`].
//! - A route whose guard cannot be applied stays in the table and is closed, so its requests do not reach a less specific route.
//!
//! The crate has no I/O, no clock and no randomness.

mod normalize;
mod pattern;
mod rule;
mod rule_parser;
mod spelling;

pub mod middleware;
mod route;
mod route_spec;

mod compile;
mod labels;
mod table;

pub use compile::{RouteSet, compile};
pub use labels::{InvalidRouteLabel, Problem, check_route_labels, has_routing_labels};
pub use middleware::Middleware;
pub use normalize::{normalize_host, normalize_path};
pub use pattern::{InvalidPattern, Pattern};
pub use route::{Backend, Route, RouteKind, StickyCookie, UpstreamProtocol};
pub use route_spec::{InvalidRoute, RouteSpec};
pub use rule::{RequestHead, Rule, TextMatcher};
pub use table::RouteTable;

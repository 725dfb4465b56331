//! Turns the labels of services into the routes of the reverse proxy, and finds the route of a
//! request.
//!
//! For example, the label `swarm.route=shop.example.com/api:8080` becomes two routes. One passes
//! `https://shop.example.com/api/users` to port 8080 of the service's tasks. The other redirects
//! plain HTTP to HTTPS. Neither matches `/apiary`.
//!
//! `labels` reads the labels of one service. `compile` resolves the references between services.
//! `table` matches requests.
//!
//! Invariants:
//! - Compiling never fails, because stored labels can be anything. A label that has no effect
//!   causes a [`Problem`].
//! - A route whose guard cannot be applied stays in the table and is closed, so its requests do not
//!   reach a less specific route.
//! - A restricted stack gets only requests for its granted hosts, and its names are apart from
//!   those of all other services.
//! - Any labels give a table of at most [`TABLE_BYTES_MAX`]. Only the largest stacks lose routes to
//!   this bound.
//! - A [`WorkMeter`] bounds the work for one request.
//! - The normalized path chooses the route. A task receives another spelling only if all its
//!   readings have that route.
//!
//! The crate has no I/O, no clock and no randomness.
//!
//! # Where to look
//!
//! - `labels/` reads both `swarm.route` and Traefik's labels.
//! - `table_budget/` has the sizes and the limits. `compile/allocation.rs` charges each router to
//!   its stack before a route is built.
//! - The proxy's settings add the entry points (`compile/entry_points.rs`) and middlewares without
//!   a service. `cli/src/route/import` derives them from Traefik's files, and
//!   `manager/api/src/routes/import.rs` stores them with the certificates in one batch.

mod go_syntax;
mod meter;
mod normalize;
mod pattern;
mod rule;
mod rule_parser;
mod spelling;

pub mod middleware;
mod route;
mod route_spec;

mod compile;
mod grants;
mod labels;
mod table;
mod table_budget;

pub use compile::{HIDDEN_NAME, RouteSet, StackBoundaries, compile, compile_within};
pub use grants::{defined_name, find_proxy_middleware, is_host_granted, is_label_granted};
pub use labels::{
    InvalidRouteLabel, Problem, RouteAdmission, check_proxy_definitions, check_route_labels,
    defined_objects, find_entry_point, has_routing_labels, is_traefik_image, parse_address,
};
pub use meter::WorkMeter;
pub use middleware::Middleware;
pub use normalize::{normalize_host, normalize_path, parse_host};
pub use pattern::{InvalidPattern, Pattern};
pub use route::{Backend, ManagerPorts, Route, RouteKind, StickyCookie, TaskTls, UpstreamProtocol};
pub use route_spec::{InvalidRoute, RouteSpec};
pub use rule::{Reading, RequestHead, Rule, TextMatcher};
pub use rule_parser::may_share_host;
pub use table::RouteTable;
pub use table_budget::{
    BudgetOwner, Excess, STACK_BYTES_MAX, TABLE_BYTES_MAX, find_fair_share, select_fitting,
    size::measure_middleware,
};

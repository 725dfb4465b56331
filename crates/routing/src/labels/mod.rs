//! Reads the labels of one service. References to other services stay unresolved.

mod fields;
mod report;

mod guards;
mod headers;
mod load_balancer;
mod middlewares;
mod router;

mod swarm_route;
mod traefik;

mod admission;

pub use admission::{RouteAdmission, defined_objects};
pub use guards::parse_address;
pub(crate) use load_balancer::{LoadBalancer, PoolOptions};
pub(crate) use middlewares::{MiddlewareDefinition, redirect_to_https};
pub use report::Problem;
pub(crate) use report::Report;
pub(crate) use router::{Router, Target};
pub use swarm_route::{InvalidRouteLabel, check_route_labels};
pub(crate) use swarm_route::{RouteLabels, read_route_labels};
pub(crate) use traefik::{Definitions, is_traefik_label, read_traefik_labels};

/// Whether a service has a label of `swarm.route` or of Traefik.
#[must_use]
pub fn has_routing_labels(labels: &swarm_types::Labels) -> bool {
    labels.keys().any(|name| swarm_route::is_route_label(name) || is_traefik_label(name))
}

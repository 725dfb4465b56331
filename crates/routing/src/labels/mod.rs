//! Reads the labels of one service. References to other services stay unresolved.

mod fields;
mod report;

mod entry_points;
mod error_pages;
mod guards;
mod headers;
mod load_balancer;
mod middlewares;
mod router;
mod transport;

mod swarm_route;
mod traefik;

mod admission;

pub use admission::{RouteAdmission, defined_objects};
pub use entry_points::find_entry_point;
pub use guards::parse_address;
pub(crate) use load_balancer::{LoadBalancer, PoolOptions};
pub(crate) use middlewares::{MiddlewareDefinition, redirect_to_https};
pub use report::Problem;
pub(crate) use report::Report;
pub(crate) use router::{Router, Target};
pub use swarm_route::{InvalidRouteLabel, check_route_labels};
pub(crate) use swarm_route::{RouteLabels, read_route_labels};
pub(crate) use traefik::{
    Definitions, is_traefik_label, read_proxy_middlewares, read_traefik_labels,
};
pub use traefik::{check_proxy_definitions, is_traefik_image};

use crate::pattern::{estimate_compiled_bytes, weigh_counts};

/// Each item of a list becomes a value in memory.
const LIST_ITEM_BYTES: usize = 128;
/// Only a count such as `{500}` makes a regular expression much slower to check than to read.
const REPETITION_BYTES: usize = 2048;

/// Whether a service has a label of `swarm.route` or of Traefik.
#[must_use]
pub fn has_routing_labels(labels: &swarm_types::Labels) -> bool {
    labels.keys().any(|name| swarm_route::is_route_label(name) || is_traefik_label(name))
}

/// Returns the size that reading the routing labels costs a stack. It parses none of them.
pub(crate) fn measure_labels(labels: &swarm_types::Labels) -> usize {
    let measure = |(name, value): (&String, &String)| {
        name.len()
            + value.len()
            + value.split(',').count() * LIST_ITEM_BYTES
            + weigh_counts(value).sum::<usize>() * REPETITION_BYTES
    };

    labels
        .iter()
        .filter(|(name, _)| swarm_route::is_route_label(name) || is_traefik_label(name))
        .map(measure)
        .sum()
}

/// Returns the size of the regular expressions that each reading of the labels compiles, even if no
/// route uses them.
pub(crate) fn measure_expressions(labels: &swarm_types::Labels) -> usize {
    let has_expressions = |(name, value): &(&String, &String)| {
        let name = name.to_ascii_lowercase();
        let is_compiled_rule = name.ends_with(".rule")
            && (value.contains(['{', '=']) || value.to_ascii_lowercase().contains("regexp"));
        is_traefik_label(&name) && (name.ends_with("regex") || is_compiled_rule)
    };

    labels.iter().filter(has_expressions).map(|(_, value)| estimate_compiled_bytes(value)).sum()
}

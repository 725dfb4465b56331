//! Observes the host's own network, and takes nothing from it.

mod egress;
mod subnets;
mod underlay;

pub use egress::Ipv6Egress;
pub use subnets::{is_for_containers, is_routable, observe_host_subnets};
pub use underlay::observe_underlay;

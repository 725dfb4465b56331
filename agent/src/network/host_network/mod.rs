//! Observes the host's own network, and takes nothing from it.

mod egress;
mod subnets;
mod underlay;

pub(crate) use egress::Ipv6Egress;
pub(crate) use subnets::{is_for_containers, is_routable, observe_host_subnets};
pub(crate) use underlay::observe_underlay;

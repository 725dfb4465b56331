//! Observes the host's own network, and never changes it.

mod subnets;
mod underlay;

pub(crate) use subnets::{is_for_containers, is_routable, observe_host_subnets};
pub(crate) use underlay::observe_underlay;

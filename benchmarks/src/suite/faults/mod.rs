//! The benchmarks of failed containers, hosts and paths.

pub(super) mod crash;
pub(super) mod failover;
pub(super) mod host_gone;
pub(super) mod outage;
pub(super) mod power_cut;
pub(super) mod soak;

//! The benchmarks of failed hosts and paths.

pub(super) mod failover;
pub(super) mod host_gone;
pub(super) mod outage;
pub(super) mod power_cut;
pub(super) mod soak;
mod traffic;

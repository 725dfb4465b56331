//! The benchmarks of failed hosts and paths.

pub(super) mod failover;
pub(super) mod host_gone;

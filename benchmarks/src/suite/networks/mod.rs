//! The benchmarks of cluster networks.

pub(super) mod network;
pub(super) mod peers;
pub(super) mod rules;
pub(super) mod start;
pub(super) mod tables;

//! The cluster under failing processes, hosts and clocks, and under bad input.

pub(crate) mod agents;
pub(crate) mod bad_input;
pub(crate) mod clocks;
pub(crate) mod failover;
pub(crate) mod host_failures;
pub(crate) mod reboots;
pub(crate) mod restarts;

//! The benchmarks of commands on services and stacks.

pub(super) mod alerts;
pub(super) mod autoscale;
pub(super) mod create;
pub(super) mod deploy;
pub(super) mod drain;
pub(super) mod logs;
pub(super) mod ls;
pub(super) mod primary;
pub(super) mod rolling;
pub(super) mod stack;
pub(super) mod update;

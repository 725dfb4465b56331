//! The programs and the devices of a simulated host.

pub(super) mod agent;
mod bucket;
pub(super) mod disk;
pub(super) mod engine;
pub(super) mod kernel;
pub(super) mod manager;
pub(super) mod process;
pub(super) mod volumes;
pub(super) mod webhook;

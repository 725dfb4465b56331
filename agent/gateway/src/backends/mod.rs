//! The clients of the three servers behind the gateway: the engine, the local manager, and the
//! gateways of other nodes.

pub(super) mod engine;
pub(super) mod manager;
pub(super) mod nodes;
pub(super) mod subpaths;

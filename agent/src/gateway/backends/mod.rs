//! The clients of the three servers behind the gateway: the engine, the local manager, and the
//! gateways of other nodes.

pub(super) mod engine;
mod engine_requests;
pub(super) mod manager;
pub(super) mod nodes;

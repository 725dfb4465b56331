//! The handlers that `endpoints.rs` lists, one file for each kind of object.

pub(super) mod audit;
pub(super) mod backup;
pub(super) mod diagnose;
pub(super) mod doctor;
pub(super) mod events;
pub(super) mod logs;
pub(super) mod networks;
pub(super) mod nodes;
pub(super) mod payloads;
pub(super) mod rebalance;
pub(super) mod revisions;
pub(super) mod routes;
pub(super) mod services;
pub(super) mod sessions;
pub(super) mod stacks;
pub(super) mod swarm;
pub(super) mod tasks;
pub(super) mod users;

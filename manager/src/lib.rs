//! The manager daemon: keeps the cluster state on Raft, is the cluster's certificate authority, plans and schedules
//! services, and hands tasks to agents.
//!
//! Rooms meet in the [`store`] and never call a sibling; [`daemon`] alone reads configuration, spawns loops and wires them.

pub mod api;
mod autolock;
pub mod blocking;
pub mod ca;
pub mod config;
pub mod control;
pub mod daemon;
pub mod disk_space;
pub mod dispatcher;
pub mod dispatcher_routes;
pub mod events;
pub mod force_new;
pub mod known_managers;
pub mod leader_client;
pub mod logs;
pub mod logs_routes;
pub mod loops;
pub mod member;
pub mod peer;
pub mod planner_loop;
pub mod process_lock;
mod quota;
pub mod raft;
pub mod rebuild;
pub mod server;
pub mod store;

pub use swarm_types::error_chain::chain;

//! Defines the objects of the Engine API and their parts.

pub mod causes;
pub mod container;
pub(crate) mod dns_provider;
pub(crate) mod dns_zone;
pub(crate) mod listening;
pub(crate) mod metadata;
pub mod mount;
pub mod network;
pub mod node;
pub mod payload;
pub(crate) mod proxy;
pub mod service;
pub mod swarm;
pub mod task;
pub mod task_spec;
pub(crate) mod tunnel;
